//! The filter of a program's log.
//!
//! Invariant: a directive that names `tercet_node`, or a module below it, also holds for the crates that `tercet_node` re-exports.

use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Directive;

const TOP: &str = "tercet_node";
/// The crates whose modules `tercet_node` offers under their own names.
const CRATES: [&str; 6] = [
    "tercet_datadir",
    "tercet_ledger",
    "tercet_program",
    "tercet_replica",
    "tercet_server",
    "tercet_service",
];

/// The filter in an environment variable, or `default` if the variable is not set or not understood.
#[must_use]
pub fn from_env(variable: &str, default: &str) -> EnvFilter {
    let parse = |text: String| EnvFilter::try_new(lower_trace(&expand(&text), STATIC_MAX_LEVEL)).ok();
    let given = std::env::var(variable).ok().and_then(parse);
    given.unwrap_or_else(|| EnvFilter::new(expand(default)))
}

/// Replaces the level `trace`, which a release build leaves out. The library would warn of it with `eprintln!`, which is not JSON, and
/// panics if nobody reads standard error.
fn lower_trace(filter: &str, highest: LevelFilter) -> String {
    let lowered = |text: &str| {
        let with_level = text.parse::<Directive>().ok()?.to_string();
        Some(format!("{}{highest}", with_level.strip_suffix("trace")?))
    };
    let directives = filter.split(',').map(|text| lowered(text).unwrap_or_else(|| text.to_owned()));
    directives.collect::<Vec<_>>().join(",")
}

/// Repeats each directive for `tercet_node` for the crates below it. The copies come first: of two directives for one target, the
/// later one holds, and that must be the one that the user wrote.
fn expand(filter: &str) -> String {
    let mut directives = Vec::new();
    for rest in filter.split(',').filter_map(|directive| directive.strip_prefix(TOP)) {
        directives.extend(CRATES.map(|name| format!("{name}{rest}")));
        let in_cli = if rest.starts_with("::") { rest.strip_prefix("::ctl") } else { Some(rest) };
        directives.extend(in_cli.map(|rest| format!("tercet_cli{rest}")));
    }
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use tracing::{Level, enabled};
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    /// Whether the filter shows a message of level info from the ledger, from Raft, from a service and from a subcommand.
    fn shown(filter: &str) -> [bool; 4] {
        let subscriber = tracing_subscriber::registry().with(EnvFilter::new(expand(filter)));
        tracing::subscriber::with_default(subscriber, || {
            [
                enabled!(target: "tercet_ledger::ledger", Level::INFO),
                enabled!(target: "tercet_replica::raft::group", Level::INFO),
                enabled!(target: "tercet_server::rpc", Level::INFO),
                enabled!(target: "tercet_cli::append", Level::INFO),
            ]
        })
    }

    #[test]
    fn no_directive_asks_for_a_level_that_the_build_leaves_out() {
        for (filter, expected) in [
            ("TRACE", "debug"),
            ("warn,h2=5", "warn,h2=debug"),
            ("openraft", "openraft=debug"),
            ("backtrace=info,,", "backtrace=info,,"),
            ("h2[stream]=trace", "h2[stream]=debug"),
        ] {
            assert_eq!(lower_trace(filter, LevelFilter::DEBUG), expected);
        }
    }

    #[test]
    fn a_filter_for_tercet_node_holds_for_the_crates_below_it() {
        for (filter, expected) in [
            ("warn", [false; 4]),
            ("warn,tercet_node=info", [true; 4]),
            ("tercet_node", [true; 4]),
            ("info,tercet_node=off", [false; 4]),
            ("warn,tercet_node::raft=info", [false, true, false, false]),
            ("tercet_node=info,tercet_node::rpc=warn", [true, true, false, true]),
            ("warn,tercet_node::ctl::append=info", [false, false, false, true]),
            ("tercet_replica=warn,tercet_node=info", [true, false, true, true]),
        ] {
            assert_eq!(shown(filter), expected, "{filter}");
        }
    }
}
