//! What the verbs of `tercet settle` print, for people and as JSON.
//!
//! Invariant: a dry run never says that something was done.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tercet_clearing::settle::{Done, Nets, Reached};
use tercet_proto::text::quote;
use tercet_proto::v1;

use super::args::SessionArgs;
use crate::common::books::digits_of;
use crate::common::exit::Failure;
use crate::common::output::{Column, counted, print, printable, table};
use crate::money::format_amount;

/// What a verb has done in one currency.
pub(super) struct Report<'a> {
    pub(super) which: &'a SessionArgs,
    pub(super) currency: &'a str,
    /// Completes "session 1 is".
    pub(super) state: String,
    /// 0: nothing is booked.
    pub(super) seq: u64,
    pub(super) replayed: bool,
    pub(super) doubts: &'a [String],
    pub(super) instructions: &'a [PathBuf],
    pub(super) notices: &'a [PathBuf],
    /// The verb's own lines and fields.
    pub(super) lines: Vec<String>,
    pub(super) fields: Value,
}

fn shown(path: &Path) -> String {
    printable(&path.to_string_lossy())
}

impl<'a> Report<'a> {
    pub(super) fn of(
        which: &'a SessionArgs,
        done: &'a Done,
        state: String,
        lines: Vec<String>,
        fields: Value,
    ) -> Self {
        let Done { currency, seq, replayed, doubts, instructions, notices, .. } = done;
        Self {
            which,
            currency,
            state,
            seq: *seq,
            replayed: *replayed,
            doubts,
            instructions,
            notices,
            lines,
            fields,
        }
    }

    /// Signs the files first, if that is asked for.
    pub(super) fn print(self) -> Result<(), Failure> {
        if let Some(signer) = self.which.sign.load()?.filter(|_| !self.which.dry_run) {
            signer.sign_each(&self.which.journal, self.instructions.iter().chain(self.notices))?;
        }
        print(&if self.which.json { self.in_json() } else { self.in_words() })
    }

    fn in_json(self) -> String {
        let files = self.instructions.iter().chain(self.notices).map(|path| path.to_string_lossy());
        let mut told = json!({
            "journal": self.which.journal,
            "session": self.which.session,
            "currency": self.currency,
            "seq": (self.seq > 0).then_some(self.seq),
            "replayed": self.replayed,
            "dry_run": self.which.dry_run,
            "implausible": self.doubts,
            "files": files.collect::<Vec<_>>(),
        });
        if let (Some(told), Value::Object(fields)) = (told.as_object_mut(), self.fields) {
            told.extend(fields);
        }
        told.to_string()
    }

    fn in_words(self) -> String {
        let Self { which: SessionArgs { journal, session, dry_run, .. }, currency, state, seq, .. } = &self;
        let before = if self.replayed { " (it was done before)" } else { "" };
        let mut lines = vec![match seq {
            0 => format!("{journal}: session {session} would be {state} in {currency}"),
            _ => format!("{journal}: session {session} is {state} in {currency} by seq {seq}{before}"),
        }];
        lines.extend(self.lines);
        let wrote = if *dry_run { "would write" } else { "wrote" };
        lines.extend(self.instructions.iter().map(|path| format!("{wrote} {}", shown(path))));
        if let Some(folder) = self.notices.first().and_then(|path| path.parent()) {
            lines.push(format!(
                "{wrote} {} to {}",
                counted(self.notices.len() as u64, "notice", "notices"),
                shown(folder)
            ));
        }
        if *dry_run {
            let doubts = match self.doubts.len() {
                0 => "nothing is implausible".to_owned(),
                count => format!("see {}", counted(count as u64, "warning", "warnings")),
            };
            lines.push(format!("dry run: nothing was changed; {doubts}"));
        }
        lines.join("\n")
    }
}

pub(super) fn nets_in_json(nets: &Nets) -> Value {
    nets.iter()
        .map(|(participant, net)| json!({ "participant": participant, "position": net.to_string() }))
        .collect()
}

pub(super) fn nets_in_words(
    journal: &v1::Journal,
    currency: &str,
    title: &'static str,
    nets: &Nets,
) -> String {
    let row = |(participant, net): (&String, &i128)| {
        vec![participant.clone(), currency.to_owned(), format_amount(*net, digits_of(journal, currency))]
    };
    let columns = [Column::Text("participant"), Column::Text("currency"), Column::Number(title)];
    table(&columns, &nets.iter().map(row).collect::<Vec<_>>())
}

/// `reference`: that of FINAL. None: the stage is PREPARED.
pub(super) fn print_stage(
    which: &SessionArgs,
    journal: &v1::Journal,
    reference: Option<&str>,
    reached: &Reached,
) -> Result<(), Failure> {
    let Reached { currency, seq, replayed, positions, files, value_date, difference, doubts, .. } = reached;
    let sum = |sign: i128| positions.values().map(|net| (sign * net).max(0)).sum::<i128>();
    let (pay_in, pay_out, mut lines) = (sum(-1), sum(1), Vec::new());
    if positions.is_empty() && difference.is_none() {
        lines.push("nothing to settle: every position is zero".to_owned());
    } else if reference.is_none() || which.dry_run {
        lines.push(nets_in_words(journal, currency, "position", positions));
        let [paid_in, paid_out] =
            [pay_in, pay_out].map(|sum| format_amount(sum, digits_of(journal, currency)));
        lines.push(format!("pay-ins {paid_in} {currency}, pay-outs {paid_out} {currency}"));
        lines.push(format!("value date {value_date}"));
    }
    lines.extend(difference.as_ref().map(|left| match left.is_empty() {
        true => "the instructions that were sent settle these positions: send nothing".to_owned(),
        false => format!(
            "beside what was sent, this is left:\n{}",
            nets_in_words(journal, currency, "difference", left)
        ),
    }));
    let fields = json!({
        "stage": if reference.is_some() { "FINAL" } else { "PREPARED" },
        "reference": reference,
        "positions": nets_in_json(positions),
        "value_date": value_date,
        "pay_in": pay_in.to_string(),
        "pay_out": pay_out.to_string(),
        "difference": difference.as_ref().map(nets_in_json),
    });
    let state = reference
        .map_or_else(|| "prepared".to_owned(), |reference| format!("settled as {}", quote(reference)));
    let (instructions, notices) = files.split_at(if reference.is_some() { 0 } else { files.len() });
    Report {
        which,
        currency,
        state,
        seq: *seq,
        replayed: *replayed,
        doubts,
        instructions,
        notices,
        lines,
        fields,
    }
    .print()
}
