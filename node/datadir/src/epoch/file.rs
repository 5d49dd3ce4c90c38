//! The file EPOCH of a data directory.
//!
//! ```toml
//! format = 1
//! node_id = 5           # the owner of the directory
//! incarnation = 5061
//! number = 2            # the epoch of the logs
//! id = "..."            # 32 hexadecimal digits
//! standing = "member"   # member, pledged, adopting, fenced
//! record = "..."        # the takeover record that began the epoch, in hexadecimal digits; empty: it is the first
//! ballot = [3, 5]       # the last takeover that it has pledged to: its number, and the node that leads it
//! pledged_to = [5]      # the nodes that lead the takeovers that it has pledged to in this epoch
//! next = "..."          # a pledged node's choices for the next epoch, or the record that has fenced a fenced node
//! floors = [0, 73]      # by group: the entry that its log has to reach before the node may lead; 0: it may at once
//! sha256 = "..."        # of all lines before
//! ```
//!
//! Invariants: the file is replaced as a whole, durably; a damaged file, or one of another directory, is an error and never guessed
//! at.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tercet_proto::canonical::sha256;

use super::{Epoch, EpochId, Record, Standing, State};
use crate::data_dir::{exchange, hex, unhex};

const NAME: &str = "EPOCH";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct EpochFile {
    format: u32,
    node_id: u64,
    incarnation: u64,
    number: u64,
    id: String,
    standing: String,
    record: String,
    ballot: [u64; 2],
    pledged_to: Vec<u64>,
    next: String,
    floors: Vec<u64>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    sha256: String,
}

/// Reads the file EPOCH. None: there is no such file.
///
/// # Errors
/// It cannot be read, is damaged, or belongs to another directory: the reason as text.
pub fn read(dir: &Path, node_id: u64, incarnation: u64) -> Result<Option<State>, String> {
    let text = match std::fs::read_to_string(dir.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| format!("its file EPOCH: {error}"))?,
    };
    let damaged = |what: &str| format!("its file EPOCH is damaged: {what}");
    let (covered, _) = text.split_once("sha256").ok_or_else(|| damaged("it has no checksum"))?;
    let file: EpochFile = toml::from_str(&text).map_err(|error| damaged(&error.to_string()))?;
    if hex(&sha256(covered.as_bytes())) != file.sha256 {
        return Err(damaged("its checksum is another one"));
    }
    if file.format != 1 {
        return Err(format!("its file EPOCH has format {}, which is not known to this version", file.format));
    }
    if (file.node_id, file.incarnation) != (node_id, incarnation) {
        return Err(format!(
            "its file EPOCH is that of node {}, incarnation {}",
            file.node_id, file.incarnation
        ));
    }
    let standing = Standing::parse(&file.standing);
    let id: Option<EpochId> = unhex(&file.id).and_then(|id| id.try_into().ok());
    let record = |digits: &str| match unhex(digits) {
        None => Err(damaged("record")),
        Some(bytes) if bytes.is_empty() => Ok(None),
        Some(bytes) => Record::decode(&bytes).map(Some).map_err(|error| damaged(&error.to_string())),
    };
    Ok(Some(State {
        epoch: Epoch { number: file.number, id: id.ok_or_else(|| damaged("id"))? },
        standing: standing.ok_or_else(|| damaged("standing"))?,
        record: record(&file.record)?,
        ballot: (file.ballot[0], file.ballot[1]),
        pledged_to: file.pledged_to,
        next: record(&file.next)?,
        floors: file.floors,
    }))
}

/// Replaces the file EPOCH.
///
/// # Errors
/// The file system returned an error; the former file is still there.
pub fn write(dir: &Path, node_id: u64, incarnation: u64, state: &State) -> io::Result<()> {
    let digits =
        |record: &Option<Record>| record.as_ref().map_or_else(String::new, |record| hex(&record.encode()));
    let mut file = EpochFile {
        format: 1,
        node_id,
        incarnation,
        number: state.epoch.number,
        id: hex(&state.epoch.id),
        standing: state.standing.as_str().into(),
        record: digits(&state.record),
        ballot: [state.ballot.0, state.ballot.1],
        pledged_to: state.pledged_to.clone(),
        next: digits(&state.next),
        floors: state.floors.clone(),
        sha256: String::new(),
    };
    let covered = toml::to_string(&file).map_err(io::Error::other)?;
    file.sha256 = hex(&sha256(covered.as_bytes()));
    exchange(dir, NAME, toml::to_string(&file).map_err(io::Error::other)?.as_bytes())
}

#[cfg(test)]
mod tests {
    use tercet_storage::LogPoint;

    use super::*;
    use crate::epoch::{Contact, Start, Survivor};

    fn record(follows: Epoch) -> Record {
        let last = LogPoint { term: 3, index: 40 };
        Record {
            cluster_id: [7; 16],
            follows,
            made_at_us: 1_700_000_000_000_000,
            survivors: vec![Survivor { node: 5, incarnation: 99 }],
            lost_zones: vec!["a".into(), "b".into()],
            left_out: Vec::new(),
            losses: Vec::new(),
            confirmed_by: Vec::new(),
            groups: vec![Start {
                last,
                committed: 38,
                term: 1_003,
                voters: vec![5],
                contact: Contact::default(),
            }],
        }
    }

    #[test]
    fn the_file_is_read_as_it_was_written_or_not_at_all() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(read(dir.path(), 5, 99), Ok(None));
        let states = [
            State::FIRST,
            State::FIRST.pledge(record(Epoch::FIRST).choices(), (3, 5)).unwrap(),
            State::of(record(Epoch::FIRST)),
            State::FIRST.fence(&record(Epoch::FIRST)).unwrap(),
        ];
        for state in &states {
            write(dir.path(), 5, 99, state).unwrap();
            assert_eq!(read(dir.path(), 5, 99).unwrap().as_ref(), Some(state));
        }
        assert!(read(dir.path(), 4, 99).unwrap_err().contains("node 5"), "another node's");
        assert!(read(dir.path(), 5, 98).is_err(), "another directory's");
        let path = dir.path().join("EPOCH");
        let text = std::fs::read_to_string(&path).unwrap();
        for damaged in
            [text.replace("fenced", "member"), text.replace("number = 1", "number = 2"), String::new()]
        {
            std::fs::write(&path, damaged).unwrap();
            assert!(read(dir.path(), 5, 99).unwrap_err().contains("damaged"));
        }
    }
}
