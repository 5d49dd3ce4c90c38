//! `tercet serve`: runs one node of the cluster until a signal or a storage failure.
//!
//! Invariant: a storage failure ends the process with its own exit code and is never retried here (G9).

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use clap::Args;
use clap::builder::{ArgPredicate, BoolishValueParser};
use tercet_cli::exit::{Exit, Failure};
use tercet_cli::keys::{KeyArgs, VaultArgs};
use tercet_cli::offload_args::OffloadArgs;
use tercet_cli::output::{Notice, notice, notify};
use tercet_datadir::topology_file::TruthError;
use tercet_proto::tls::Certs;
use tercet_proto::topology::{Topology, port_of};
use tercet_storage::LogError;
use tercet_storage::cipher::WrappingKeys;

use super::signals::StopSignals;
use super::{hold, memory};
use crate::identity::{IdentityError, key};
use crate::keys::ConvertError;
use crate::level;
use crate::raft::runtime::{PANICKED, vital};
use crate::server::{Readiness, Server, ServerConfig, ServerError, StartOptions};

/// Arguments of `tercet serve`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet serve --topology topology.toml --node a1 --data-dir data/a1 --trial
  tercet serve --topology topology.toml --node a1 --data-dir /var/lib/tercet/a1 --certs /etc/tercet/a1 --bind 0.0.0.0
  tercet serve --topology topology.toml --node a1 --data-dir /var/lib/tercet/a1 --certs /etc/tercet/a1 --key-file /etc/tercet/city.key
  tercet serve --topology topology.toml --node a1 --data-dir /var/lib/tercet/a1 --certs /etc/tercet/a1 --offload s3://north/tercet --offload /mnt/south --offload-key-file /etc/tercet/backup.key

A node with an empty directory joins its cluster, or waits until `tercet init` founds one.

With a key, a new data directory is encrypted, and any one of the keys opens it later. Without one, a new directory of an encrypted
cluster exits with 78 before it copies anything.

With --offload, an old unit of the archive is read back from every backup that is named, and then only its head stays on the node. Its
entries are fetched when they are needed. With --offload, --key-file opens the backups, too, and a plain directory stays plain.

The node serves when it has said `tercet: node NAME serving clients on ADDRESS` on standard error. SIGINT, SIGTERM or SIGQUIT stop
it cleanly: what it leads is handed over, callers are let finish for a second; a second signal stops it at once. SIGHUP makes it
read its certificates again, and never stops it. Exit code 70
means that a write or flush failed: look at the disk before starting the node again. Exit code 78 means that the data
directory is not whole, is on tmpfs, is another node's, has an older or newer format, lacks the room to be migrated, or needs another key: the message says which, and what to do.

TERCET_LOG filters the log on standard error. TERCET_LOG_FORMAT=json makes every line of it a JSON object.")]
pub(crate) struct ServeArgs {
    /// The topology file.
    #[arg(long, value_name = "FILE")]
    topology: PathBuf,
    /// Which node of the topology this is.
    #[arg(long, value_name = "NAME")]
    node: String,
    #[command(flatten)]
    trial: TrialArgs,
    /// Converts a data directory of levels 1 to 4. Stop all nodes first; there is no way back. A newer directory is left as it is
    #[arg(long)]
    migrate: bool,
    /// Where the node keeps its log and index; made if it is missing.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The directory with the node's certificates (see `tercet certs`); with them it speaks only TLS.
    #[arg(long, env = "TERCET_CERTS", value_name = "DIR")]
    certs: Option<PathBuf>,
    /// Listens on this address, on the topology's ports; others still dial the topology's addresses. For NAT and containers
    #[arg(long, value_name = "IP")]
    bind: Option<IpAddr>,
    /// Answers probes in plain HTTP on this HOST:PORT: `/ready` with 200 while ledger calls can be served, `/voter` while the node also votes
    /// and has caught up, and otherwise with 503
    #[arg(long, value_name = "ADDRESS", value_parser = host_and_port)]
    ready_listen: Option<String>,
    /// The calendar by which it raises alarms, such as for a missed cut-off; it is read again every few seconds
    #[arg(long, value_name = "FILE")]
    calendar: Option<PathBuf>,
    /// Instead of exiting with 70 or 78, idles without ports and files until it is told to stop. For supervisors that restart after any exit
    #[arg(long)]
    hold_after_fatal: bool,
    #[command(flatten)]
    filters: FilterArgs,
    /// A former data directory of this cluster, such as `tercet rejoin` leaves. A copy takes its units instead of fetching them
    #[arg(long, value_name = "DIR")]
    reuse: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    vault: VaultArgs,
    /// Confirms a plain data directory in a cluster that has encrypted nodes. One start with it is enough
    #[arg(long)]
    unencrypted: bool,
    #[command(flatten)]
    stores: OffloadArgs,
    /// With --offload: a unit stays on the node until it is this many days old. Younger ones that are offloaded are fetched again
    #[arg(long, value_name = "N", default_value_t = StartOptions::KEEP_LOCAL_DAYS, requires = "offload")]
    keep_local_days: u32,
    /// Lets --offload work with one store, which then holds the only copy of old entries
    #[arg(long, requires = "offload")]
    single_store: bool,
    #[command(flatten)]
    forming: FormingArgs,
}

/// What concerns only a cluster that is not for real money.
#[derive(Debug, Args)]
struct TrialArgs {
    /// The cluster is not for real money: it may run without certificates, without an access table and on tmpfs, and it founds itself
    #[arg(long, env = "TERCET_TRIAL", value_parser = BoolishValueParser::new())]
    trial: bool,
    /// With an empty data directory: joins a cluster that exists, and founds none by itself. That is the default, unless --trial is given
    #[arg(long)]
    join: bool,
}

/// The memory for the filters of keys.
#[derive(Debug, Args)]
struct FilterArgs {
    /// Filters of keys may take this part of the machine's or cgroup's memory, up to 90, or --key-filter-mib if that is more and at most half of it. 0 if only that flag is given
    // It stands first, because clap would take the other one's default for a given value.
    #[arg(long, value_name = "PERCENT", default_value_t = 25, value_parser = clap::value_parser!(u8).range(..=90),
        default_value_if("key_filter_mib", ArgPredicate::IsPresent, "0"))]
    key_filter_percent: u8,
    /// The memory for filters of keys, of all groups together. A key takes 2 bytes. Beyond it, more and more new keys cost reads from the disk
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    key_filter_mib: u32,
}

impl FilterArgs {
    fn bytes(&self, memory_bytes: Option<u64>) -> u64 {
        let part = memory_bytes.map_or(0, |bytes| bytes / 100 * u64::from(self.key_filter_percent));
        // Only a size that is given alone may take more than half of a small container.
        let most = memory_bytes.filter(|_| self.key_filter_percent > 0).map_or(u64::MAX, |bytes| bytes / 2);
        part.max((u64::from(self.key_filter_mib) << 20).min(most))
    }
}

/// What only the first start of a cluster heeds.
#[derive(Debug, Args)]
pub(super) struct FormingArgs {
    /// The level of a new cluster; give it to every node. With 5 it can go back to release 0.5.0. A cluster that exists keeps its level
    #[arg(long, value_name = "LEVEL", default_value_t = level::SPOKEN,
        value_parser = clap::value_parser!(u16).range(i64::from(level::OLDEST)..=i64::from(level::SPOKEN)))]
    pub(super) form_level: u16,
}

fn host_and_port(address: &str) -> Result<String, &'static str> {
    port_of(address).map(|_| address.to_owned()).ok_or("it is not HOST:PORT, such as 0.0.0.0:7400")
}

/// Serves until a signal or a storage failure.
///
/// # Errors
/// The reason why the node does not start, or exit code 70 with the reason of the storage failure.
pub(crate) async fn serve(args: ServeArgs) -> Result<(), Failure> {
    // Registered first, so that a signal during the start is not lost.
    let (stop, mut since_start) = (StopSignals::new()?, StopSignals::new()?);
    let holds = args.hold_after_fatal;
    match Box::pin(run(args, stop)).await {
        Err(failure) if holds && hold::is_fatal(&failure) && !since_start.has_come().await => {
            Err(hold::replace(failure, since_start).await)
        }
        ended => ended,
    }
}

async fn run(args: ServeArgs, mut stop: StopSignals) -> Result<(), Failure> {
    let topology = Topology::load(&args.topology)?;
    let certs = args.certs.as_deref().map(Certs::open).transpose();
    let certs = certs.map_err(|error| Failure::new(Exit::Directory, error.to_string()))?;
    if let Some(ip) =
        args.bind.filter(|ip| !ip.is_loopback() && certs.is_none() && !topology.security.insecure)
    {
        return Err(Failure::input(format!(
            "--bind: {ip} is not a loopback address, and the node has no certificates: give it some with `--certs` (see `tercet certs`), \
             or set `[security] insecure = true` to serve everybody in clear"
        )));
    }
    let (mut keys, vault) = (args.keys.load(), args.vault);
    let offload = args
        .stores
        .for_node(&keys, &args.data_dir, args.single_store)
        .map_err(|failure| vault.judge(failure))?;
    if !args.stores.is_empty() && !keys.is_empty() && key::is_plain(&args.data_dir) {
        notify(
            Notice::Unencrypted,
            "the data directory is not encrypted, and stays so: the keys open only the backups of --offload",
        );
        keys = WrappingKeys::default();
    }
    if args.unencrypted && !keys.is_empty() {
        return Err(Failure::input(
            "--unencrypted: the node is also given a key for its data directory; leave out one of the two",
        ));
    }
    let reuse = args.reuse.map(|former| reusable(former, &args.data_dir, &keys)).transpose()?.flatten();
    let mut readiness = None;
    if let Some(address) = &args.ready_listen {
        let failed = |error| Failure::failed(format!("--ready-listen {address}: {error}"));
        readiness = Some(Readiness::listen(address).await.map_err(failed)?);
    }
    let TrialArgs { trial, join: joins } = args.trial;
    let config =
        ServerConfig { trial, joins, certs, ..ServerConfig::new(topology, args.node, args.data_dir) };
    let mut options = StartOptions::default();
    (options.form_level, options.bind) = (args.forming.form_level, args.bind);
    options.key_filter_bytes = args.filters.bytes(memory::limit_bytes());
    options.migrate = args.migrate;
    options.reuse = reuse;
    options.calendar = args.calendar;
    options.keys = keys;
    options.unencrypted = args.unencrypted;
    (options.offload, options.keep_local_days) = (offload, args.keep_local_days);
    let server = Server::start_with_options(config, options)
        .await
        .map_err(|error| vault.judge(Failure::new(exit_of(&error), error.to_string())))?;
    if let Some(readiness) = &readiness {
        readiness.follow(&server);
    }
    notice(&format!("tercet: node {} serving clients on {}", server.node(), server.client_address()));
    notice(&format!("tercet: disk {}", server.disk_description()));
    if let Some(warning) = option_env!("TERCET_COMPILER_WARNING") {
        notify(Notice::Compiler, warning);
    }
    let failure = tokio::select! {
        signal = stop.wait() => {
            notice(&format!("tercet: node {}: {signal}, stopping", server.node()));
            None
        }
        why = server.failed() => Some(why),
    };
    let (node, is_topology) = (server.node().to_owned(), server.is_topology_refused());
    let is_refused = server.is_outdated() || server.lacks_key();
    let hasten = async {
        let signal = stop.wait().await;
        notice(&format!("tercet: node {node}: {signal} again, stopping at once"));
    };
    // Tasks that still use the node end with the process. After a panic the stop may panic, too, and must not hide the reason.
    vital(async { drop(server.shut_down(hasten).await) }, || ()).await;
    match failure {
        Some(why) if is_refused => Err(Failure::new(Exit::Directory, format!("node {node}: {why}"))),
        Some(why) if is_topology => Err(Failure::input(format!("node {node}: {why}"))),
        Some(why) if why.ends_with(PANICKED) => Err(Failure::failed(format!("node {node}: {why}"))),
        None => {
            notice(&format!("tercet: node {node} stopped"));
            Ok(())
        }
        Some(why) => {
            let why = why.strip_prefix(&format!("node {node}: ")).unwrap_or(&why);
            let message =
                format!("node {node} stopped for good: {why}; do not start it again before that is settled");
            Err(Failure::new(Exit::Storage, message))
        }
    }
}

/// The directory of `--reuse`, if it has units. A node that has run before starts without it, so that the directory can be deleted
/// while the flag stays.
fn reusable(former: PathBuf, data_dir: &Path, keys: &WrappingKeys) -> Result<Option<PathBuf>, Failure> {
    let found = former.canonicalize().ok().filter(|found| found.is_dir());
    if found.is_some() && found == data_dir.canonicalize().ok() {
        return Err(Failure::input("--reuse: it has to be another directory than --data-dir"));
    }
    if found.is_none() && !data_dir.join("NODE").exists() {
        return Err(Failure::input(format!("--reuse: {} is not a directory", former.display())));
    }
    let found = found.filter(|found| found.join(tercet_storage::archive::DIR).is_dir());
    if found.is_none() {
        notice(&format!("tercet: --reuse: {} has no archive, so nothing is reused", former.display()));
    }
    match found.as_ref().map(|found| key::unlock(found, keys)) {
        Some(Err(error)) if data_dir.join("NODE").exists() => {
            notice(&format!("tercet: --reuse: nothing is reused: {error}"));
            Ok(None)
        }
        Some(Err(error)) => Err(Failure::from(error).while_doing("--reuse")),
        _ => Ok(found),
    }
}

/// The exit code for a failed start.
pub(super) fn exit_of(error: &ServerError) -> Exit {
    match error {
        ServerError::Identity(error) if error.is_other_format() || error.locked().is_some() => {
            Exit::Directory
        }
        ServerError::Identity(IdentityError::Damaged { .. } | IdentityError::Foreign { .. }) => {
            Exit::Directory
        }
        ServerError::Truth(TruthError::Level { .. })
        | ServerError::Certs { .. }
        | ServerError::Volatile { .. } => Exit::Directory,
        ServerError::Migration { source: ConvertError::NoRoom { .. }, .. } => Exit::Directory,
        ServerError::Log { source: LogError::Failed(_), .. } => Exit::Storage,
        ServerError::Truth(TruthError::Differs { .. })
        | ServerError::Topology(_)
        | ServerError::UnknownNode { .. }
        | ServerError::Insecure { .. }
        | ServerError::NoCerts(_)
        | ServerError::Peer(_) => Exit::Input,
        _ => Exit::Failed,
    }
}

#[cfg(test)]
mod tests {
    use tercet_storage::disk::DiskError;

    use super::*;

    #[test]
    fn the_filters_follow_the_memory_unless_their_size_is_given() {
        #[derive(clap::Parser)]
        struct Command {
            #[command(flatten)]
            filters: FilterArgs,
        }
        for (flags, memory_mib, mib) in [
            ("", Some(16_000), 4_000),
            ("", Some(600), 256),
            ("", Some(256), 128),
            ("--key-filter-mib 256", Some(256), 256),
            ("", None, 256),
            ("--key-filter-mib 256", Some(16_000), 256),
            ("--key-filter-percent 50", Some(16_000), 8_000),
            ("--key-filter-mib 9 --key-filter-percent 1", Some(16_000), 160),
        ] {
            let words = std::iter::once("serve").chain(flags.split_whitespace());
            let command = <Command as clap::Parser>::try_parse_from(words).expect("valid flags");
            assert_eq!(command.filters.bytes(memory_mib.map(|mib: u64| mib << 20)), mib << 20, "{flags}");
        }
    }

    /// Regression: an fsync that failed while the node started ended it with code 1. So the supervisor started it again, and the node
    /// vouched for entries that were only in the system's memory.
    #[test]
    fn a_supervisor_starts_no_node_again_whose_disk_has_failed() {
        let error = || DiskError::NoSegment { segment: 1 };
        let of_log = |source| exit_of(&ServerError::Log { dir: PathBuf::new(), source });
        assert_eq!(of_log(LogError::Failed(error())), Exit::Storage);
        assert_eq!(of_log(LogError::Disk(error())), Exit::Failed);
    }
}
