//! Prints what a salvage finds and does: entries to standard output, and everything else to standard error.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;
use tercet_clearing::Notice;
use tercet_datadir::salvage::commands::Setting;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_recovery::abandoned::Abandoned;
use tercet_recovery::error::Error;
use tercet_recovery::salvage::{Event, Output, Replayed, Tally, access_file};

use super::differences::Differences;
use super::disks::tell_damaged_units;
use super::receipts::Receipts;
use super::summary::{self, Digits, Kind, Sum};
use crate::common::exit::{Exit, Failure, describe_refusal};
use crate::common::output::{Lines, counted, even_unread, notice, notify, printable};
use crate::recovery::abandoned::{describe_incomplete, findings, statements};

pub(super) struct Printer {
    as_json: bool,
    lines: Lines,
    sums: BTreeMap<Kind, Sum>,
    digits: Digits,
    differences: Differences,
    receipts: Option<Receipts>,
    /// Whether a stage of a settlement or a seal is lost.
    has_steps: bool,
    /// Why a list may lack entries.
    gaps: Vec<String>,
}

impl Printer {
    pub(super) fn new(as_json: bool, receipts: Option<Receipts>) -> Self {
        Self {
            as_json,
            lines: Lines::new(),
            sums: BTreeMap::new(),
            digits: Digits::new(),
            differences: Differences::default(),
            receipts,
            has_steps: false,
            gaps: Vec::new(),
        }
    }

    fn on_replayed(&mut self, epoch: &Replayed<'_>) {
        epoch.logs().iter().for_each(tell_damaged_units);
        epoch.groups.iter().for_each(summary::tell_notes);
        self.gaps.extend(epoch.backup_damage());
        for (journal, _) in epoch.groups.iter().flat_map(|group| group.journals()) {
            for currency in journal.currencies() {
                let name = (journal.name().to_string(), currency.code_text().to_owned());
                self.digits.entry(name).or_insert(currency.digits.into());
            }
        }
    }

    /// Writes the sums of a list.
    ///
    /// # Errors
    /// Exit code 6 if there is a conflict, or a source is damaged or incomplete.
    pub(super) fn conclude_list(mut self) -> Result<(), Failure> {
        self.lines.flush()?;
        self.receipts.map_or(Ok(()), Receipts::finish)?;
        summary::conclude(&self.digits, &self.sums, self.has_steps, self.as_json);
        let conflicts = self.differences.conclude(self.as_json);
        if self.gaps.is_empty() {
            return conflicts;
        }
        Err(Failure::new(Exit::InPart, format!("the list may lack entries: {}", self.gaps.join("; "))))
    }
}

impl Output for Printer {
    fn describe(&self, refusal: &Refusal) -> String {
        describe_refusal(refusal)
    }

    fn tell(&mut self, event: Event<'_>) -> Result<(), Error> {
        match event {
            Event::Replayed(epoch) => self.on_replayed(epoch),
            Event::Listed { entry, salvaged, text } => {
                if let Some(receipts) = &mut self.receipts {
                    receipts.add(&entry.key, salvaged).map_err(Error::other)?;
                }
                self.differences.add(salvaged);
                self.sums
                    .entry((salvaged.journal.clone(), salvaged.evidence, salvaged.now))
                    .or_default()
                    .add(entry);
                self.lines.line(text).map_err(Error::other)?;
            }
            Event::LostStep { journal, key } => {
                self.has_steps = true;
                summary::tell_step(journal, key, self.as_json);
            }
            Event::Incomplete(sources) => self.gaps.push(printable(&describe_incomplete(sources))),
            Event::LostChange(change) => {
                if let Setting::Access(toml) = change.setting {
                    save_access(toml);
                }
            }
            Event::Decided if self.as_json => {}
            Event::Decided => notice("--leave is recorded, and holds for every later salvage"),
            Event::Booked(tally) => {
                tally
                    .created
                    .iter()
                    .for_each(|name| notice(&format!("journal {name} was lost, and is created again")));
                if tally.tombstones > 0 {
                    let keys = counted(tally.tombstones, "key is", "keys are");
                    let why =
                        "of entries that were refused, had timed out or are left out: no retry books them";
                    notify(Notice::RefusedInLostHistory, &format!("{keys} used up, {why}"));
                }
                let written = tally.lines.iter().try_for_each(|line| self.lines.line(line));
                even_unread(written.and_then(|()| self.lines.flush())).map_err(Error::other)?;
            }
            Event::FewerSources(earlier) => notice(&printable(&format!(
                "the last salvage has read {}. Give all of them again to decide its entries",
                earlier.join(", ")
            ))),
            Event::Reported { history, report, tally, is_done } => {
                tell_verdict(history, report, tally, is_done, self.as_json)
            }
        }
        Ok(())
    }
}

/// Saves a lost access table in the working directory, or else prints it. A file that exists may have been edited, and stays.
fn save_access(toml: &str) {
    let file = access_file(toml);
    if !Path::new(&file).exists()
        && let Err(error) = tercet_base::durable::write(Path::new(&file), toml.as_bytes())
    {
        notify(
            Notice::NotSaved,
            &format!("{file} cannot be written: {error}. The lost access table follows"),
        );
        toml.lines().for_each(|line| notice(&printable(line)));
    }
}

fn tell_verdict(
    history: &Abandoned,
    report: &v1::SalvageReport,
    tally: &Tally,
    is_done: bool,
    as_json: bool,
) {
    let (Tally { booked, present, .. }, left, pending) = (tally, tally.left.len(), report.pending);
    if as_json {
        let summary = json!({
            "history": history.stored.id, "finished": is_done, "booked": booked, "present": present, "left": left, "pending": pending,
            "gaps": report.gaps, "proven": is_done && history.is_proven(),
        });
        return notice(&summary.to_string());
    }
    let (verdict, before) =
        (if is_done { "finished" } else { "NOT FINISHED" }, present.saturating_sub(*booked));
    notice(&format!(
        "{}: {verdict}\n  {booked} booked now, {before} there already, {left} left out, {pending} to decide",
        history.describe()
    ));
    findings(report)
        .chain(statements(history))
        .for_each(|finding| notice(&format!("  {}", printable(&finding))));
}
