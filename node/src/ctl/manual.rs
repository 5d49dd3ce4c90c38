//! `tercet man` and `tercet completions`: the command line's own description, for `man` and for shells.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use clap::{Args, Command};
use clap_complete::Shell;
use clap_mangen::Man;
use serde_json::json;
use tercet_base::durable::{self, Access};
use tercet_cli::exit::Failure;
use tercet_cli::output::print;

/// The environment variables that clap does not know: each with the flag of the subcommands that read it (none: all), and its meaning.
const VARIABLES: [(&str, Option<&str>, &str); 5] = [
    ("TERCET_JOURNAL", Some("journal"), "The journal, for a command that would otherwise have none."),
    ("TERCET_CONTEXT", Some("context"), "The context that names the cluster."),
    (
        "TERCET_CONFIG",
        None,
        "The file of contexts. The default is tercet/config.toml in $XDG_CONFIG_HOME, or else in $HOME/.config.",
    ),
    ("TERCET_LOG", None, "The filter for the log on standard error, such as info or warn,tercet_node=debug."),
    ("TERCET_LOG_FORMAT", None, "The format of the log of serve, dev and backup run: text or json."),
];
/// Those of the subcommands that use an object store.
const STORE_VARIABLES: (&str, &str) = (
    "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION, AWS_ENDPOINT_URL",
    "The credentials and the address of an S3 store. stores.md in the manual lists further variables.",
);

/// How clap completes file names in bash, which splits them at spaces.
const SPLIT_FILES: &str = r#"COMPREPLY=($(compgen -f "${cur}"))"#;
/// The replacement. `filenames` makes bash quote what it inserts.
const WHOLE_FILES: &str =
    r#"compopt -o filenames 2> /dev/null; mapfile -t COMPREPLY < <(compgen -f -- "${cur}")"#;

/// Arguments of `tercet man`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet man /usr/local/share/man/man1

Writes tercet.1, and a page for each subcommand, such as tercet-journal-create.1. Pages that exist are replaced.")]
pub(super) struct ManArgs {
    /// Where the pages go; made if it is missing
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet completions`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet completions bash > /etc/bash_completion.d/tercet
  tercet completions zsh > ~/.zfunc/_tercet
  tercet completions fish > ~/.config/fish/completions/tercet.fish")]
pub(super) struct CompletionsArgs {
    /// The shell
    #[arg(value_name = "SHELL")]
    shell: Shell,
    /// Prints one JSON object, with the script in it
    #[arg(long)]
    json: bool,
}

/// Writes the manual pages of `command`.
pub(super) fn man(args: &ManArgs, command: Command) -> Result<(), Failure> {
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut pages = Vec::new();
    durable::make_dirs(&args.dir, Access::Open)
        .and_then(|()| write_pages(&command, &args.dir, &mut pages))
        .map_err(|error| Failure::failed(format!("{}: {error}", args.dir.display())))?;
    print(&if args.json {
        json!({ "pages": pages }).to_string()
    } else {
        format!("wrote {} pages into {}", pages.len(), args.dir.display())
    })
}

fn write_pages(command: &Command, dir: &Path, names: &mut Vec<String>) -> io::Result<()> {
    let page = Man::new(command.clone()).source(concat!("tercet ", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    page.render(&mut text)?;
    let mut text = lay_out(&String::from_utf8_lossy(&text)) + ".SH ENVIRONMENT\n";
    for (name, meaning) in variables(command) {
        text += &format!(".TP\n\\fB{name}\\fR\n{}\n", meaning.replace('-', "\\-"));
    }
    durable::write_as(&dir.join(page.get_filename()), Access::Open, text.as_bytes())?;
    names.push(page.get_filename());
    let mut shown = command.get_subcommands().filter(|command| !command.is_hide_set());
    shown.try_for_each(|command| write_pages(command, dir, names))
}

/// Turns hyphenation off and keeps indented lines whole, so that examples, flags and paths can be copied.
fn lay_out(page: &str) -> String {
    let lines = page.lines().map(|line| match line {
        // The library's heading for what follows the options.
        ".SH EXTRA" => ".SH NOTES\n".to_owned(),
        // groff's macros restore hyphenation from the register.
        _ if line.starts_with(".TH ") => format!(".nr HY 0\n{line}\n.nh\n"),
        _ if line.starts_with("  ") => format!(".nf\n{line}\n.fi\n"),
        _ => format!("{line}\n"),
    });
    lines.collect::<String>().replace("\n.fi\n.nf\n", "\n")
}

/// The environment variables of a command and its subcommands, with their meanings.
fn variables(command: &Command) -> BTreeMap<String, String> {
    let has = |flag: &str| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
    let mut found: BTreeMap<_, _> = command.get_subcommands().flat_map(variables).collect();
    // The subcommands have different flags for it.
    if let Some(meaning) = found.get_mut("TERCET_BACKUP_URL") {
        "The backup's store, if the command line names none.".clone_into(meaning);
    }
    for arg in command.get_arguments() {
        if let Some((name, flag)) = arg.get_env().zip(arg.get_long()) {
            found.insert(
                name.to_string_lossy().into_owned(),
                format!("The value of --{flag}, if that is not given."),
            );
        }
    }
    let store = (has("offload") || found.contains_key("TERCET_BACKUP_URL")).then_some(STORE_VARIABLES);
    let read =
        VARIABLES.into_iter().filter(|(_, flag, _)| flag.is_none_or(|flag| has(flag) && has("context")));
    for (name, meaning) in read.map(|(name, _, meaning)| (name, meaning)).chain(store) {
        found.insert(name.to_owned(), meaning.to_owned());
    }
    found
}

/// Prints the script that completes `command` in a shell.
pub(super) fn completions(args: &CompletionsArgs, mut command: Command) -> Result<(), Failure> {
    // Into memory, because the library panics on a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command, "tercet", &mut script);
    let script = String::from_utf8_lossy(&script).replace(SPLIT_FILES, WHOLE_FILES);
    if args.json {
        return print(&json!({ "shell": args.shell.to_string(), "script": script }).to_string());
    }
    print(script.trim_end())
}
