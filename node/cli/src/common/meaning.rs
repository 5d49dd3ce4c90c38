//! Describes the payload of a log entry or a vote.
//!
//! Invariant: bytes that cannot be decoded are described as such; they never cause an error.

use std::collections::BTreeMap;

use tercet_datadir::codec::{TAG_BLANK, TAG_MEMBERSHIP, TAG_PROPOSAL, decode_vote};
use tercet_ledger::ledger::{Command, CommandView, Preference, ProposalView, Registered};

use crate::common::output::{counted, hex};

/// Describes an entry with this tag and payload.
pub(crate) fn meaning(tag: u8, payload: &[u8]) -> String {
    match tag {
        TAG_BLANK => "blank: a new leader's first entry".to_owned(),
        TAG_MEMBERSHIP => "membership".to_owned(),
        TAG_PROPOSAL => proposal(payload),
        other => format!("tag {other} is not known"),
    }
}

/// Describes a vote.
pub(crate) fn vote_meaning(payload: &[u8]) -> String {
    match decode_vote(payload) {
        Ok(vote) => {
            let won = if vote.committed { ", which has won" } else { "" };
            format!("term {} for node {}{won}", vote.term, vote.node)
        }
        Err(error) => format!("a vote that does not decode: {error}"),
    }
}

fn proposal(payload: &[u8]) -> String {
    let view = match ProposalView::parse(payload) {
        Ok(view) => view,
        Err(error) => return format!("proposal that does not decode: {error}"),
    };
    // Requests for one journal are merged: only the number of entries per journal matters.
    let mut appends: BTreeMap<&str, (u64, u64, u64)> = BTreeMap::new();
    let mut others = Vec::new();
    for command in view.commands() {
        match command {
            Ok(CommandView::Append(append)) => {
                let (requests, entries, netted) = appends.entry(append.journal()).or_default();
                *requests += 1;
                *netted += u64::from(append.netted().is_some());
                *entries += u64::from(append.entry_count());
            }
            Ok(CommandView::Other(command)) => others.push(describe(&command)),
            Err(error) => others.push(format!("a command that does not decode: {error}")),
        }
    }
    let appends = appends.into_iter().map(|(journal, (requests, entries, netted))| {
        let entries = counted(entries, "entry", "entries");
        let netted = if netted > 0 { format!(" ({netted} with net limits)") } else { String::new() };
        format!("{entries} in {}{netted} for {journal}", counted(requests, "request", "requests"))
    });
    let parts: Vec<String> = appends.chain(others).collect();
    let leader = view.header().leader;
    format!(
        "proposal of node {leader}: {}",
        if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") }
    )
}

/// Describes a command that is not an append.
pub(crate) fn describe(command: &Command) -> String {
    match command {
        Command::CreateJournal(settings) => format!("make journal {}", settings.name),
        Command::CreateJournalWithPlainNames(settings) => {
            format!("make journal {} with plain names", settings.name)
        }
        Command::MapJournal { name } => format!("map journal {name} to a group"),
        Command::FormCluster { cluster_id, topology } => {
            let groups = counted(topology.groups.into(), "group", "groups");
            format!("form cluster {} of {groups}", hex(cluster_id))
        }
        Command::Rebirth(rebirth) => {
            format!("the restored log goes on as that of cluster {}", hex(&rebirth.cluster_id))
        }
        Command::SetTopology { follows, .. } | Command::ReviseTopology { follows, .. } => {
            format!("set the topology that follows version {follows}")
        }
        Command::SetEncryption { node_id, expected: true } => format!("node {node_id} is encrypted"),
        Command::SetEncryption { node_id, expected: false } => {
            format!("node {node_id} is unencrypted on purpose")
        }
        Command::RegisterNode { node_id, registered } => {
            let Registered { incarnation, start, .. } = registered;
            format!("register node {node_id} with incarnation {incarnation}, start {start}")
        }
        Command::AdoptJournal { name, group } => format!("journal {name} is kept by group {group}"),
        Command::AdoptEntries(batch) => {
            format!(
                "{} entries of {} through seq {} claim their references",
                batch.entries.len(),
                batch.journal,
                batch.through
            )
        }
        Command::RecordHistory(_) => "record an abandoned history, its salvage or its write-off".to_owned(),
        Command::CloseAlone { epoch } => format!("epoch {epoch} needs all zones again"),
        Command::OpenEpoch(record) => format!("begin epoch {} after a takeover", record.epoch().number),
        Command::RaiseLevel { level, .. } => format!("raise the cluster to level {level}"),
        Command::DegradedFor { since_index, elapsed_ms } => {
            format!("degraded since index {since_index}, for {elapsed_ms} ms")
        }
        Command::SetPreference(Preference { first, avoided }) => {
            format!("leadership belongs to zone {first:?} first, and to zone {avoided:?} last")
        }
        Command::SetOperation { what, lasts_ms: 0, .. } => format!("{what} ends"),
        Command::SetOperation { what, lasts_ms, .. } => format!("{what} may take {lasts_ms} ms"),
        Command::SetAccess { follows, .. } => format!("set the access table that follows version {follows}"),
        Command::SetPolicy { policy, at_once } => {
            let when = if *at_once { "at once" } else { "when the remote site has it" };
            format!("class geo: the remote site is {}, {when}", policy.as_str())
        }
        Command::SetRegime { degraded: Some(_), reason } => {
            format!("acknowledge geo as city from now on: {reason}")
        }
        Command::SetRegime { degraded: None, reason } => {
            format!("wait for every site again in class geo: {reason}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::sample::sample_entries;
    use tercet_ledger::ledger::{PreparedCommand, ProposalBuilder, ProposalHeader};
    use tercet_proto::v1;

    fn append(journal: &str, count: usize) -> PreparedCommand {
        let request = v1::AppendRequest {
            journal: journal.to_owned(),
            entries: sample_entries(count),
            ..Default::default()
        };
        PreparedCommand::append(&request).expect("valid")
    }

    #[test]
    fn a_proposal_says_what_it_appends_where() {
        let mut builder = ProposalBuilder::new(ProposalHeader { leader: 3, ..ProposalHeader::default() });
        builder.push_prepared(&append("interbank", 5));
        builder.push_prepared(&append("other", 1));
        builder.push_prepared(&append("interbank", 2));
        let registered = Registered { incarnation: 9, start: 2, ..Registered::default() };
        builder.push(&Command::RegisterNode { node_id: 4, registered }).expect("valid");
        assert_eq!(
            meaning(TAG_PROPOSAL, &builder.finish()),
            "proposal of node 3: 7 entries in 2 requests for interbank, 1 entry in 1 request for other, \
             register node 4 with incarnation 9, start 2"
        );
    }

    #[test]
    fn damaged_and_unknown_payloads_are_said_to_be_so() {
        assert!(meaning(TAG_PROPOSAL, &[]).starts_with("proposal that does not decode: "));
        assert!(meaning(TAG_PROPOSAL, &[99; 40]).starts_with("proposal that does not decode: "));
        assert_eq!(meaning(77, &[]), "tag 77 is not known");
        assert_eq!(meaning(TAG_MEMBERSHIP, &[]), "membership");
    }
}
