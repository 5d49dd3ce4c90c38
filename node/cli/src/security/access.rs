//! `tercet access`: who may do what.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::json;
use tercet_base::input;
use tercet_clearing::Notice;
use tercet_drills::checks;
use tercet_health::{Safety, sites_without};
use tercet_ledger::access::unmatched::{self, Unmatched};
use tercet_ledger::access::{Act, Table, forcing_line};
use tercet_proto::client::Client;
use tercet_proto::tls::Who;
use tercet_proto::v1;
use tokio::time::{Instant, sleep};

use crate::common::approvals::{ApprovalArgs, call, who_in};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{even_unread, notice, notify, print};
use crate::common::views::{NodeView, ask_all, gather};

/// How long a table may take to reach every site, and the pause between two looks.
const SPREAD_PATIENCE: Duration = Duration::from_secs(3);
const SPREAD_PAUSE: Duration = Duration::from_millis(200);

/// `tercet access VERB`.
#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Shows the access table
    Show(ShowArgs),
    /// Replaces the access table
    Apply(ApplyArgs),
}

/// Arguments of `tercet access show`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet access show > access.toml")]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object
    #[arg(long)]
    json: bool,
}

/// Arguments of `tercet access apply`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet access apply access.toml

  [[grants]]
  who = \"svc/gateway-*\"
  roles = [\"reader\", \"writer\"]
  journals = [\"interbank\", \"clearing-*\"]

  [[grants]]
  who = \"human/clearing.*\"
  roles = [\"clearing-operator\"]
  journals = [\"interbank\", \"clearing-*\"]

  [[grants]]
  who = \"human/ops.*\"
  roles = [\"operator\"]

  [[grants]]
  who = \"human/sec.*\"
  roles = [\"security-admin\"]

  [approvals]                    # how many other people have to approve what; these are the defaults
  takeover = 2
  members = 1
  policy = 1
  access = 1
  drills = 1

Roles: reader, writer, deliverer and clearing-operator (they need journals), operator, security-admin, auditor, monitor. Whatever the table does not grant
is refused, within a second also to connections that are open. `tercet init` applies the first table.
docs/operate/security.md says what else can stand in it.

A table that takes a right away is in force at once, but the exit code is 6 until every site has it. Repeat the command to check again.")]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    approval: ApprovalArgs,
    /// The new table
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Denies nodes even if payments stop without them
    #[arg(long)]
    force: bool,
}

/// Shows or replaces the table.
///
/// # Errors
/// What the cluster refused, or why it cannot be reached.
pub(crate) async fn access(command: AccessCommand) -> Result<(), Failure> {
    match command {
        AccessCommand::Show(args) => {
            let v1::AccessTable { version, toml, .. } = args.endpoint.connect()?.access().await?;
            if args.json {
                return print(&json!({ "version": version, "toml": toml }).to_string());
            }
            match version {
                0 => notice("there is no access table: in a trial, every certificate may do everything"),
                _ => notice(&format!("version {version}")),
            }
            print(toml.trim_end())
        }
        AccessCommand::Apply(args) => {
            let toml = input::read_text(&args.file, input::SMALL)
                .map_err(|error| Failure::input(format!("{}: {error}", args.file.display())))?;
            // Nobody should sign a table that will be refused.
            let table = Table::parse(&toml)
                .map_err(|why| Failure::input(format!("{}: {why}", args.file.display())))?;
            let client = args.endpoint.connect()?;
            let in_force = client.access().await?;
            let follows = in_force.version;
            if is_repeated(&toml, &in_force)
                && args.approval.reason().is_none()
                && is_admin(&args.endpoint, &table)
            {
                even_unread(print(&format!("the access table is version {follows} already")))?;
                return ensure_at_every_site(&client, follows).await;
            }
            let warned = warn_of_holders(&toml, &table, &in_force);
            let toml =
                if args.force { format!("{}\n{}", toml.trim_end(), forcing_line(follows)) } else { toml };
            let request = v1::SetAccessRequest { toml, follows };
            for cost in cost_of_denials(&client, &table).await {
                notify(Notice::DeniedNodes, &format!("without the denied nodes, {cost}"));
            }
            let calls = vec![call("SetAccess", &request)?];
            let Some(client) = args.approval.client(&args.endpoint, client, calls).await? else {
                return Ok(());
            };
            let now = match client.set_access(request.clone()).await {
                Ok(now) => now,
                // The new table may have ended this very connection before its answer came: the caller can do less than before.
                Err(error) => match client.access().await {
                    Ok(now) if now.version != follows && now.toml == request.toml => now,
                    _ => return Err(error.into()),
                },
            };
            for warning in now.warnings.iter().filter(|warning| !warned.contains(*warning)) {
                notify(Notice::UnmatchedName, warning);
            }
            even_unread(print(&format!("the access table is version {} now", now.version)))?;
            if now.at_every_site {
                return Ok(());
            }
            // A table that only grants may be late. But a site that lacks the one before it may lack a denial, too.
            let old = Table::read(&in_force.toml).ok().filter(|_| follows > 0);
            let only_grants = old.is_some_and(|old| !old.loses_a_right_in(&table));
            ensure_at_every_site(&client, if only_grants { follows } else { now.version }).await
        }
    }
}

/// Whether this text is in force already, with or without the line that has forced it.
fn is_repeated(toml: &str, in_force: &v1::AccessTable) -> bool {
    let is_forcing = |rest: &str| {
        let version = rest.split_whitespace().find_map(|word| word.parse().ok());
        version.is_some_and(|version| rest == forcing_line(version).trim())
    };
    let rest = in_force.toml.strip_prefix(toml.trim_end()).map(str::trim);
    in_force.version > 0 && rest.is_some_and(|rest| rest.is_empty() || is_forcing(rest))
}

/// Whether the caller could replace this table. Anybody else gets the node's refusal.
fn is_admin(endpoint: &EndpointArgs, table: &Table) -> bool {
    endpoint.certs().is_none_or(|dir| who_in(dir).is_ok_and(|who| table.allows(&who, Act::Secure)))
}

/// Waits a moment for every site to hold this version.
async fn ensure_at_every_site(client: &Client, version: u64) -> Result<(), Failure> {
    let began = Instant::now();
    let lacking = loop {
        let lacking = gather(client).await.ok().and_then(|views| sites_without(&views, version));
        if lacking.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        if began.elapsed() >= SPREAD_PATIENCE {
            break lacking;
        }
        sleep(SPREAD_PAUSE).await;
    };
    let finding = lacking.map_or_else(
        || "it cannot be told whether every site has it".to_owned(),
        |sites| format!("site {} does not have it", sites.join(" and site ")),
    );
    let message = format!(
        "the table is in force, but {finding}. After a takeover by a site without it, the rights that it takes away work again. Repeat this \
         command when every site is back, and keep the file: it has to be applied again after such a takeover"
    );
    Err(Failure::new(Exit::InPart, message))
}

/// Warns of unmatched names before anybody signs the table, and returns the warnings. Only the node can check the names of journals.
fn warn_of_holders(toml: &str, table: &Table, in_force: &v1::AccessTable) -> BTreeSet<String> {
    let old = Table::read(&in_force.toml).unwrap_or_default();
    let warnings: BTreeSet<String> =
        unmatched::find(toml, table, &old, None).iter().map(Unmatched::warning).collect();
    for warning in &warnings {
        notify(Notice::UnmatchedName, warning);
    }
    warnings
}

/// What is lost with the nodes that a table denies, although class city goes on. Nothing is said to a caller that may not ask the nodes.
async fn cost_of_denials(client: &Client, table: &Table) -> BTreeSet<String> {
    let nodes = client.topology().await.map(|topology| topology.nodes).unwrap_or_default();
    if !nodes.iter().any(|node| table.denies_some_of(&Who::Node(node.id))) {
        return BTreeSet::new();
    }
    let views = ask_all(client, nodes).await;
    let is_denied = |view: &&NodeView| {
        let certificate = view.status.as_ref().ok().and_then(|status| status.certificate.as_ref());
        certificate.is_some_and(|certificate| table.denies(&Who::Node(view.info.id), &certificate.serial))
    };
    let denied: BTreeSet<u64> = views.iter().filter(is_denied).map(|view| view.info.id).collect();
    let safety = Safety::of(&views, None);
    let groups = || safety.groups.iter().filter(|group| denied.iter().any(|id| group.counts_on(*id)));
    let is_needed = |zone: &String| {
        let lost = &denied | &checks::nodes_of(&safety, zone);
        groups().any(|group| group.could_place_without(&lost, false) == Some(false))
    };
    let evacuated = checks::evacuated(&views).filter(is_needed);
    let evacuated =
        evacuated.map(|zone| format!("zone {zone} must not be stopped, although it is evacuated"));
    groups()
        .filter_map(|group| checks::geo_without(group, &denied))
        .map(str::to_owned)
        .chain(evacuated)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_table_is_a_repetition() {
        let forced = format!("a = 1\n{}", forcing_line(7));
        for (in_force, is_same) in
            [("a = 1", true), (&forced, true), ("a = 12", false), ("a = 1\nb = 2", false), ("", false)]
        {
            let table = v1::AccessTable { version: 9, toml: in_force.to_owned(), ..Default::default() };
            assert_eq!(is_repeated("a = 1\n", &table), is_same, "{in_force}");
        }
    }

    /// Regression: the table in the help was refused.
    #[test]
    fn the_example_can_be_applied() {
        let help =
            ApplyArgs::augment_args(clap::Command::new("apply")).get_after_help().map(ToString::to_string);
        let help = help.expect("a help");
        let table = help.split_once("access.toml\n").and_then(|(_, rest)| rest.split_once("Roles:"));
        Table::parse(table.expect("a table").0).expect("valid");
    }
}
