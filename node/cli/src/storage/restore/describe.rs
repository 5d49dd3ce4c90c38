//! A plan in plain words.
//!
//! Invariant: text from the backup is shown with its hidden characters escaped.

use tercet_recovery::restore::plan::{
    Entry, JournalCut, Named, PARTIAL, Plan, Seqs, Session, Stage, UNREADABLE,
};

use crate::common::output::{Column, counted, printable, table};
use crate::money::format_count;

/// The newest so many sessions of a journal are shown. The file has all.
const SESSIONS_SHOWN: usize = 12;

/// What the plan keeps and loses.
pub(super) fn describe(plan: &Plan) -> String {
    let (backup, (kept, lost)) = (&plan.backup, plan.kept_and_lost());
    let reach = match (&plan.through, &plan.until) {
        (Some(named), Some(until)) => format!("through {}:{}, recorded at {until}", named.journal, named.seq),
        (None, Some(until)) => format!("until {until}"),
        _ => "to the end of the backup".into(),
    };
    let mut head = vec![
        format!("Restores cluster {} ({}) {reach}.", backup.cluster_name, backup.cluster_id),
        format!("The backup is {}: epoch {}, with its point of {}.", backup.url, backup.epoch, backup.time),
        format!("The new cluster is {} ({}).", plan.cluster_name, plan.cluster_id),
    ];
    head.extend(plan.through.iter().flat_map(proposal));
    let mut parts = vec![lines(&head)];

    let kept_row = |journal: &JournalCut| {
        let hash = journal.chain_hash.clone()?;
        let mut row = vec![journal.name.clone(), journal.last_seq?.to_string()];
        row.extend(entry_cells(journal.last_entry.as_ref()));
        row.extend([journal.last_sealed.clone().unwrap_or_else(|| "-".into()), hash]);
        Some(row)
    };
    let [name, key, kind, time] = ["journal", "key", "kind", "recorded at"].map(Column::Text);
    let columns = [
        name,
        Column::Number("last seq"),
        key,
        kind,
        time,
        Column::Text("sealed"),
        Column::Text("chain hash"),
    ];
    let rows: Vec<_> = plan.journals.iter().filter_map(kept_row).collect();
    parts.push(format!(
        "Kept: {} of clients. Each journal's last entry:\n{}",
        entries(kept),
        table(&columns, &rows)
    ));

    let lost_row = |journal: &JournalCut| {
        let first = journal.last_seq.map_or("the whole journal".into(), |seq| (seq + 1).to_string());
        let mut row = vec![journal.name.clone(), format_count(journal.lost_entries), first];
        row.extend(entry_cells(journal.first_lost_entry.as_ref()));
        row
    };
    let rows: Vec<_> = plan
        .journals
        .iter()
        .filter(|one| one.lost_entries > 0 || one.last_seq.is_none())
        .map(lost_row)
        .collect();
    parts.push(
        if rows.is_empty()
            && plan.notes.iter().any(|note| note.starts_with(PARTIAL) && !note.starts_with(UNREADABLE))
        {
            "Lost: all that follows the damage, which is named below.".into()
        } else if rows.is_empty() && plan.checkpoints.iter().any(|start| !start.lost_records.is_empty()) {
            "Lost: the old records that are named below, but nothing of their effects.".into()
        } else if rows.is_empty() {
            "Lost: nothing that this point holds.".into()
        } else {
            let columns = [name, Column::Number("entries"), Column::Number("from seq"), key, kind, time];
            format!(
                "Lost: {} of clients that the backup holds beyond the cut. Each journal's first:\n{}",
                entries(lost),
                table(&columns, &rows)
            )
        },
    );
    parts.push(format!(
        "Whatever was booked after {} is lost, too. Lost keys are forgotten, so a payment that is sent again is booked again.",
        backup.time
    ));

    let unsettled = sessions(plan, |journal| &journal.unsettled_sessions);
    parts.push(unsettled.map_or("No session with positions is unsettled at the cut.".into(), |table| {
        format!("Unsettled sessions at the cut. They may have been paid since: ask the central bank before you send instructions.\n{table}")
    }));
    parts.extend(sessions(plan, |journal| &journal.lost_settlements).map(|table| {
        format!("Settlements that are lost. Their instructions are out, or their money has moved: send none again.\n{table}")
    }));
    let seal = |journal: &JournalCut| {
        let date = journal.lost_seal.as_ref()?;
        Some(format!(
            "{} loses its seals up to that of {date}. Tell whoever has got those day hashes.",
            journal.name
        ))
    };
    let notes: Vec<String> =
        plan.journals.iter().filter_map(seal).chain(plan.notes.iter().cloned()).collect();
    parts.extend((!notes.is_empty()).then(|| lines(&notes)));
    parts.join("\n\n")
}

fn lines(lines: &[String]) -> String {
    lines.iter().map(|line| printable(line)).collect::<Vec<_>>().join("\n")
}

fn entries(count: u64) -> String {
    counted(count, "entry", "entries")
}

fn entry_cells(entry: Option<&Entry>) -> [String; 3] {
    entry.map_or(["-"; 3].map(String::from), |entry| {
        [&entry.key, &entry.kind, &entry.recorded_at].map(String::clone)
    })
}

/// What comes with the named entry, and how to cut before it.
fn proposal(named: &Named) -> Vec<String> {
    let Named { journal, seq, key, proposal } = named;
    let mut lines: Vec<String> =
        key.iter().map(|key| format!("{journal}:{seq} has the key {key}.")).collect();
    let range = |seqs: &Seqs| match seqs.last_seq - seqs.first_seq {
        0 => format!("{}:{}", seqs.journal, seqs.first_seq),
        _ => format!("{}:{} to {}", seqs.journal, seqs.first_seq, seqs.last_seq),
    };
    if proposal.iter().any(|seqs| seqs.journal != *journal || (seqs.first_seq, seqs.last_seq) != (*seq, *seq))
    {
        let all = proposal.iter().map(range).collect::<Vec<_>>().join(", ");
        lines.push(format!("A cut lies between proposals, so all entries of its proposal are kept: {all}."));
    }
    lines.extend(overshoot(named));
    lines
}

/// Says so if the named journal keeps entries behind the named one.
pub(super) fn overshoot(Named { journal, seq, proposal, .. }: &Named) -> Option<String> {
    let own = proposal.iter().find(|seqs| seqs.journal == *journal && seqs.last_seq > *seq)?;
    Some(format!(
        "{journal} ends at seq {}, not at {seq}; --through {journal}:{} would leave out the whole proposal.",
        own.last_seq,
        own.first_seq - 1
    ))
}

/// None: there are none.
fn sessions(plan: &Plan, of: impl Fn(&JournalCut) -> &Vec<Session>) -> Option<String> {
    let (mut rows, mut older) = (Vec::new(), 0);
    for journal in &plan.journals {
        let skipped = of(journal).len().saturating_sub(SESSIONS_SHOWN);
        older += skipped;
        for Session { session, business_date, currency, stage, reference } in of(journal).iter().skip(skipped)
        {
            let stage = match stage {
                Stage::Open => "open".into(),
                Stage::Closed => "closed".into(),
                Stage::Prepared => "prepared".into(),
                Stage::Settled => format!("settled as {}", reference.as_deref().unwrap_or_default()),
            };
            rows.push(vec![
                journal.name.clone(),
                session.to_string(),
                business_date.clone(),
                currency.clone(),
                stage,
            ]);
        }
    }
    let [name, date, currency, stage] = ["journal", "date", "currency", "stage"].map(Column::Text);
    let more =
        if older == 0 { String::new() } else { format!("\nThe plan's file lists {older} older ones.") };
    (!rows.is_empty())
        .then(|| table(&[name, Column::Number("session"), date, currency, stage], &rows) + &more)
}
