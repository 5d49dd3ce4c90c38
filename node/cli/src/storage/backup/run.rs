//! `tercet backup run`: writes a point in every interval, or one.
//!
//! Invariants: `--once` ends with 0 only after a complete point that holds everything acknowledged before it began; nodes are told only of
//! such points; the process may end at any moment.

use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::HumanBytes;
use serde_json::json;
use tercet_backup::cluster::{Nodes, Taken, Taker};
use tercet_backup::{
    BackupError, ClusterId, Damage, Round, Settings, Store, StoreRequest, View, Writer, Written,
};
use tercet_clearing::Notice;
use tercet_datadir::codec::CUTS;
use tercet_storage::cipher::WrappingKeys;
use tokio::signal::unix::{SignalKind, signal};

use super::begin;
use super::checkpoints::{When, no_checkpoint, run_beside, take_due};
use super::nodes::connect;
use super::words::{damage_json, lost_records, named, point_json, point_text};
use crate::common::accepted_loss::{AcceptedLoss, records_in};
use crate::common::connect::EndpointArgs;
use crate::common::exit::{Exit, Failure};
use crate::common::key_args::{KeyArgs, VaultArgs};
use crate::common::output::{counted, even_unread, notify, print, printable, report_failure};
use crate::common::store_args::blocking;

const INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a first failure. It doubles up to the interval.
const PAUSE: Duration = Duration::from_millis(250);
/// While rounds fail, a warning says so this often.
const WARN_EVERY: Duration = Duration::from_secs(30);
const UNCONFIRMED: &str = "no leader answers together with a majority of the voters, so the newest point may lack acknowledged entries";

/// Arguments of `tercet backup run`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tercet backup run --to /mnt/backup --key-file backup.key
  tercet backup run --to s3://bank/ledger --key-file backup.key --key-file safe.key --endpoint c1:7201
  tercet backup run --to s3://bank/ledger --key-file backup.key --once
  tercet backup run --to s3://bank/ledger --key-file backup.key --repair

It copies the records that are new, and then writes a point, which can be restored. It reads from followers where it can, follows takeovers,
and goes on where an earlier run has ended. With an access table it needs the role backup. The first run at a URL warns that a new backup
begins. It makes the backup's own key, and stores it wrapped under each given key. Any one of them opens the backup, and without one nothing
does. Later only `tercet keys rewrap` adds a key. If the cluster knows the store and the backup is not there, as when its disk is not
mounted, the command refuses. If the backup vanishes while it runs, it waits.

It also takes checkpoints of the ledger's state from a node, so that a restore need not replay the whole log. Points do not wait
for them.

When it starts, and once an hour, it writes objects again that are missing or have a wrong size. Of old units it reads only a sample of those
that nodes have offloaded, so a changed byte may stay unnoticed: run `tercet backup verify` every week, and --repair if that finds damage.

S3 takes AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and where needed AWS_SESSION_TOKEN, AWS_REGION, AWS_ENDPOINT, AWS_ALLOW_HTTP=true,
AWS_CA_BUNDLE and AWS_VIRTUAL_HOSTED_STYLE_REQUEST=true. With --instance-credentials, AWS_EC2_METADATA_SERVICE_ENDPOINT or
AWS_METADATA_ENDPOINT names another address of the metadata service.

While the store or the cluster fails, it warns and tries again. SIGTERM ends it at once, and does no harm. With --once, exit code 0 means that
everything that was acknowledged before the command began has been copied; it gives up with 1 after --timeout seconds of failures. Other exit
codes: 3 the cluster refuses or has another history, the backup is not there, or a key of the original's backup is left out;
5 objects stay missing or damaged; 6 records are lost on every node; 78 wrong key.")]
pub(crate) struct RunArgs {
    /// Where the backup goes: s3://BUCKET/PREFIX, file:///DIR or a path
    #[arg(long, env = "TERCET_BACKUP_URL", value_name = "URL")]
    to: String,
    /// Takes the credentials for S3 from the machine's or container's metadata service
    #[arg(long)]
    instance_credentials: bool,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    vault: VaultArgs,
    /// Never begins a new backup, not even in a store that the cluster does not know
    #[arg(long)]
    existing: bool,
    /// Begins a new backup with the given keys if the store has none, although the cluster knows the store or was restored, or an earlier key is left out
    #[arg(long, conflicts_with = "existing")]
    begin: bool,
    /// Ends after one complete point
    #[arg(long)]
    once: bool,
    /// Seconds between points, 10 by default. With --once it tells the nodes when the next run is due; they assume a day
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    interval: Option<u32>,
    /// Like --once, but first reads the whole backup, and writes what is missing or damaged again from the cluster
    #[arg(long)]
    repair: bool,
    /// When it takes a checkpoint
    #[arg(long, value_name = "WHEN", value_enum, default_value_t)]
    checkpoint: When,
    #[command(flatten)]
    loss: AcceptedLoss,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Prints one JSON object for each point
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: RunArgs) -> Result<(), Failure> {
    let catch =
        |kind| signal(kind).map_err(|error| Failure::failed(format!("cannot catch signals: {error}")));
    let (mut interrupt, mut terminate) = (catch(SignalKind::interrupt())?, catch(SignalKind::terminate())?);
    let (is_once, vault) = (args.once || args.repair, args.vault);
    tokio::select! {
        ended = blocking(move || Runner::new(args)?.run()) => return ended.map_err(|failure| vault.judge(failure)),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    if is_once {
        report_failure(&Failure::failed(
            "stopped before the point was complete; the next run goes on from here",
        ));
    }
    // The runtime must outlive the round's thread, whose next timer would otherwise panic.
    std::process::exit(is_once.into())
}

struct Runner {
    args: RunArgs,
    nodes: Nodes,
    writer: Writer,
    /// The writer's refills that the nodes know of.
    reported_refills: u64,
    store: Store,
    keys: WrappingKeys,
    url: String,
    /// The cluster of the last round.
    cluster: Option<ClusterId>,
    /// Whether this machine's clock was outvoted in that round.
    is_clock_wrong: bool,
    timeout: Duration,
    /// What the writer had stored when the last point was shown. `None`: none was.
    shown: Option<Written>,
    /// The checkpoints that were stored since then.
    taken: mpsc::Receiver<Taken>,
    checkpoints: Checkpoints,
}

/// Takes the checkpoints of a store.
enum Checkpoints {
    /// Between two rounds.
    Here(Box<Taker>),
    /// On a thread, which is woken after each round.
    Beside(mpsc::SyncSender<()>),
}

impl Runner {
    fn new(args: RunArgs) -> Result<Self, Failure> {
        let timeout = args.endpoint.endpoints_and_options()?.1.deadline;
        let patience = if args.once || args.repair { timeout } else { Settings::default().patience };
        let store =
            Store::open(&args.to, &Settings { instance_credentials: args.instance_credentials, patience })?;
        let keys = args.keys.load();
        if keys.available().is_empty() {
            keys.all()?;
        }
        let (sender, taken) = mpsc::channel();
        let taker = Taker::new(connect(&args.endpoint)?, &store, &keys, sender);
        let checkpoints = if args.once || args.repair {
            Checkpoints::Here(Box::new(taker))
        } else {
            Checkpoints::Beside(run_beside(taker, args.checkpoint)?)
        };
        Ok(Self {
            taken,
            checkpoints,
            nodes: connect(&args.endpoint)?,
            url: store.url().to_owned(),
            writer: Writer::new(store.clone(), keys.clone(), CUTS)
                .with_agreed_time()
                .giving_up_offloaded(args.repair),
            reported_refills: 0,
            store,
            keys,
            cluster: None,
            is_clock_wrong: false,
            args,
            timeout,
            shown: None,
        })
    }

    fn run(mut self) -> Result<(), Failure> {
        let is_once = self.args.once || self.args.repair;
        let given = self.args.interval.map(|seconds| Duration::from_secs(seconds.into()));
        let interval = given.unwrap_or(INTERVAL);
        let (mut moved, mut warned, mut pause) = (Instant::now(), None::<Instant>, PAUSE);
        loop {
            let (began, units) = (Instant::now(), self.writer.written().units);
            let why = match self.round_and_checkpoints(if is_once { given } else { Some(interval) }) {
                Ok((view, round)) if !round.damage.is_empty() || view.is_confirmed => {
                    self.show(&view, &round)?;
                    if !round.damage.is_empty() {
                        let advice = match (self.args.repair, round.is_whole) {
                            (true, _) => "see \"Clear damage\" in docs/operate/backup.md",
                            (false, true) => {
                                "the newest point is not affected; try `tercet backup run --repair`"
                            }
                            (false, false) => "try `tercet backup run --repair`",
                        };
                        let why = format!("the backup is not whole: {}; {advice}", named(&round.damage));
                        if is_once {
                            return Err(Failure::new(Exit::Verification, why));
                        }
                        notify(Notice::BackupDamaged, &why);
                    }
                    let lost = lost_records(&round.holes);
                    if is_once {
                        return lost.map_or(Ok(()), |why| {
                            self.args.loss.ensure_covers(records_in(&round.holes), &why)
                        });
                    }
                    lost.iter().for_each(|why| notify(Notice::BackupDamaged, why));
                    (warned, pause) = (None, PAUSE);
                    std::thread::sleep(interval.saturating_sub(began.elapsed()));
                    continue;
                }
                Ok(_) => UNCONFIRMED.to_owned(),
                Err(BackupError::Store(why) | BackupError::Source(why)) => why,
                Err(error) => return Err(error.into()),
            };
            // Units are kept, so a long first backup may fail any number of times while it gets on.
            if self.writer.written().units > units {
                (moved, pause) = (Instant::now(), PAUSE);
            }
            // One failure alone does not end a round that has taken long.
            if is_once && warned.is_some() && moved.elapsed() >= self.timeout {
                return Err(Failure::failed(format!(
                    "no complete point in {} s: {why}",
                    self.timeout.as_secs()
                )));
            }
            if warned.is_none_or(|warned| warned.elapsed() >= WARN_EVERY) {
                notify(Notice::Retrying, &format!("the backup tries again: {}", printable(&why)));
                warned = Some(Instant::now());
            }
            std::thread::sleep(pause);
            pause = (2 * pause).min(if is_once { 4 * PAUSE } else { interval.min(INTERVAL) });
        }
    }

    /// A checkpoint counts once a point reaches it, so a single run ends with another round.
    fn round_and_checkpoints(&mut self, next_in: Option<Duration>) -> Result<(View, Round), BackupError> {
        let (view, first) = self.round(next_in, false)?;
        let taker = match &mut self.checkpoints {
            Checkpoints::Here(taker) if view.is_confirmed => taker,
            Checkpoints::Beside(wake) if view.is_confirmed => {
                // It may be busy.
                let _ = wake.try_send(());
                return Ok((view, first));
            }
            _ => return Ok((view, first)),
        };
        let unbridged = self.writer.unbridged().to_vec();
        let has_lost_one = first.repaired.iter().any(|object| object.contains("/checkpoints/"));
        let when = if has_lost_one && self.args.checkpoint == When::Auto {
            When::Always
        } else {
            self.args.checkpoint
        };
        match take_due(taker, when, true) {
            Ok(true) => {}
            Ok(false) => return Ok((view, first)),
            Err(error) if self.args.checkpoint == When::Always || !unbridged.is_empty() => return Err(error),
            Err(error) => {
                notify(Notice::BackupPending, &no_checkpoint(&error));
                return Ok((view, first));
            }
        }
        let (view, mut second) = self.round(next_in, true)?;
        if second.holes.is_empty() {
            second.holes.clone_from(&first.holes);
        }
        // Only the first round may have read everything.
        let stays = |damage: &Damage| {
            !unbridged.contains(damage) && second.damage.iter().all(|again| again.object != damage.object)
        };
        let earlier: Vec<_> = first.damage.into_iter().filter(stays).collect();
        second.damage.extend(earlier);
        second.repaired.extend(first.repaired);
        Ok((view, second))
    }

    fn round(&mut self, next_in: Option<Duration>, is_second: bool) -> Result<(View, Round), BackupError> {
        let (view, mut live) = self.nodes.look()?;
        if !std::mem::replace(&mut self.is_clock_wrong, live.correction_us != 0) && self.is_clock_wrong {
            let (seconds, way) = (
                live.correction_us.abs() / 1_000_000,
                if live.correction_us < 0 { "ahead of" } else { "behind" },
            );
            notify(
                Notice::BackupClock,
                &format!("this machine's clock is {seconds} s {way} the nodes'; points are dated by theirs"),
            );
        }
        if self.cluster != Some(view.cluster) {
            let is_insisting = self.args.begin && self.cluster.is_none();
            let needs_existing =
                self.args.existing || !is_insisting && begin::is_known(&self.store, &view, &live)?;
            if !needs_existing && !is_insisting {
                begin::ensure_not_unmounted(&self.store, &view, &mut live)?;
                begin::ensure_no_key_is_forgotten((&self.store, &self.keys), &view, &mut live)?;
            }
            self.writer.need_existing(needs_existing);
            self.writer
                .prepare(view.cluster)?
                .iter()
                .for_each(|warning| notify(Notice::BackupStore, &printable(warning)));
            self.writer.need_existing(true);
            self.cluster = Some(view.cluster);
        }
        // Where the nodes have lost records, only a whole reading tells whether the store still has them.
        let reads_all = self.args.repair || (self.args.once && live.has_holes(None));
        let write = if reads_all && view.is_confirmed && !is_second { Writer::repair } else { Writer::round };
        let round = write(&mut self.writer, &view, &mut live)?;
        round.warnings.iter().for_each(|warning| notify(Notice::BackupStore, warning));
        if self.reported_refills < self.writer.refills() {
            let answers = live.ask_of_store(&view, &self.url, 0, StoreRequest::Emptied);
            if answers.iter().any(|(_, answer)| answer.is_some()) {
                self.reported_refills = self.writer.refills();
            }
        }
        if view.is_confirmed && round.is_whole && live.report(&self.url, &view, &round, next_in) == 0 {
            notify(
                Notice::BackupPending,
                "no node has taken the report of this point, so status shows an older one",
            );
        }
        if !self.args.repair {
            round.repaired.iter().for_each(|object| {
                notify(
                    Notice::DamageBypassed,
                    &format!("{object} was missing or damaged, and is written again"),
                )
            });
        }
        Ok((view, round))
    }

    /// Text shows only the points that hold something new.
    fn show(&mut self, view: &View, round: &Round) -> Result<(), Failure> {
        let (all, before) = (self.writer.written(), self.shown.replace(self.writer.written()));
        let Written { units, tails, bytes } = before.unwrap_or_default();
        let (units, tails, bytes) = (all.units - units, all.tails - tails, all.bytes - bytes);
        let taken: Vec<Taken> = self.taken.try_iter().collect();
        let text = if self.args.json {
            let checkpoint = |Taken { name, bytes }: &Taken| json!({ "name": name.to_string(), "group": name.group, "last_index": name.index, "bytes": bytes });
            json!({
                "cluster_id": view.cluster.to_string(),
                "cluster_name": view.cluster_name,
                "url": self.url,
                "point": point_json(&round.point),
                "written": { "units": units, "tails": tails, "bytes": bytes },
                "checkpoints": taken.iter().map(checkpoint).collect::<Vec<_>>(),
                "repaired": round.repaired,
                "damage": damage_json(&round.damage),
            })
            .to_string()
        } else if before != Some(all) || !taken.is_empty() {
            let repaired = round
                .repaired
                .iter()
                .filter(|_| self.args.repair)
                .map(|object| format!("{object} is repaired\n"));
            let left = round.damage.iter().map(|damage| format!("{}\n", printable(&damage.to_string())));
            let (units, tails) = (counted(units, "unit", "units"), counted(tails, "tail", "tails"));
            let taken =
                taken.iter().map(|Taken { name, bytes }| format!("{name}: wrote {}\n", HumanBytes(*bytes)));
            let lines: String = repaired.chain(left).chain(taken).collect();
            format!("{lines}{}; wrote {units} and {tails}, {}", point_text(&round.point), HumanBytes(bytes))
        } else {
            return Ok(());
        };
        even_unread(print(&text))
    }
}
