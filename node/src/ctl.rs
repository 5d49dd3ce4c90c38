//! The `tercet` command: its start, and the two subcommands that run nodes. All others are in [`tercet_cli`].
//!
//! | module | purpose |
//! |---|---|
//! | `serve` | runs one node |
//! | `dev` | runs the default cluster in one process, with sample data |
//! | `hold` | idles in place of a node that must not be started again |
//! | `signals` | the signals that stop them |
//! | `line`, `help` | read the command line, and list its subcommands |
//! | `contexts`, `context` | the configuration file, and the subcommand that changes it |
//! | `manual` | writes manual pages and completions |
//!
//! Invariants: data goes to standard output and everything else to standard error; every way to end has a documented exit code
//! ([`tercet_cli::exit`]).

mod context;
mod contexts;
mod dev;
mod help;
mod hold;
mod line;
mod manual;
mod memory;
mod serve;
mod signals;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use rustix::fs::Mode;
use tercet_cli::exit::{EXIT_CODES_HELP, Exit, Failure};
use tercet_cli::{HEALTH_UNKNOWN, output};
use tercet_datadir::level;
use tercet_program::log_filter;
use tercet_replica::raft::QUIET_MODULES;

use self::contexts::{Chosen, Environment};
use self::line::{Line, Refused};

/// The environment variable with the filter for the log on standard error.
const LOG_VARIABLE: &str = "TERCET_LOG";
/// The one with its format.
const FORMAT_VARIABLE: &str = "TERCET_LOG_FORMAT";

static VERSION: LazyLock<String> = LazyLock::new(|| {
    format!("{} (commit {}, level {})", env!("CARGO_PKG_VERSION"), env!("TERCET_BUILT_FROM"), level::SPOKEN)
});

/// A replicated ledger store: two sites, three centers.
#[derive(Debug, Parser)]
#[command(
    name = "tercet",
    version = VERSION.as_str(),
    about,
    long_about = "A replicated ledger store: two sites, three centers.\n\n\
        Start with `tercet dev`: a whole cluster in one process, with a sample of real payments.\n\
        Data goes to standard output, everything else to standard error.",
    after_help = EXIT_CODES_HELP,
    arg_required_else_help = true
)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Runs one node of a cluster
    Serve(serve::ServeArgs),
    /// Runs a whole cluster in this process and loads a sample of real payments
    Dev(dev::DevArgs),
    #[command(flatten)]
    Client(tercet_cli::Verb),
    /// Names clusters, so that commands need no connection flags
    #[command(subcommand)]
    Context(context::ContextCommand),
    /// Writes the manual pages
    Man(manual::ManArgs),
    /// Prints the script that completes commands in a shell
    Completions(manual::CompletionsArgs),
}

/// The whole command line.
fn command() -> clap::Command {
    help::with_headings(line::with_flags(Cli::command()))
}

impl Verb {
    /// Whether this process runs nodes. Then nothing may block them.
    const fn serves(&self) -> bool {
        matches!(self, Self::Serve(_) | Self::Dev(_))
    }

    /// The log filter unless `TERCET_LOG` sets another one.
    const fn log_filter(&self) -> &'static str {
        match self {
            // A lost peer has its own event. openraft would warn about every heartbeat that does not reach it.
            Self::Serve(_) => "warn,openraft=error,tercet_node=info,tercet_storage=info",
            Self::Dev(_) => "error,tercet_node=warn,tercet_storage=warn",
            _ => "error",
        }
    }
}

/// Makes a runtime with one worker per core, or as many as `TOKIO_WORKER_THREADS` says. A single worker gets the single-threaded
/// runtime, which need not wake other threads to share work.
fn runtime() -> std::io::Result<tokio::runtime::Runtime> {
    let one_worker = std::env::var("TOKIO_WORKER_THREADS").is_ok_and(|workers| workers.trim() == "1");
    let mut builder = if one_worker {
        tokio::runtime::Builder::new_current_thread()
    } else {
        tokio::runtime::Builder::new_multi_thread()
    };
    // The allocator keeps several MiB for each thread, and a burst of blocking work makes many.
    builder.thread_keep_alive(std::time::Duration::from_millis(50)).enable_all().build()
}

/// Chooses the format of standard error for a command that runs until it is stopped. The others are read by people, or have `--json`.
fn choose_log_format(is_held: bool, line: &Line) -> Result<(), Failure> {
    let is_service = is_held || ["serve", "dev", "backup run"].contains(&line.path.join(" ").as_str());
    let Some(format) = std::env::var_os(FORMAT_VARIABLE).filter(|_| is_service) else { return Ok(()) };
    match format.to_str() {
        Some("" | "text") => {}
        Some("json") => crate::stderr::write_json(),
        _ => {
            return Err(Failure::input(format!(
                "{FORMAT_VARIABLE} is {format:?}, and has to be text or json"
            )));
        }
    }
    Ok(())
}

/// Tells a monitor, which reads only standard output, why `tercet health` could not start. A caller that expects JSON gets no text.
fn print_unknown_health(why: &str) {
    if !std::env::args_os().any(|word| word == "--json" || word == "json" || word == "--output=json") {
        // The failure is reported on standard error in any case.
        drop(output::print(&format!("UNKNOWN: {}", why.lines().next().unwrap_or_default())));
    }
}

/// Runs the `tercet` command with the process' arguments, and returns its exit code.
pub fn main() -> ExitCode {
    // Known before parsing, because that may fail, too.
    let is_json = std::env::args_os().take_while(|word| word != "--").any(|word| word == "--json");
    let held = hold::held();
    let command = command();
    let line = Line::new(&command, &std::env::args_os().collect::<Vec<_>>());
    let chosen = choose_log_format(held.is_some(), &line);
    if is_json && !crate::stderr::is_json() {
        output::report_as_json();
    }
    if let Err(failure) = chosen {
        output::report_failure(&failure);
        return failure.exit.into();
    }
    if let Some(failure) = held {
        // A reader that has stopped must not keep it from ending.
        drop(crate::stderr::detach());
        return hold::run(&failure);
    }
    // Monitors take exit code 2 for an outage.
    let is_health = line.path == ["health"];
    let parsed = line.parse(command, Environment::OF_PROCESS).and_then(|parsed| {
        if let Some(chosen) = &parsed.used {
            tell_of_context(chosen, is_json);
        }
        Cli::from_arg_matches(&parsed.matches).map_err(Refused::Usage)
    });
    let verb = match parsed {
        Ok(cli) => cli.verb,
        Err(Refused::Context(failure)) => {
            let failure = if is_health { Failure::new(HEALTH_UNKNOWN, failure.message) } else { failure };
            if is_health {
                print_unknown_health(&failure.message);
            }
            output::report_failure(&failure);
            return failure.exit.into();
        }
        Err(Refused::Usage(error))
            if (is_json || is_health || crate::stderr::is_json()) && error.use_stderr() =>
        {
            let (exit, text) = (if is_health { HEALTH_UNKNOWN } else { Exit::Input }, error.to_string());
            let why = text.trim_start_matches("error: ").trim_end();
            if is_health {
                print_unknown_health(why);
            }
            output::report_failure(&Failure::new(exit, why));
            return exit.into();
        }
        Err(Refused::Usage(error)) => error.exit(),
    };
    if (verb.serves() || crate::stderr::is_json())
        && let Err(error) = crate::stderr::detach()
    {
        output::notice(&format!("tercet: standard error is written directly: {error}"));
    }
    if matches!(verb, Verb::Serve(_) | Verb::Dev(_)) {
        // Only the owner may read a node's files. The umask is necessary because the library that creates the index' files does not
        // set modes.
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    start_log(verb.log_filter());
    let runtime = match runtime() {
        Ok(runtime) => runtime,
        Err(error) => {
            output::report_failure(&Failure::failed(format!("cannot start: {error}")));
            return Exit::Failed.into();
        }
    };
    let result = runtime.block_on(Box::pin(run(verb)));
    // An operation that is still running (a read of standard input, a lookup) must not delay the exit.
    runtime.shutdown_background();
    match result {
        Ok(()) => {
            crate::stderr::flush();
            ExitCode::SUCCESS
        }
        Err(failure) => {
            // A verdict has no message: it is on standard output.
            if failure.exit != Exit::OutputClosed && !(is_health && failure.message.is_empty()) {
                output::report_failure(&failure);
            }
            failure.exit.into()
        }
    }
}

fn tell_of_context(Chosen { name, context, .. }: &Chosen, is_json: bool) {
    let endpoints = context.endpoints.join(",");
    output::notice(&if is_json && !crate::stderr::is_json() {
        serde_json::json!({ "context": { "name": name, "endpoints": endpoints } }).to_string()
    } else {
        output::printable(format!("tercet: context {name} {endpoints}").trim_end())
    });
}

async fn run(verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Serve(args) => serve::serve(args).await,
        Verb::Dev(args) => dev::dev(args).await,
        Verb::Client(verb) => tercet_cli::run(verb).await,
        Verb::Context(command) => context::context(command),
        Verb::Man(args) => manual::man(&args, command()),
        Verb::Completions(args) => manual::completions(&args, command()),
    }
}

fn start_log(default: &str) {
    let mut filter = log_filter::from_env(LOG_VARIABLE, default);
    if !std::env::var(LOG_VARIABLE).is_ok_and(|given| given.contains("openraft")) {
        for directive in QUIET_MODULES.iter().filter_map(|text| text.parse().ok()) {
            filter = filter.add_directive(directive);
        }
    }
    let colours = std::io::stderr().is_terminal();
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(colours)
        .with_writer(crate::stderr::LogWriter);
    let started = if crate::stderr::is_json() {
        log.event_format(crate::stderr::JsonEvents).try_init()
    } else {
        log.try_init()
    };
    if let Err(error) = started {
        output::notice(&format!("tercet: no log: {error}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn every_verb_has_help_with_an_example() {
        fn check(command: &clap::Command) {
            assert!(command.get_about().is_some(), "{}", command.get_name());
            if command.has_subcommands() {
                command.get_subcommands().for_each(check);
            } else {
                let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
                let example = format!(" {} ", command.get_name());
                assert!(
                    help.starts_with("Examples:\n") && help.contains(example.trim_end()),
                    "{}",
                    command.get_name()
                );
            }
        }
        Cli::command().get_subcommands().for_each(check);
    }

    /// The words of a line as a shell takes them, without its comment, its input and what becomes of the output.
    fn words(line: &str) -> Vec<&str> {
        let end = ["  ", " #", " <", " >", " |"].iter().filter_map(|end| line.find(end)).min();
        let parts = line[..end.unwrap_or(line.len())].split(['"', '\'']).enumerate();
        parts
            .flat_map(|(at, part)| if at % 2 == 1 { vec![part] } else { part.split_whitespace().collect() })
            .collect()
    }

    /// Regression: the runbook for a lost city named every node with `http://`, which a client with certificates refuses.
    #[test]
    fn the_examples_are_taken_with_and_without_tls() {
        fn helps(command: &clap::Command, found: &mut Vec<String>) {
            found.extend(command.get_after_help().map(ToString::to_string));
            command.get_subcommands().for_each(|command| helps(command, found));
        }
        let documents = [
            include_str!("../../README.md"),
            include_str!("../../docs/develop/guarantees.md"),
            include_str!("../../docs/develop/payments.md"),
            include_str!("../../docs/clearing/journals.md"),
            include_str!("../../docs/clearing/import.md"),
            include_str!("../../docs/clearing/settlement.md"),
            include_str!("../../docs/clearing/audit.md"),
            include_str!("../../docs/operate/install.md"),
            include_str!("../../docs/operate/security.md"),
            include_str!("../../docs/operate/routine.md"),
            include_str!("../../docs/operate/monitoring.md"),
            include_str!("../../docs/operate/troubleshooting.md"),
            include_str!("../../docs/operate/backup.md"),
            include_str!("../../docs/operate/restore.md"),
            include_str!("../../docs/operate/drills.md"),
            include_str!("../../docs/reference/configuration.md"),
            include_str!("../../docs/operate/lose-a-site.md"),
            include_str!("../../docs/reference/salvage.md"),
        ];
        let mut texts: Vec<String> = documents
            .iter()
            .flat_map(|text| text.split("```").skip(1).step_by(2))
            .map(str::to_owned)
            .collect();
        helps(&Cli::command(), &mut texts);
        let lines = texts.iter().flat_map(|text| text.lines()).map(str::trim);
        let lines: Vec<&str> = lines.filter(|line| line.starts_with("tercet ")).collect();
        assert!(lines.len() > 100, "{}", lines.len());
        let (root, mut built) = (command(), command());
        for line in lines {
            assert!(!line.contains("http://"), "{line}");
            let words: Vec<_> =
                words(&line.replace("$DAY_HASH", "DAY_HASH").replace("DAY_HASH", &"0".repeat(64)))
                    .iter()
                    .map(Into::into)
                    .collect();
            match Line::new(&root, &words).matches(&mut built) {
                // It may come from the environment.
                Err(error) if !error.to_string().contains("--certs <DIR>") => panic!("{line}: {error}"),
                _ => {}
            }
        }
    }

    #[test]
    fn the_documented_command_lines_are_taken() {
        for line in [
            "serve --topology topology.toml --node a1 --data-dir d",
            "dev --once --data-dir d --base-port 8000 --link-delay west=15ms",
            "dev --topology topology.toml",
            "topology check topology.toml",
            "status --json --endpoint http://127.0.0.1:7202",
            "journal create j --currency CZK:2 --currency JPY:0 --class city --business-date 1999-01-04",
            "journal list",
            "journal show j",
            "append --journal j --file - --batch 100 --json",
            "salvage old --receipts receipts.ndjson",
            "salvage old/a1 old/a2 --certificate position.json --json",
            "read --journal j --from 1 --to 10 --local",
            "tail --journal j --from 7",
            "balance --journal j AB --json",
            "journal create j --currency CNY --business-date 2026-01-05 --sessions --roll-late",
            "account declare AB --journal j --participant ABCDCNBJ --role position --currency CNY --floor=-1000.00",
            "account limit AB --journal j --currency CNY --floor 0",
            "account limit AB --journal j --currency CNY --cap 1,000.00",
            "pay AB CD 1,250.00 CNY --journal j --key ord-1 --class geo --json",
            "account freeze AB --journal j --debits",
            "account open AB --journal j",
            "account close AB --journal j --json",
            "account list --journal j --participant ABCDCNBJ",
            "account show AB --journal j",
            "hold list --journal j AB",
            "reverse --journal j --key ord-1",
            "reverse --journal j --key ord-1 --return --json",
            "session list --journal j",
            "session close 7 --journal j",
            "day cut --journal a,b --closing 2026-01-05 --next 2026-01-06",
            "positions --journal j --session 7 --json",
            "transfer --group 0 --to b1",
            "switchover --to b --dry-run",
            "evacuate a --json",
            "drill check node/drills/zone-loss.toml",
            "drill run node/drills/zone-loss.toml --out reports --observe",
            "drill heal",
            "drill verify reports/report.json",
            "level show --json",
            "access show --json",
            "access apply access.toml",
            "audit export --from 7",
            "audit verify --anchor anchor.json",
            "audit anchor",
            "certs init --ca ca --cluster clearing",
            "certs node --ca ca --topology topology.toml --out certs a1",
            "certs client --ca ca --out gw --valid 3m svc/gateway-1",
            "certs csr --out d --cluster t-01 node/1 --address 10.1.0.1",
            "certs sign --ca ca request.pem",
            "certs show certs/a1",
            "certs check --days 30 --without old/node-ca.pem",
            "level raise --to 2",
            "verify --journal j --allow-unreachable",
            "inspect data/dev/a1 --json",
        ] {
            let arguments = std::iter::once("tercet").chain(line.split(' '));
            Cli::try_parse_from(arguments).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
