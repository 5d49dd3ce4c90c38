//! The command line of the last release is still there (docs/operate/upgrade.md#compatibility).

#[path = "../../node/tests/node/compat/lists.rs"]
mod lists;

#[test]
fn subcommands_and_flags_are_kept() {
    lists::assert_kept("tercet-bench.txt", &lists::command_line(env!("CARGO_BIN_EXE_tercet-bench")));
}
