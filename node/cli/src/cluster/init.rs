//! `tercet init`: founds a cluster, with its first access table.
//!
//! Invariant: it may be run again, or twice at once. It succeeds only if the cluster serves with this very table.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use tercet_base::input;
use tercet_clearing::Notice;

use tercet_ledger::access::{Table, unmatched};
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::tls::{Certs, Who};
use tercet_proto::topology::{Node, Role, Topology};
use tercet_proto::v1;
use tokio::time::{Instant, sleep};

use crate::common::connect::parse_timeout;
use crate::common::exit::{Exit, Failure};
use crate::common::output::{notify, print, printable};

const PAUSE: Duration = Duration::from_millis(200);
/// A node waits for the next call for a few seconds, so a silent one must not delay it for long.
const ATTEMPT: Duration = Duration::from_secs(3);

/// Arguments of `tercet init`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet init --topology topology.toml --access access.toml --certs /etc/tercet/a1

Run it once, when all voters of a new cluster are started. It calls their peer ports, with the certificate of any node.
If a cluster has run before and its nodes find empty directories, do not run it: look for the disks, or restore a backup.

A cluster that exists is left as it is, unless it has no access table: then it gets this one. Exit code 3 means that it has another table.")]
pub(crate) struct InitArgs {
    /// The topology file of the nodes
    #[arg(long, value_name = "FILE")]
    topology: PathBuf,
    /// The first access table (see `tercet access apply --help`). Only a cluster without TLS needs none
    #[arg(long, value_name = "FILE")]
    access: Option<PathBuf>,
    /// The directory with a node's certificates
    #[arg(long, env = "TERCET_CERTS", value_name = "DIR", requires = "access")]
    certs: Option<PathBuf>,
    /// How long it waits for the voters: seconds, or a duration such as 2m
    #[arg(long, value_name = "DURATION", default_value = "60", value_parser = parse_timeout)]
    timeout: Duration,
}

/// A node, and its answer or the reason why there is none.
type Answer<'a> = (&'a Node, Result<v1::FoundResponse, String>);

#[derive(Debug, PartialEq, Eq)]
enum Progress {
    /// The cluster with this id serves.
    Done(String),
    OtherTable,
    /// What each node that is not ready says.
    Waits(Vec<String>),
}

fn progress(answers: &[Answer<'_>], access: &str) -> Progress {
    let heard = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    if heard().any(|it| it.access.as_deref().is_some_and(|known| !known.is_empty() && known != access)) {
        return Progress::OtherTable;
    }
    let is_ready = |it: &v1::FoundResponse| it.serves && it.access.as_deref() == Some(access);
    let founded = heard().find(|it| is_ready(it));
    let awaited = answers.iter().filter_map(|(node, answer)| match answer {
        Ok(it) if is_ready(it) => None,
        // Every voter was there when it was founded. A learner may come later.
        Ok(_) if founded.is_some() && node.role != Role::Voter => None,
        Err(_) if founded.is_some() => None,
        Ok(it) if it.warnings.is_empty() => Some(format!("{}: it waits for the others", node.name)),
        Ok(it) => Some(format!("{}: {}", node.name, it.warnings.join("; "))),
        Err(why) => Some(format!("{}: {why}", node.name)),
    });
    let awaited = Vec::from_iter(awaited);
    match founded {
        Some(it) if awaited.is_empty() => Progress::Done(it.cluster_id.clone()),
        _ => Progress::Waits(awaited),
    }
}

fn read_table(file: &Path) -> Result<String, Failure> {
    let wrong = |why: String| Failure::input(format!("{}: {why}", file.display()));
    let toml = input::read_text(file, input::SMALL).map_err(|error| wrong(error.to_string()))?;
    let table = Table::parse(&toml).map_err(wrong)?;
    for name in unmatched::find(&toml, &table, &Table::default(), None) {
        notify(Notice::UnmatchedName, &name.warning());
    }
    Ok(toml)
}

fn connect(topology: &Topology, certs: Option<&Path>) -> Result<Client, Failure> {
    if certs.is_none() && !topology.security.insecure {
        return Err(Failure::input("founding takes a node's key: give its directory with --certs"));
    }
    let certs = certs.map(Certs::open).transpose().map_err(|error| Failure::input(error.to_string()))?;
    let holder = certs.as_ref().map(|certs| certs.current().subject.name.who.clone());
    if let Some(who) = holder.filter(|who| !matches!(who, Who::Node(_))) {
        return Err(Failure::input(format!(
            "--certs: founding takes a node's key, and this is that of {who}"
        )));
    }
    let peers = topology.nodes.iter().map(|node| node.peer.clone()).filter(|peer| !peer.is_empty());
    let options = ClientOptions { certs, attempt_timeout: ATTEMPT, ..ClientOptions::default() };
    Ok(Client::connect(peers.collect(), options)?)
}

/// Asks one node. It fails only for what no waiting mends.
async fn ask<'a>(
    client: &Client,
    cluster: &str,
    node: &'a Node,
    access: &str,
) -> Result<Answer<'a>, Failure> {
    let request =
        v1::FoundRequest { cluster: cluster.to_owned(), node_id: node.id, access: access.to_owned() };
    match client.found(&node.peer, request).await {
        Err(ClientError::Refused(refusal))
            if matches!(
                refusal.reason,
                Reason::PeerIdentity | Reason::AccessRefused | Reason::PermissionDenied
            ) =>
        {
            Err(Failure::refused(refusal).while_doing(format!("node {}", node.name)))
        }
        answer => Ok((node, answer.map_err(|error| error.to_string()))),
    }
}

/// Founds the cluster, and waits until it serves.
///
/// # Errors
/// A file is wrong, a voter is missing, or the cluster has another table.
pub(crate) async fn init(args: InitArgs) -> Result<(), Failure> {
    let topology = Topology::load(&args.topology)?;
    let access = args.access.as_deref().map(read_table).transpose()?.unwrap_or_default();
    let (client, name) = (connect(&topology, args.certs.as_deref())?, &topology.cluster.name);
    let deadline = Instant::now() + args.timeout;
    loop {
        let asked = topology.nodes.iter().map(|node| ask(&client, name, node, &access));
        let answers = join_all(asked).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        match progress(&answers, &access) {
            Progress::Done(id) => {
                return print(&format!("cluster {name} is founded, and has the id {}", printable(&id)));
            }
            Progress::OtherTable => {
                let why = format!(
                    "cluster {name} is founded already, with another access table; `tercet access apply` replaces that"
                );
                return Err(Failure::new(Exit::Refused, why));
            }
            Progress::Waits(nodes) if Instant::now() >= deadline => {
                let lines =
                    Vec::from_iter(nodes.iter().map(|line| format!("\n  {}", printable(line)))).concat();
                return Err(Failure::failed(format!(
                    "cluster {name} does not serve yet, and founding needs every voter; it is safe to run this again{lines}"
                )));
            }
            Progress::Waits(_) => sleep(PAUSE).await,
        }
    }
}
