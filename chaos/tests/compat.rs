//! The command line of the last release is still there (docs/operate/upgrade.md#compatibility).

#[path = "../../node/tests/node/compat/lists.rs"]
mod lists;

#[test]
fn subcommands_flags_and_exit_codes_are_kept() {
    lists::assert_kept("tercet-chaos.txt", &lists::command_line(env!("CARGO_BIN_EXE_tercet-chaos")));
}
