//! `tercet dev`: a whole cluster in one process, with a sample of real payments.
//!
//! Invariants: the nodes are the same as with `serve`, and the sample uses the same client and the same gRPC as any other; whatever
//! ends the verb, every node is stopped cleanly first; a second start finds its data and appends nothing twice; no access table
//! keeps the cluster from serving.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tercet_proto::client::{Client, ClientOptions};
use tercet_proto::reason::Reason;
use tercet_proto::topology::{DiskSetting, RECOMMENDED_TEMPLATE, Topology, TopologyError};
use tercet_storage::disk::uring_available;

use self::cluster::DevCluster;
use self::delay::{Distances, LinkDelay};
use self::pki::Pki;
use super::serve::FormingArgs;
use super::signals::StopSignals;
use tercet_cli::exit::{Exit, Failure};
use tercet_cli::money::format_count;
use tercet_cli::output::{notice, print_aside};
use tercet_cli::{console, sample, status, verify, zone_and_site_losses};

mod cluster;
mod day;
mod delay;
mod load;
mod migrated;
mod pki;
mod raise;
mod second_day;

/// The base port with which the ports are those of the repository's `topology.toml`.
const DEFAULT_BASE_PORT: u16 = 7_000;
/// Time limit for a request, including the first election.
const DEADLINE: Duration = Duration::from_secs(60);
/// Time limit for the replicas to reach the head.
const VERIFY_WAIT: Duration = Duration::from_secs(30);

/// What to do after `--once`.
const NEXT_STEPS: &str = "\
Run the same command without --once to keep the cluster running; it then prints commands to try.
Add --console to see the cluster in a browser.
To send a payment from your own program, follow docs/tutorials/first-payment.md.
For real money, see docs/clearing/journals.md.";

/// Explains the table of losses.
const UNBOUNDED: &str = "\
An RPO of 0 means that no acknowledged entry is lost. Journals have class geo, which waits for the remote site.
\"unbounded\" means that the latest entries can be lost: that is the risk of a journal of class city.";

/// Arguments of `tercet dev`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet dev
  tercet dev --console
  tercet dev --console --listen 127.0.0.1:7400 --reports reports
  tercet dev --once --data-dir /tmp/tercet-dev
  tercet dev --base-port 8000 --link-delay west=15ms

Starts six nodes in three zones, appends 6,471 real payment orders to the journal `interbank`, shows a receipt, the
balances, their settlement, the next day and the status, verifies the journal on all replicas, and serves until
Ctrl-C. To a cluster that `tercet migrate` has written it appends nothing.")]
pub(crate) struct DevArgs {
    /// Ends after the verification instead of serving
    #[arg(long)]
    once: bool,
    /// Also serves the web console, and prints its address
    #[arg(long, conflicts_with = "once")]
    console: bool,
    /// For the console: where it listens, on loopback only [default: any free port of 127.0.0.1]
    #[arg(long, value_name = "IP:PORT", requires = "console", conflicts_with = "once")]
    listen: Option<SocketAddr>,
    /// For the console: the folder below which drills write their reports
    #[arg(long, value_name = "DIR", requires = "console", conflicts_with = "once")]
    reports: Option<PathBuf>,
    /// Where the nodes keep their data
    #[arg(long, value_name = "DIR", default_value = "./data/dev")]
    data_dir: PathBuf,
    /// Another topology than the default; all of its nodes run here
    #[arg(long, value_name = "FILE", conflicts_with = "base_port")]
    topology: Option<PathBuf>,
    /// Moves the default topology's ports: peers from N+101, clients from N+201, metrics from N+301
    #[arg(long, value_name = "N", default_value_t = DEFAULT_BASE_PORT)]
    base_port: u16,
    /// Holds back what crosses a site's links, one way; may be given once a site
    #[arg(long = "link-delay", value_name = "SITE=DELAY")]
    link_delays: Vec<LinkDelay>,
    /// Speaks only TLS, with certificates below the data directory
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    forming: FormingArgs,
}

/// Runs the cluster, loads the sample, shows and verifies it; serves until a signal unless `--once`.
///
/// # Errors
/// The reason why a node does not start, the cluster's refusal, exit code 5 if the verification fails, 70 if a node's storage
/// fails.
pub(crate) async fn dev(args: DevArgs) -> Result<(), Failure> {
    let mut stop = StopSignals::new()?;
    let (mut topology, port_hint) = match &args.topology {
        Some(file) => (Topology::load(file)?, "stop it, or change the address in the topology file"),
        None => (default_topology(&args)?, "stop it, or use other ports with --base-port"),
    };
    // This cluster is there to be tried out.
    topology.drills.allow = true;
    // What is wrong in the arguments is said before anything is written or started.
    let (listen, reports) = (args.listen.unwrap_or(console::ANY_PORT), args.reports.as_deref());
    let reserved = args.console.then(|| console::reserve(listen, reports)).transpose()?;
    Distances::new(&topology, &args.link_delays).map_err(Failure::input)?;
    let is_migrated = migrated::check_folder(&args.data_dir, &topology)?;
    say_disk(&topology);
    let pki = args.tls.then(|| Pki::make(&args.data_dir.join("pki"), &topology)).transpose()?;
    let cluster = DevCluster::start(
        &topology,
        &args.data_dir,
        &args.link_delays,
        pki.as_ref(),
        port_hint,
        args.forming.form_level,
    )
    .await?;
    for line in cluster.describe() {
        notice(&format!("tercet: {line}"));
    }
    let showing = async {
        let client = connect(&cluster, pki.as_ref())?;
        match (Box::pin(show(&client, &topology, is_migrated, args.forming.form_level)).await, &pki) {
            (Err(failure), Some(pki)) if failure.exit == Exit::Refused && has_access_table(&client).await => {
                let message =
                    format!("the sample is not shown or verified: {failure}\n{}", pki.how_to_get_in());
                if args.once {
                    return Err(Failure::new(Exit::Refused, message));
                }
                notice(&format!("tercet: {message}"));
                Ok(1)
            }
            (shown, _) => shown,
        }
    };
    let shown = tokio::select! {
        shown = Box::pin(showing) => shown,
        signal = stop.wait() => Err(Failure::failed(format!("{signal} before everything was shown and verified"))),
        failed = cluster.failed() => Err(storage_failed(failed)),
    };
    let result = match shown {
        Ok(first_order) if !args.once => {
            let certs = pki.as_ref().map(Pki::client_dir);
            notice(&how_to_talk(&cluster.endpoints(), certs.as_deref(), first_order));
            tokio::select! {
                Err(failure) = serve_console(&cluster, pki.as_ref(), (listen, reserved), reports), if args.console => Err(failure),
                signal = stop.wait() => {
                    notice(&format!("tercet: {signal}, stopping"));
                    Ok(())
                }
                failed = cluster.failed() => Err(storage_failed(failed)),
            }
        }
        shown => shown.map(drop),
    };
    cluster.stop().await;
    notice("tercet: all nodes stopped");
    if args.once && result.is_ok() {
        section("Next steps", NEXT_STEPS).await?;
    }
    result
}

/// Six nodes, unless the folder holds a cluster with one remote node.
fn default_topology(args: &DevArgs) -> Result<Topology, TopologyError> {
    let has = |node| args.data_dir.join(node).is_dir();
    let template = if has("c1") && !has("c2") { "2-2-1" } else { RECOMMENDED_TEMPLATE };
    Topology::template(template, args.base_port)
}

/// Prints a part of the output under its heading.
async fn section(heading: &str, text: &str) -> Result<(), Failure> {
    print_aside(format!("\n== {heading} ==\n{text}")).await
}

/// Serves the console until it is dropped.
async fn serve_console(
    cluster: &DevCluster,
    pki: Option<&Pki>,
    (listen, reserved): (SocketAddr, Option<TcpListener>),
    reports: Option<&Path>,
) -> Result<(), Failure> {
    drop(reserved);
    let options = ClientOptions { certs: pki.map(Pki::client).transpose()?, ..ClientOptions::default() };
    let console = console::start(listen, cluster.endpoints(), options, reports).await?;
    print_aside(format!("console: {}", console.url())).await?;
    std::future::pending().await
}

fn storage_failed((node, why): (String, String)) -> Failure {
    Failure::new(Exit::Storage, format!("node {node} stopped for good: {why}"))
}

fn say_disk(topology: &Topology) {
    if topology.storage.disk == DiskSetting::Portable {
        return;
    }
    if let Err(why) = uring_available() {
        notice(&format!(
            "tercet: no io_uring here ({why}): the portable disk is used, with pwrite and fdatasync"
        ));
    }
}

fn connect(cluster: &DevCluster, pki: Option<&Pki>) -> Result<Client, Failure> {
    let certs = pki.map(Pki::client).transpose()?;
    let options = ClientOptions { deadline: DEADLINE, certs, ..ClientOptions::default() };
    Ok(Client::connect(cluster.endpoints(), options)?)
}

/// Whether the user has applied an access table. It need not grant anything to this client.
async fn has_access_table(client: &Client) -> bool {
    match client.access().await {
        Ok(table) => table.version > 0,
        Err(error) => error.refusal().is_some_and(|refusal| refusal.reason == Reason::PermissionDenied),
    }
}

/// Loads the sample and shows everything. Returns the seq of the first order.
async fn show(client: &Client, topology: &Topology, is_migrated: bool, level: u16) -> Result<u64, Failure> {
    raise::to(client, level, is_migrated).await?;
    let orders = sample::orders().map_err(|error| Failure::failed(error.to_string()))?;
    if is_migrated {
        // Its journal begins without declarations of accounts.
        return migrated::show(client, &orders).await.map(|()| 1);
    }
    let loaded = load::load(client, &orders).await?;
    let appended = format!(
        "journal {}: {} orders appended, {} known already\n\n{}",
        sample::JOURNAL,
        format_count(loaded.appended),
        format_count(loaded.known),
        load::describe_receipt(&loaded.receipt)
    );
    section("Sample payments, and the first one's receipt", &appended).await?;
    let (banks, others) = load::banks(client).await?;
    section("What each bank received", &load::banks_table(&banks)).await?;
    if others == 0 {
        load::check_banks(&banks, &orders)?;
    }
    let mut names = banks.keys().map(String::as_str);
    if let (Some(from), Some(to)) = (names.next(), names.next()) {
        section("End of the day, and net positions", &day::end(client, (from, to)).await?).await?;
    }
    // After an earlier start, the user may have done anything to the journal.
    let may_refuse = loaded.known > 0;
    match second_day::run(client, &orders).await {
        Err(failure) if may_refuse && failure.exit == Exit::Refused => {
            notice(&format!("tercet: the settlement and the second day are left out: {failure}"));
        }
        shown => section("Settlement, and the next day", &shown?).await?,
    }
    section("Cluster status", &describe_nodes(client).await?).await?;
    let losses = format!("{}\n\n{UNBOUNDED}", zone_and_site_losses(topology));
    section("What a failure can lose (RPO)", &losses).await?;
    let verdicts = verify::verify_all(client, sample::JOURNAL, VERIFY_WAIT).await?;
    let lines: Vec<_> =
        verdicts.iter().map(|verdict| format!("verify {}", verify::describe(verdict))).collect();
    section("Verification of every replica", &lines.join("\n")).await?;
    verify::conclude(sample::JOURNAL, &verdicts, false).map(|()| loaded.receipt.seq)
}

/// The status without its forecast of losses. An idle cluster would lose nothing even with a whole site, which is no promise.
async fn describe_nodes(client: &Client) -> Result<String, Failure> {
    let mut views = status::gather(client).await?;
    for group in views.iter_mut().flat_map(|view| &mut view.status).flat_map(|status| &mut status.groups) {
        group.losses.clear();
    }
    Ok(status::describe(&views))
}

/// `certs`: the directory with a client's certificates, if the cluster speaks TLS.
fn how_to_talk(endpoints: &[String], certs: Option<&Path>, first_order: u64) -> String {
    let first = endpoints.first().map(String::as_str).unwrap_or_default();
    let address = first.split_once("://").map_or(first, |(_, address)| address);
    let (journal, day, third_order) = (sample::JOURNAL, sample::BUSINESS_DATE, first_order + 2);
    let (export, grpcurl) = match certs.map(Path::display) {
        None => (String::new(), "-plaintext".to_owned()),
        Some(dir) => (
            format!("  export TERCET_CERTS={dir}\n"),
            format!("-cacert {dir}/node-ca.pem -cert {dir}/cert.pem -key {dir}/key.pem"),
        ),
    };
    format!(
        "\ntercet: serving until Ctrl-C on {}\n\
         \n  export TERCET_ENDPOINT={}\n{export}  tercet balance --journal {journal}\n  tercet read --journal {journal} --from {first_order} --to {third_order}\n  \
         tercet statement AB --journal {journal} --to {day}\n  \
         grpcurl {grpcurl} -d '{{\"journal\":\"{journal}\",\"from_seq\":\"{first_order}\",\"to_seq\":\"{third_order}\"}}' {address} tercet.v1.Ledger/Read\n",
        endpoints.join(" "),
        endpoints.join(","),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_way_to_talk_to_it_names_every_endpoint() {
        let endpoints = ["http://127.0.0.1:7201".to_owned(), "http://127.0.0.1:7202".to_owned()];
        let text = how_to_talk(&endpoints, None, 15);
        assert!(text.contains("read --journal interbank --from 15 --to 17\n"), "{text}");
        assert!(text.contains("TERCET_ENDPOINT=http://127.0.0.1:7201,http://127.0.0.1:7202\n"), "{text}");
        assert!(
            text.contains("-plaintext") && text.contains("127.0.0.1:7201 tercet.v1.Ledger/Read"),
            "{text}"
        );
        let text = how_to_talk(&endpoints, Some(Path::new("d/pki/dev")), 15);
        assert!(
            text.contains("TERCET_CERTS=d/pki/dev\n") && text.contains("-cert d/pki/dev/cert.pem"),
            "{text}"
        );
    }
}
