//! Shows the abandoned histories, and finds the next step of their salvage.
//!
//! Invariant: a write-off is offered only when every source at hand has been salvaged and no entry is undecided, and then only as the
//! alternative to finding more sources.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use tercet_proto::client::Client;
use tercet_proto::v1;
use tercet_proto::v1::abandoned_history::State;
use tercet_proto::views::steering;
use tercet_recovery::abandoned::{Abandoned, AtHand, BACKUP, source_name};
use tercet_recovery::guide::histories::{Next, is_challenged, next};
use tercet_recovery::salvage::shown_entries;
use tercet_storage::cipher::WrappingKeys;

use super::service::data_dir;
use super::step::{Shell, Stage, Step, word};
use crate::common::exit::Failure;
use crate::common::key_args::KeyArgs;
use crate::common::offload_args::OffloadArgs;
use crate::common::output::{counted, utc};
use crate::common::views::NodeView;
use crate::recovery::abandoned::{UNCERTIFIED, ask_to_confirm, author, findings, statements};
use crate::recovery::ends;
use crate::recovery::folders::{Unread, data_dirs_in};
use crate::recovery::salvage::{Given, on_nodes};

const BOOK: &str = "As a clearing-operator, book the lost entries that need no decision.";

/// So many sources that cannot be read are named.
const UNREAD_NAMED: usize = 5;

/// What the operator has for a salvage.
pub(super) struct Sources<'a> {
    pub(super) folders: &'a [PathBuf],
    pub(super) from: &'a [String],
    pub(super) offload: &'a [String],
    pub(super) keys: &'a KeyArgs,
    /// Whether every open history is read from the nodes that have its directories.
    pub(super) from_nodes: bool,
}

fn flags<T: AsRef<str>>(name: &str, values: impl IntoIterator<Item = T>) -> String {
    values.into_iter().map(|value| format!(" {name} {}", word(value.as_ref()))).collect()
}

impl Sources<'_> {
    /// The flags for the backup, and those for the keys.
    pub(super) fn backup_flags(&self) -> (String, String) {
        let files = flags("--key-file", self.keys.key_file.iter().map(|file| file.to_string_lossy()));
        (flags("--from", self.from), files + &flags("--key-command", &self.keys.key_command))
    }

    fn has_encrypted_directory(&self) -> bool {
        let mut dirs =
            self.folders.iter().flat_map(|folder| data_dirs_in(folder)).chain(self.folders.iter().cloned());
        dirs.any(|dir| dir.join("KEY").exists())
    }

    /// Reads where the sources end. Also returns the folders that have any, and why the backup cannot be read.
    async fn look(
        &self,
        all: &[Abandoned],
        keys: &WrappingKeys,
    ) -> (Vec<PathBuf>, Vec<AtHand>, Option<Failure>) {
        let mut folders = Vec::new();
        let mut at_hand = Vec::new();
        for folder in self.folders {
            let found = ends::directories_in(folder, keys, all, &|_| true);
            folders.extend((!found.is_empty()).then(|| folder.clone()));
            at_hand.extend(found.into_iter().map(|(_, found)| found));
        }
        // An open history has the backup read in any case, until its report names it.
        let is_compared = |owner: usize| {
            all[owner].is_tracked && (!all[owner].is_open() || all[owner].has_read_by_name(BACKUP))
        };
        if !self.from.is_empty() && (0..all.len()).any(is_compared) {
            match ends::backed_up(self.from, keys, all, &is_compared).await {
                Ok(epochs) => at_hand.extend(epochs.into_iter().map(|epoch| epoch.found)),
                Err(failure) => return (folders, at_hand, Some(failure)),
            }
        }
        (folders, at_hand, None)
    }

    /// The directories to read from running nodes, beside those `at_hand`. Once a salvage has used them, every later one needs them.
    fn on_nodes(&self, all: &[Abandoned], views: &[NodeView], at_hand: &[AtHand]) -> Vec<AtHand> {
        let has_unfenced = steering(views).is_none_or(|leader| !leader.unfenced.is_empty());
        let is_wanted = |found: &AtHand| {
            let (history, name) = (&all[found.owner], source_name(&found.end));
            if history.is_presumed() {
                // Nothing is urgent, and with few logs an entry that nobody was answered for would look acknowledged.
                return !has_unfenced;
            }
            let is_copied =
                at_hand.iter().any(|copy| copy.owner == found.owner && source_name(&copy.end) == name);
            history.is_open() && (self.from_nodes || history.has_read_by_name(&name) && !is_copied)
        };
        on_nodes(views, all).into_iter().map(|directory| directory.found).filter(is_wanted).collect()
    }

    /// The number of entries that closed histories have missed.
    async fn count_overlooked(
        &self,
        client: &Client,
        all: &[Abandoned],
        folders: &[PathBuf],
        keys: &WrappingKeys,
    ) -> Result<u64, Failure> {
        let given = Given { folders, from: self.from, keys, scratch: None };
        given.count_overlooked(client, all, &OffloadArgs::from_urls(self.offload)).await
    }
}

/// None: no history needs anything.
pub(super) async fn salvage(
    client: &Client,
    all: &[Abandoned],
    sources: &Sources<'_>,
    views: &[NodeView],
    shell: &Shell,
) -> Option<Stage> {
    let loaded = sources.keys.load();
    let (folders, mut at_hand, unread) = sources.look(all, &loaded).await;
    let has_copies = !at_hand.is_empty();
    let on_nodes = sources.on_nodes(all, views, &at_hand);
    let from_nodes = if on_nodes.is_empty() { "" } else { " --from-nodes" };
    at_hand.extend(on_nodes);
    let unseen =
        at_hand.iter().filter(|source| is_challenged(all, source)).map(|source| source_name(&source.end));
    let unseen = unseen.collect::<Vec<_>>().join(", ");
    let (from, keys) = sources.backup_flags();
    let lacks_key = keys.is_empty() && !folders.is_empty() && sources.has_encrypted_directory();
    let keys = if lacks_key { " --key-file FILE" } else { &keys };
    let given =
        folders.iter().map(|folder| format!(" {}", word(&folder.to_string_lossy()))).collect::<String>()
            + from_nodes
            + &from;
    let salvage = |more: &str| {
        shell.tercet(&format!("salvage{given}{}{keys} --book{more}", flags("--offload", sources.offload)))
    };
    let unreadable = match ends::unread_in(sources.folders, &loaded, all, client).await {
        Ok(unreadable) => not_readable(&unreadable),
        Err(failure) => Some(not_compared(&failure, salvage(""))),
    };
    let Some(next) = next(all, &at_hand, !sources.from.is_empty()) else {
        let count = match unread {
            Some(failure) => Err(failure.while_doing("the backup")),
            None if !has_copies => Ok(0),
            None => sources.count_overlooked(client, all, &folders, &loaded).await,
        };
        return match count {
            Ok(0) => unreadable,
            Ok(count) => Some(overlooked(count, salvage(""))),
            Err(failure) => Some(not_compared(&failure, salvage(""))),
        };
    };
    let (name, steps) = match next {
        Next::Salvage => ("salvage", vec![Step { is_routine: !lacks_key, ..Step::run(BOOK, salvage("")) }]),
        Next::Decide(history) => {
            let pending = &history.report().first_pending;
            // If nothing waits for --after-target, that flag was given, and the next command needs it again.
            let scope = match pending.iter().any(|one| one.flag == "--after-target") {
                _ if !history.has_target() => String::new(),
                true => format!(" --history {}", history.stored.id),
                false => format!(" --history {} --after-target", history.stored.id),
            };
            ("decide", decisions(pending, &|more| salvage(&format!("{scope}{more}")), shell))
        }
        Next::Confirm(history) => {
            let why = ask_to_confirm(history.report());
            let confirm = Step::run(why, salvage(&format!(" --history {} --final", history.stored.id)));
            let why = "If you cannot, copy the old directories again, and all of them. If nothing more is left, write the rest off.";
            ("decide", vec![confirm.decision().or(write_off(history, why, shell))])
        }
        Next::Gather(history) => {
            let mut step = gather(history, sources, views, shell);
            let why = "If you have replaced a source by a better copy of the same name, salvage again.";
            step.otherwise.extend((!given.is_empty()).then(|| Step::run(why, salvage(""))));
            ("gather", vec![step])
        }
    };
    let risk = "so acknowledged payments may be missing";
    let cause = match all.iter().filter(|history| history.is_open() && !history.is_presumed()).count() as u64
    {
        0 if unseen.is_empty() => {
            "clearing goes on, and the old logs can now prove that nothing is missing".to_owned()
        }
        0 => format!("no salvage has read {unseen} to the end, {risk}"),
        open => format!("{} not salvaged, {risk}", counted(open, "history is", "histories are")),
    };
    let unread =
        unread.map(|failure| format!("; the backup is not compared with what was salvaged: {failure}"));
    let unread: String =
        unread.into_iter().chain(unreadable.map(|stage| format!("; {}", stage.summary))).collect();
    let summary = format!("{cause}{unread}");
    Some(Stage { name, summary, steps })
}

/// The stage for what lies among the sources, and cannot be read by anybody. None: there is no such thing.
fn not_readable(unread: &[Unread]) -> Option<Stage> {
    let first = unread.first()?;
    let count = counted(unread.len() as u64, "source is", "sources are");
    let named = Vec::from_iter(unread.iter().take(UNREAD_NAMED).map(ToString::to_string)).join("; ");
    let summary = format!("{count} not read, and may hold entries that the cluster lacks: {named}");
    let why = "Correct its name, make it readable, or copy it again. Move it out of the folder only if that cannot be done, or if it is not this cluster's.";
    let command = format!("mv {} ANOTHER-FOLDER", word(&first.path.to_string_lossy()));
    Some(Stage {
        name: "unread",
        summary,
        steps: vec![Step { action: "copy", ..Step::run(why, command).decision() }],
    })
}

/// The stage for sources that cannot be read with the operator's keys and role, although every history is closed.
fn not_compared(failure: &Failure, salvage: String) -> Stage {
    let summary = format!(
        "the sources could not be compared with the cluster, and may hold entries that it lacks: {failure}"
    );
    let why = "Give this command the keys and a role that read the sources and every journal. A salvage reads them, too.";
    Stage { name: "unread", summary, steps: vec![Step::run(why, salvage).decision()] }
}

/// The stage for entries that are missing although every history is closed.
fn overlooked(count: u64, salvage: String) -> Stage {
    let summary = format!(
        "the sources hold {} that the cluster lacks",
        counted(count, "entry or change", "entries or changes")
    );
    Stage { name: "salvage", summary, steps: vec![Step::run(BOOK, salvage).routine()] }
}

/// The steps of a write-off. There are none while entries are undecided.
fn write_off(history: &Abandoned, why: &str, shell: &Shell) -> Vec<Step> {
    if history.report().pending > 0 {
        return Vec::new();
    }
    let id = &history.stored.id;
    let command = shell.tercet(&format!("recovery write-off {id} --reason 'no further source is left'"));
    shell.approved(
        |counts| counts.takeover,
        &format!("write-off-{id}"),
        "",
        Step::run(why, command).decision(),
    )
}

/// The step that copies the old directories, with the write-off as its alternative.
fn gather(newest: &Abandoned, sources: &Sources<'_>, views: &[NodeView], shell: &Shell) -> Step {
    let folder =
        sources.folders.first().map_or_else(String::new, |folder| word(&format!("{}/", folder.display())));
    let copy = match newest.takeover() {
        Some(record) => {
            let is_old =
                |view: &&NodeView| record.survivors.iter().all(|survivor| survivor.node != view.info.id);
            let remote = |view: &NodeView| {
                word(&format!("{}:{}.epoch-*", view.info.name, data_dir(views, &view.info.name)))
            };
            views
                .iter()
                .filter(is_old)
                .map(|view| format!("rsync -a {} {folder}", remote(view)))
                .collect::<Vec<_>>()
                .join("; ")
        }
        None => format!("rsync -a OLD-MACHINE:OLD-DATA-DIR {folder}"),
    };
    let why = format!(
        "Copy every data directory that is left of {}, or name its folder with --dir. --from names the backup. \
         `tercet recovery run` reads the directories that running nodes have.",
        newest.describe()
    );
    let write_off = write_off(newest, "If no further source is left anywhere, write the rest off.", shell);
    Step { action: "copy", ..Step::run(why, copy) }.or(write_off)
}

/// The steps for the first undecided entry that a command can book, or else for the very first one.
fn decisions(
    pending: &[v1::salvage_report::Pending],
    salvage: &dyn Fn(&str) -> String,
    shell: &Shell,
) -> Vec<Step> {
    let bookable = pending.iter().find(|one| !one.flag.is_empty() || !one.command.is_empty());
    let Some(first) = bookable.or(pending.first()) else { return Vec::new() };
    let entry = word(&first.entry);
    let leave = vec![
        Step::run(
            "Or leave it as it is, with your reason:",
            salvage(&format!(" --leave={entry} --reason WHY")),
        )
        .decision(),
    ];
    if let Some(arguments) = first.command.strip_prefix("tercet ") {
        let repeat = Step::run(format!("{}.", first.why), shell.tercet(arguments)).decision().or(leave);
        let (stem, reason) =
            (format!("repeat-{}", first.entry.replace("_cluster:", "")), "repeats a lost change");
        let mut steps = match first.entry.strip_prefix("_cluster:").and_then(|name| name.split('-').next()) {
            Some("access") => shell.approved(|counts| counts.access, &stem, reason, repeat),
            Some("policy") => shell.approved(|counts| counts.policy, &stem, reason, repeat),
            _ => vec![repeat],
        };
        steps.push(Step::run("Salvage again.", salvage("")));
        return steps;
    }
    let (why, more) = match first.flag.as_str() {
        "--rebook" => (
            "Book all entries that are marked --rebook, unless their senders have paid them in another way."
                .to_owned(),
            " --rebook".to_owned(),
        ),
        "--after-target" => (
            "Book the entries behind the restore's target, except the wrong ones. --leave also takes an imported file.".to_owned(),
            " --after-target --leave 'JOURNAL:WRONG-KEYS*' --reason WHY".to_owned(),
        ),
        "--accept" => (
            format!("Book {} if its sender confirms that it is still owed.", first.entry),
            format!(" --accept={entry}"),
        ),
        _ => (format!("Resolve {} as described above, and salvage again.", first.entry), String::new()),
    };
    vec![Step::run(why, salvage(&more)).decision().or(leave)]
}

/// What can be said when nothing is left to do.
pub(super) fn conclusion(all: &[Abandoned]) -> String {
    let statements: Vec<_> = all.iter().flat_map(Abandoned::statements).collect();
    let authors = Vec::from_iter(statements.iter().map(author).collect::<BTreeSet<_>>());
    if authors.is_empty() {
        outcome(all).to_owned()
    } else {
        format!("{}, according to {}", outcome(all), authors.join(" and "))
    }
}

fn outcome(all: &[Abandoned]) -> &'static str {
    let has_left =
        |history: &Abandoned| history.stored.salvage.as_ref().is_some_and(|report| !report.left.is_empty());
    if all.is_empty() {
        "the cluster serves, and knows of no abandoned history"
    } else if all.iter().any(|history| !history.is_tracked) {
        "the cluster serves, but it cannot tell whether the takeovers below level 4 were salvaged"
    } else if all.iter().any(|history| history.stored.state() == State::WrittenOff) {
        "the cluster serves, and what could not be salvaged is written off"
    } else if all.iter().any(has_left) {
        "every acknowledged entry is booked, or was left out by a decision"
    } else {
        "every acknowledged entry is booked"
    }
}

fn state_of(history: &Abandoned) -> &'static str {
    match history.stored.state() {
        _ if !history.is_tracked => "not_tracked",
        State::Open if history.is_presumed() => "presumed",
        State::Open => "open",
        State::Salvaged => "salvaged",
        State::WrittenOff => "written_off",
    }
}

pub(super) fn to_json(history: &Abandoned) -> Value {
    let v1::AbandonedHistory { id, by, at_us, reason, salvage, .. } = &history.stored;
    // Programs take `by` for the name in a certificate. A login name is only among the statements.
    let by = if by.ends_with(UNCERTIFIED) { "" } else { by };
    let salvage = salvage.as_ref().map(|report| {
        let undecided = report.first_pending.iter().map(|one| json!({ "entry": one.entry, "why": one.why, "flag": one.flag, "command": one.command }));
        let left = report.left.iter().map(|left| json!({ "entries": left.entries, "reason": left.reason }));
        json!({
            "sources": report.sources, "gaps": report.gaps, "unconfirmed": report.unconfirmed, "present": report.present,
            "incomplete": report.evidence.iter().flat_map(|evidence| &evidence.incomplete).collect::<Vec<_>>(),
            "pending": report.pending, "first_pending": undecided.collect::<Vec<_>>(), "left": left.collect::<Vec<_>>(),
        })
    });
    let statements: Vec<_> =
        history.statements().iter().map(|one| json!({ "what": one.what, "by": one.by })).collect();
    let end = |end: &v1::OldEnd| {
        let indexes: Vec<u64> = end.groups.iter().map(|last| last.index).collect();
        let [basis, state] = [end.basis().as_str_name(), end.state().as_str_name()].map(str::to_lowercase);
        json!({ "node": end.node, "epoch": end.epoch, "last_indexes": indexes, "basis": basis, "state": state })
    };
    json!({
        "id": id, "description": history.describe(), "cause": if history.takeover().is_some() { "takeover" } else { "restore" },
        "state": state_of(history), "by": by, "at": (*at_us > 0).then(|| utc(*at_us)), "reason": reason, "salvage": salvage,
        "proven": history.is_proven(), "statements": statements, "ends": history.stored.ends.iter().map(end).collect::<Vec<_>>(),
    })
}

/// An empty line, the history with its state, and the details.
pub(super) fn to_lines(history: &Abandoned) -> Vec<String> {
    let v1::AbandonedHistory { by, at_us, reason, salvage, .. } = &history.stored;
    let when = format!("at {}{}{by}", utc(*at_us), if by.is_empty() { "" } else { " by " });
    let state = match history.stored.state() {
        _ if !history.is_tracked => {
            format!("not tracked; `tercet salvage DIR --history {}` shows what is missing", history.stored.id)
        }
        State::Open if history.is_presumed() => {
            "presumed complete until its logs are read; clearing goes on".to_owned()
        }
        State::Open => "NOT SALVAGED".to_owned(),
        State::Salvaged => format!("salvaged {when}"),
        State::WrittenOff => format!("WRITTEN OFF {when}: {reason}"),
    };
    let mut lines = vec![String::new(), format!("{}: {state}", history.describe())];
    if let Some(report) = salvage {
        if !report.sources.is_empty() {
            let present = counted(report.present, "lost entry is", "lost entries are");
            lines.push(format!(
                "  read {}: {present} back, {} to decide",
                report.sources.join(", "),
                report.pending
            ));
        }
        lines.extend(
            report.left.iter().map(|left| format!("  left out: {}: {}", shown_entries(left), left.reason)),
        );
        lines.extend(findings(report).map(|finding| format!("  {finding}")));
    }
    // An undecided entry keeps every end open, which says nothing about the sources.
    let lacks_sources = history.is_open() && !history.is_presumed() && history.report().pending == 0;
    let open =
        history.stored.ends.iter().filter(|end| lacks_sources && end.state() == v1::old_end::State::Open);
    let open = Vec::from_iter(open.map(source_name).collect::<BTreeSet<_>>());
    lines.extend(
        (!open.is_empty()).then(|| format!("  not salvaged up to their known ends: {}", open.join(", "))),
    );
    lines.extend(statements(history).map(|statement| format!("  {statement}")));
    lines
}
