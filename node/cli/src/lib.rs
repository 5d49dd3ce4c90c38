//! The subcommands (verbs) of `tercet` that run no node, and the exit codes of all. What is public here serves `tercet-node`, and is no
//! interface for other programs.
//!
//! | folder | verbs |
//! |---|---|
//! | `journals` | journal, pay, append, read, tail, entry, find, balance, account, hold, reverse, export |
//! | `clearing` | import, deliver, calendar, session, day, positions, settle, statement, reconcile, prove, pack |
//! | `cluster` | init, health, status, console, topology, member, level, policy, transfer, switchover, evacuate, verify |
//! | `recovery` | recovery, drill, takeover, certificate, rejoin, failback, salvage, epoch |
//! | `storage` | backup, restore, archive, inspect, migrate |
//! | `security` | access, approval, audit, certs, keys |
//! | `common` | none: what the six share. They import it, and not each other |
//!
//! Invariants: data goes to standard output and everything else to standard error; every way to end has a documented exit code
//! ([`exit`]); verbs use the client library like any other client, and no internals of a running node.

mod clearing;
mod cluster;
mod common;
mod journals;
mod recovery;
mod security;
mod storage;

use clap::Subcommand;
use futures::future::LocalBoxFuture;

pub use clearing::day::seal;
use clearing::{calendar, day, deliver, import, pack, prove, reconcile, statement};
pub use clearing::{positions, settle};
pub use cluster::health::UNKNOWN as HEALTH_UNKNOWN;
pub use cluster::topology::zone_and_site_losses;
pub use cluster::{console, status, verify};
use cluster::{health, init, level, member, policy, switchover, topology, transfer};
pub use common::connect::parse_timeout;
use common::incomplete::noting_recovery;
pub use common::{exit, offload_args, output, sample};
use exit::Failure;
use journals::{account, append, entry, export, find, hold, pay, read};
pub use journals::{balance, journal, reverse};
use recovery::{certificate, drill, epoch, failback, guide, rejoin, salvage, takeover};
pub use security::keys;
use security::{access, approval, audit, certs};
use storage::{archive, backup, inspect, migrate, restore};
pub use tercet_clearing::conversion;
pub use tercet_proto::money;

/// A subcommand with its arguments.
#[derive(Debug, Subcommand)]
#[allow(private_interfaces, reason = "only clap makes the arguments, and only this crate reads them")]
pub enum Verb {
    /// Checks topology files, and changes the cluster's topology
    #[command(subcommand)]
    Topology(topology::TopologyCommand),
    /// Says whether payments are safe, with exit codes for monitors
    Health(health::HealthArgs),
    /// Shows every node of the cluster
    Status(status::StatusArgs),
    /// Serves a read-only web console on this machine
    Console(console::ConsoleArgs),
    /// Makes, amends and shows journals
    #[command(subcommand)]
    Journal(journal::JournalCommand),
    /// Books one payment from one account to another
    Pay(pay::PayArgs),
    /// Appends entries from NDJSON
    Append(append::AppendArgs),
    /// Books the payments of ISO 20022, CSV and xlsx files, and answers them
    Import(import::ImportArgs),
    /// Writes each bank's incoming payments and returns as numbered files
    Deliver(deliver::DeliverArgs),
    /// Writes a range of entries as NDJSON
    Read(read::ReadArgs),
    /// Writes entries as NDJSON as they are appended
    Tail(read::TailArgs),
    /// Writes what is new in a journal as Parquet files, for DuckDB and Spark
    Export(export::ExportArgs),
    /// Shows the balances of a journal
    Balance(balance::BalanceArgs),
    /// Declares, limits, freezes, closes and shows accounts
    #[command(subcommand)]
    Account(account::AccountCommand),
    /// Lists, posts and voids holds, which reserve funds for a payment
    #[command(subcommand)]
    Hold(hold::HoldCommand),
    /// Reverses a payment, or gives it back
    Reverse(reverse::ReverseArgs),
    /// Ends sessions and business dates on time, by a calendar with holidays
    #[command(subcommand)]
    Calendar(calendar::CalendarCommand),
    /// Shows and ends the sessions of a business date
    #[command(subcommand)]
    Session(day::SessionCommand),
    /// Ends, seals and shows business dates
    #[command(subcommand)]
    Day(day::DayCommand),
    /// Shows what participants owe and get in a session
    Positions(positions::PositionsArgs),
    /// Settles the net positions of a closed session
    #[command(subcommand)]
    Settle(settle::SettleCommand),
    /// Shows an account's postings and balances, as a table, CSV or camt.053
    Statement(statement::StatementArgs),
    /// Compares a camt.053, camt.054, CSV or xlsx file with an account's statement
    Reconcile(reconcile::ReconcileArgs),
    /// Finds entries by UETR, end-to-end id, transaction id or key
    Find(find::FindArgs),
    /// Shows the entry with a key or seq, and what has become of it
    Entry(entry::EntryArgs),
    /// Writes the proof that an entry belongs to its business date
    Prove(prove::ProveArgs),
    /// Makes and verifies the files of a sealed day, for banks and auditors
    #[command(subcommand)]
    Pack(pack::PackCommand),
    /// Shows and changes who may do what
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Approves another operator's request
    #[command(subcommand)]
    Approval(approval::ApprovalCommand),
    /// Shows who has changed the cluster, and verifies the audit log
    #[command(subcommand)]
    Audit(audit::AuditCommand),
    /// Makes, signs, shows and reloads the cluster's certificates
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    /// Makes and changes the keys of encrypted data directories and backups
    #[command(subcommand)]
    Keys(keys::KeysCommand),
    /// Shows and changes which nodes belong to the cluster
    #[command(subcommand)]
    Member(member::MemberCommand),
    /// Founds a new cluster, with its first access table
    Init(init::InitArgs),
    /// Shows or raises the level (the cluster version), which ends an upgrade
    #[command(subcommand)]
    Level(level::LevelCommand),
    /// Shows and changes what class geo does without the remote site
    #[command(subcommand)]
    Policy(policy::PolicyCommand),
    /// Fails over to the remote site after the primary site is lost
    Takeover(takeover::TakeoverArgs),
    /// Gives a node that a takeover has left out an empty directory, so that it can join again
    Rejoin(rejoin::RejoinArgs),
    /// Restores voting after a takeover, for the nodes that have rejoined
    Failback(failback::FailbackArgs),
    /// Shows and verifies which entries a takeover has kept
    #[command(subcommand)]
    Certificate(certificate::CertificateCommand),
    /// Leads through a recovery, from the loss of a site to the last salvaged entry
    #[command(subcommand)]
    Recovery(guide::RecoveryCommand),
    /// Finds and books the entries that a takeover or a restore has left behind
    Salvage(salvage::SalvageArgs),
    /// Shows which history a data directory belongs to, and restores that record
    #[command(subcommand)]
    Epoch(epoch::EpochCommand),
    /// Moves leadership to a zone, and keeps it there
    Switchover(switchover::SwitchoverArgs),
    /// Moves leadership out of a zone, so that the zone may be stopped
    Evacuate(switchover::EvacuateArgs),
    /// Rehearses failures, heals them, and verifies the reports
    #[command(subcommand)]
    Drill(drill::DrillCommand),
    /// Moves a group's leadership to a node
    Transfer(transfer::TransferArgs),
    /// Recomputes a journal on every replica and compares them
    Verify(verify::VerifyArgs),
    /// Shows, cuts, verifies and repairs the archive of old entries
    #[command(subcommand)]
    Archive(archive::ArchiveCommand),
    /// Writes, lists, verifies and prunes encrypted backups
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Makes a new cluster from a backup, and rehearses that
    #[command(subcommand)]
    Restore(restore::RestoreCommand),
    /// Shows what is in a node's data directory, offline and read-only
    Inspect(inspect::InspectArgs),
    /// Converts a stopped cluster from before release 0.1.0 to today's format, offline
    Migrate(migrate::MigrateArgs),
}

/// Runs a subcommand.
///
/// # Errors
/// Why it has failed, with its exit code.
pub async fn run(verb: Verb) -> Result<(), Failure> {
    run_boxed(verb).await
}

/// Keeps the verbs out of the caller's crate (docs/contributors/architecture.md, "Build time").
#[inline(never)]
fn run_boxed(verb: Verb) -> LocalBoxFuture<'static, Result<(), Failure>> {
    Box::pin(dispatch(verb))
}

async fn dispatch(verb: Verb) -> Result<(), Failure> {
    match verb {
        Verb::Topology(command) => topology::topology(command).await,
        Verb::Health(args) => Box::pin(health::health(args)).await,
        Verb::Status(args) => status::status(args).await,
        Verb::Console(args) => Box::pin(console::console(args)).await,
        Verb::Journal(command) => journal::journal(command).await,
        Verb::Pay(args) => Box::pin(pay::pay(args)).await,
        Verb::Append(args) => append::append(args).await,
        Verb::Import(args) => import::import(args).await,
        Verb::Deliver(args) => Box::pin(deliver::deliver(args)).await,
        Verb::Read(args) => {
            noting_recovery(args.endpoint.connect()?, |client| read::read(client, args)).await
        }
        Verb::Tail(args) => read::tail(args).await,
        Verb::Export(args) => {
            noting_recovery(args.endpoint.connect()?, |client| export::export(client, args)).await
        }
        Verb::Balance(args) => {
            noting_recovery(args.endpoint.connect()?, |client| balance::balance(client, args)).await
        }
        Verb::Account(command) => account::account(command).await,
        Verb::Hold(command) => hold::hold(command).await,
        Verb::Reverse(args) => reverse::reverse(args).await,
        Verb::Calendar(command) => Box::pin(calendar::calendar(command)).await,
        Verb::Session(command) => day::session(command).await,
        Verb::Day(command) => day::day(command).await,
        Verb::Positions(args) => {
            noting_recovery(args.endpoint.connect()?, |client| positions::positions(client, args)).await
        }
        Verb::Settle(command) => settle::settle(command).await,
        Verb::Statement(args) => {
            noting_recovery(args.endpoint.connect()?, |client| statement::statement(client, args)).await
        }
        Verb::Reconcile(args) => {
            noting_recovery(args.endpoint.connect()?, |client| reconcile::reconcile(client, args)).await
        }
        Verb::Find(args) => {
            noting_recovery(args.endpoint.connect()?, |client| find::find(client, args)).await
        }
        Verb::Entry(args) => {
            noting_recovery(args.endpoint.connect()?, |client| entry::entry(client, args)).await
        }
        Verb::Prove(args) => Box::pin(prove::prove(args)).await,
        Verb::Pack(command) => Box::pin(pack::pack(command)).await,
        Verb::Switchover(args) => switchover::switchover(args).await,
        Verb::Evacuate(args) => switchover::evacuate(args).await,
        Verb::Drill(command) => drill::drill(command).await,
        Verb::Transfer(args) => transfer::transfer(args).await,
        Verb::Member(command) => member::member(command).await,
        Verb::Init(args) => init::init(args).await,
        Verb::Level(command) => level::level(command).await,
        Verb::Access(command) => access::access(command).await,
        Verb::Approval(command) => approval::approval(&command),
        Verb::Audit(command) => audit::audit(command).await,
        Verb::Certs(command) => certs::certs(command).await,
        Verb::Keys(command) => keys::keys(command).await,
        Verb::Policy(command) => policy::policy(command).await,
        Verb::Takeover(args) => takeover::takeover(args).await,
        Verb::Rejoin(args) => rejoin::rejoin(args).await,
        Verb::Failback(args) => failback::failback(args).await,
        Verb::Certificate(command) => certificate::certificate(command).await,
        Verb::Recovery(command) => Box::pin(guide::recovery(command)).await,
        Verb::Salvage(args) => Box::pin(salvage::salvage(args)).await,
        Verb::Epoch(command) => epoch::epoch(&command),
        Verb::Verify(args) => verify::verify(args).await,
        Verb::Archive(command) => Box::pin(archive::archive(command)).await,
        Verb::Backup(command) => backup::backup(command).await,
        Verb::Restore(command) => Box::pin(restore::restore(command)).await,
        Verb::Inspect(args) => inspect::inspect(&args),
        Verb::Migrate(args) => migrate::migrate(&args),
    }
}
