//! The proof of a node in the remote site for the time after the loss of the leader's city: a tuple that the leader's messages
//! carry, and that is stored in a small file next to the log.
//!
//! Contact alone proves nothing: a deposed leader, a one-way link, or heartbeats that overtake data all keep it fresh. So the tuple
//! contains what the leader itself knew: when a quorum last answered it, which acknowledgement *of this node* it had counted by
//! then, and up to which index it had acknowledged `geo`.
//!
//! Invariants:
//! - a tuple is stored only after this node has flushed everything up to its `geo_acked`, and matched it with that leader;
//! - `geo_acked` never decreases: acknowledged entries stay committed, whichever node leads next;
//! - the file has two slots that are written in turn, each with a number and a checksum, so that an interrupted write leaves the
//!   former tuple intact;
//! - a tuple belongs to one data directory; tuples from another directory do not count.
//!
//! ```text
//! slot (of 4,096 bytes, two of them), little-endian
//!  0  magic "TCPF"  4 | version=1 u8 | number u64 | group u32 | incarnation u64 | term u64 | leader u64 | written_us i64
//!    | quorum_us i64
//!    | echoed index u64 | echoed_us i64 | geo_acked u64 | flushed u64 | adaptive u8 | degrade_after_ms u64
//!    | degraded_since u64 (0: not degraded) | first 8 bytes of the SHA-256 of all before
//! ```

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use tercet_base::durable;
use tercet_proto::canonical::{CanonicalError, Reader, sha256};
use tercet_storage::files;

const MAGIC: [u8; 4] = *b"TCPF";
const VERSION: u8 = 1;
const SLOT_BYTES: u64 = 4_096;
const SLOTS: u64 = 2;
const ENCODED_BYTES: usize = 5 + 8 + 4 + 8 + 8 * 8 + 1 + 16 + CHECK_BYTES;
const CHECK_BYTES: usize = 8;

/// The tuple that a leader's messages carry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Proof {
    /// The leader's term.
    pub term: u64,
    /// The leader.
    pub leader: u64,
    /// This node's UTC clock when it stored the tuple, in microseconds since 1970.
    pub written_us: i64,
    /// The leader's time when it sent its last request that a quorum has answered. 0: none in this term.
    pub quorum_us: i64,
    /// The newest acknowledgement of this node that the leader had counted.
    pub echoed_index: u64,
    /// The leader's time when it sent the request for that acknowledgement. If its oldest waiting entry of class `geo` was older
    /// than that, the time since which this entry had been waiting. So no entry that could change the regime had been waiting
    /// before this time.
    pub echoed_us: i64,
    /// The highest index that was acknowledged as class `geo` without being degraded. This node holds everything up to there.
    pub geo_acked: u64,
    /// The index through which this node's log was flushed and equal to the leader's.
    pub flushed: u64,
    /// Whether the leader may degrade `geo` by itself. `degrade_after_ms` says after how long.
    pub adaptive: bool,
    /// See `adaptive`.
    pub degrade_after_ms: u64,
    /// The log index of the regime record under which `geo` is acknowledged as `city`. 0: it is not.
    pub degraded_since: u64,
}

impl Proof {
    /// The earliest time, by the leader's clock, at which an acknowledgement can have been degraded without this node's log
    /// containing the regime record. None: it cannot have been, or the regime is degraded already.
    ///
    /// This leader does not degrade while this node's answers are fresh, and another leader begins only after a quorum has left
    /// this one. But a leader that is cut off together with this node keeps counting its answers. So both times must be recent.
    #[must_use]
    pub fn degraded_not_before_us(&self) -> Option<i64> {
        let after_us = i64::try_from(self.degrade_after_ms).ok()?.checked_mul(1_000)?;
        let known_us = self.echoed_us.min(self.quorum_us);
        (self.adaptive && self.degraded_since == 0).then(|| known_us.saturating_add(after_us))
    }

    fn encode(&self, number: u64, group: u32, incarnation: u64) -> Vec<u8> {
        let mut out = Vec::with_capacity(ENCODED_BYTES);
        out.extend_from_slice(&MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&number.to_le_bytes());
        out.extend_from_slice(&group.to_le_bytes());
        out.extend_from_slice(&incarnation.to_le_bytes());
        out.extend_from_slice(&self.term.to_le_bytes());
        out.extend_from_slice(&self.leader.to_le_bytes());
        out.extend_from_slice(&self.written_us.to_le_bytes());
        out.extend_from_slice(&self.quorum_us.to_le_bytes());
        out.extend_from_slice(&self.echoed_index.to_le_bytes());
        out.extend_from_slice(&self.echoed_us.to_le_bytes());
        out.extend_from_slice(&self.geo_acked.to_le_bytes());
        out.extend_from_slice(&self.flushed.to_le_bytes());
        out.push(u8::from(self.adaptive));
        out.extend_from_slice(&self.degrade_after_ms.to_le_bytes());
        out.extend_from_slice(&self.degraded_since.to_le_bytes());
        let check = sha256(&out);
        out.extend_from_slice(&check[..CHECK_BYTES]);
        out
    }

    /// Returns (number, group, incarnation, tuple).
    fn decode(bytes: &[u8]) -> Result<(u64, u32, u64, Self), CanonicalError> {
        let invalid = CanonicalError::Invalid { what: "proof" };
        let mut reader = Reader::new(bytes);
        if reader.array::<4>("magic")? != MAGIC {
            return Err(invalid);
        }
        let version = reader.u8("version")?;
        if version != VERSION {
            return Err(CanonicalError::Version { what: "proof", found: version });
        }
        let (number, group) = (reader.u64("number")?, reader.u32("group")?);
        let incarnation = reader.u64("incarnation")?;
        let proof = Self {
            term: reader.u64("term")?,
            leader: reader.u64("leader")?,
            written_us: reader.i64("written")?,
            quorum_us: reader.i64("quorum")?,
            echoed_index: reader.u64("echoed")?,
            echoed_us: reader.i64("echoed")?,
            geo_acked: reader.u64("geo_acked")?,
            flushed: reader.u64("flushed")?,
            adaptive: reader.u8("adaptive")? == 1,
            degrade_after_ms: reader.u64("degrade_after")?,
            degraded_since: reader.u64("degraded_since")?,
        };
        let covered = bytes.len() - reader.rest().len();
        let check = sha256(bytes.get(..covered).ok_or(invalid)?);
        if reader.array::<CHECK_BYTES>("check")? != check[..CHECK_BYTES] {
            return Err(invalid);
        }
        Ok((number, group, incarnation, proof))
    }
}

/// The path of a group's file in a data directory.
#[must_use]
pub fn path_of(data_dir: &Path, group: u32) -> PathBuf {
    data_dir.join(format!("proof-{group}"))
}

/// The newest intact tuple of a group, with the incarnation of the directory that stored it. None if there is no tuple.
///
/// # Errors
/// The file cannot be read.
pub fn read_of(data_dir: &Path, group: u32) -> io::Result<Option<(u64, Proof)>> {
    Ok(match look(data_dir, group)? {
        Found::Kept { incarnation, proof } => Some((incarnation, proof)),
        Found::Missing | Found::Unwritten | Found::Damaged => None,
    })
}

/// Reads a group's file.
///
/// # Errors
/// The file cannot be read; the error names it.
pub fn look(data_dir: &Path, group: u32) -> io::Result<Found> {
    let path = path_of(data_dir, group);
    let named = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
    let file = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Found::Missing),
        opened => opened.map_err(named)?,
    };
    if let Some(Slot { incarnation, proof, .. }) = slots(&file, group).max_by_key(|slot| slot.number) {
        return Ok(Found::Kept { incarnation, proof });
    }
    // The file consists of zeros until the first tuple is written.
    let content = files::read(&path).map_err(named)?;
    Ok(if content.iter().all(|byte| *byte == 0) { Found::Unwritten } else { Found::Damaged })
}

/// The newest intact tuple of a group. None if there is no tuple.
///
/// # Errors
/// The file cannot be read.
pub fn read(data_dir: &Path, group: u32) -> io::Result<Option<Proof>> {
    Ok(read_of(data_dir, group)?.map(|(_, proof)| proof))
}

struct Slot {
    number: u64,
    incarnation: u64,
    proof: Proof,
}

/// The intact slots of a group's file.
fn slots(file: &File, group: u32) -> impl Iterator<Item = Slot> + '_ {
    (0..SLOTS).filter_map(move |slot: u64| {
        let mut bytes = [0; ENCODED_BYTES];
        file.read_exact_at(&mut bytes, slot * SLOT_BYTES).ok()?;
        let (number, of, incarnation, proof) = Proof::decode(&bytes).ok()?;
        (of == group && number % SLOTS == slot).then_some(Slot { number, incarnation, proof })
    })
}

/// The content of a group's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// There is no file: this node has had no leader in another site.
    Missing,
    /// The file was created, but nothing is written yet.
    Unwritten,
    /// Something was written, but neither slot is readable: this node's proof is lost.
    Damaged,
    /// The newest tuple.
    Kept {
        /// The incarnation of the directory that stored it.
        incarnation: u64,
        /// The tuple.
        proof: Proof,
    },
}

/// Stores tuples.
pub trait ProofSink: Send + Sync {
    /// Replaces a group's tuple on stable media.
    ///
    /// # Errors
    /// The file system returned an error.
    fn keep(&self, group: u32, proof: &Proof) -> io::Result<()>;

    /// The last stored tuple.
    fn kept(&self, group: u32) -> Option<Proof>;
}

/// Stores tuples in a node's data directory. There must be only one writer per group.
#[derive(Debug, Clone)]
pub struct ProofFiles {
    /// The directory.
    pub dir: PathBuf,
    /// Its number.
    pub incarnation: u64,
}

impl ProofFiles {
    /// The newest tuple that this directory has stored, with its number.
    fn newest(&self, file: &File, group: u32) -> Option<(u64, Proof)> {
        let own = slots(file, group).filter(|slot| slot.incarnation == self.incarnation);
        own.max_by_key(|slot| slot.number).map(|slot| (slot.number, slot.proof))
    }

    /// Moves a group's file aside if another directory has stored it. Returns the new path.
    ///
    /// # Errors
    /// The file system returned an error.
    pub fn set_other_aside(&self, group: u32) -> io::Result<Option<PathBuf>> {
        if read_of(&self.dir, group)?.is_none_or(|(incarnation, _)| incarnation == self.incarnation) {
            return Ok(None);
        }
        let path = path_of(&self.dir, group);
        // Only files whose names begin with `proof-` count.
        let name = |number: u32| self.dir.join(format!("other-proof-{group}-{number}"));
        let aside = (1..10_000).map(name).find(|aside| !aside.exists());
        let aside = aside.ok_or_else(|| io::Error::other("too many proofs of others lie there already"))?;
        durable::rename(&path, &aside)?;
        Ok(Some(aside))
    }
}

impl ProofSink for ProofFiles {
    fn keep(&self, group: u32, proof: &Proof) -> io::Result<()> {
        let path = path_of(&self.dir, group);
        let file = files::open_or_make(&path)?;
        if file.metadata()?.len() < SLOT_BYTES * SLOTS {
            // Zeros are written, not only the size, so that later writes change no metadata.
            file.write_all_at(&vec![0; 8_192], 0)?;
            file.sync_all()?;
            durable::sync_dir(&self.dir)?;
        }
        let number = self.newest(&file, group).map_or(1, |(number, _)| number.wrapping_add(1));
        file.write_all_at(&proof.encode(number, group, self.incarnation), (number % SLOTS) * SLOT_BYTES)?;
        file.sync_data()
    }

    fn kept(&self, group: u32) -> Option<Proof> {
        let file = File::open(path_of(&self.dir, group)).ok()?;
        self.newest(&file, group).map(|(_, proof)| proof)
    }
}

/// Decides which tuples may be stored. Pure.
#[derive(Debug, Clone, Default)]
pub struct ProofGate {
    /// The term of the current leader, and the index through which this node has flushed and matched its log.
    matched: (u64, u64),
    geo_acked: u64,
}

impl ProofGate {
    /// `kept` is the tuple that was stored before.
    #[must_use]
    pub fn new(kept: Option<Proof>) -> Self {
        Self { matched: (0, 0), geo_acked: kept.map_or(0, |proof| proof.geo_acked) }
    }

    /// A leader's message carried this tuple, and was answered with `matched`. Returns the tuple to store, if any. A tuple must
    /// wait until this node has flushed the entries that it refers to.
    pub fn offer(&mut self, offered: Proof, matched: u64) -> Option<Proof> {
        match offered.term.cmp(&self.matched.0) {
            std::cmp::Ordering::Less => return None,
            std::cmp::Ordering::Equal => self.matched.1 = self.matched.1.max(matched),
            std::cmp::Ordering::Greater => self.matched = (offered.term, matched),
        }
        if offered.geo_acked > self.matched.1 {
            return None;
        }
        self.geo_acked = self.geo_acked.max(offered.geo_acked);
        Some(Proof { geo_acked: self.geo_acked, flushed: self.matched.1, ..offered })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proof(term: u64, geo_acked: u64) -> Proof {
        Proof { term, geo_acked, ..Proof::default() }
    }

    #[test]
    fn a_tuple_waits_for_the_flush_that_it_speaks_of() {
        let mut gate = ProofGate::new(Some(proof(2, 40)));
        assert_eq!(gate.offer(proof(3, 50), 49), None, "the message overtook the data");
        let kept = gate.offer(proof(3, 50), 50).expect("it is flushed now");
        assert_eq!((kept.geo_acked, kept.flushed), (50, 50));
        assert_eq!(gate.offer(proof(2, 10), 60), None, "a deposed leader");
        let kept = gate.offer(proof(3, 50), 12).expect("a heartbeat names an earlier entry");
        assert_eq!(kept.flushed, 50);
        let kept = gate.offer(proof(4, 0), 51).expect("a new leader has acknowledged nothing yet");
        assert_eq!((kept.term, kept.geo_acked, kept.flushed), (4, 50, 51), "what was proven stays proven");
        assert_eq!(gate.offer(proof(4, 52), 51), None, "what the last leader flushed here does not count");
    }

    /// Regression: a leader was cut off together with the remote node and kept counting its answers. The city elected another
    /// leader, which acknowledged `geo` as `city` 300 ms later. The tuple denied that until 300 ms after the last of those answers.
    #[test]
    fn a_leader_that_has_lost_its_quorum_vouches_for_nothing() {
        let times = Proof { quorum_us: 1_866_000, echoed_us: 2_577_000, ..Proof::default() };
        let proof = Proof { adaptive: true, degrade_after_ms: 300, ..times };
        assert_eq!(proof.degraded_not_before_us(), Some(2_166_000));
    }

    #[test]
    fn golden_bytes_of_version_1() {
        let proof = Proof {
            term: 3,
            leader: 1,
            written_us: 9,
            quorum_us: 8,
            echoed_index: 7,
            echoed_us: -1,
            geo_acked: 6,
            flushed: 10,
            adaptive: true,
            degrade_after_ms: 2_000,
            degraded_since: 0,
        };
        let bytes = proof.encode(5, 2, 11);
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let body = [
            "5443504601",
            "0500000000000000",
            "02000000",
            "0b00000000000000",
            "0300000000000000",
            "0100000000000000",
            "0900000000000000",
            "0800000000000000",
            "0700000000000000",
            "ffffffffffffffff",
            "0600000000000000",
            "0a00000000000000",
            "01",
            "d007000000000000",
            "0000000000000000",
        ]
        .concat();
        assert_eq!(hex[..body.len()], body);
        assert_eq!(bytes.len(), ENCODED_BYTES);
        assert_eq!(Proof::decode(&bytes), Ok((5, 2, 11, proof)));
        assert_eq!(proof.degraded_not_before_us(), Some(1_999_999));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(Proof::decode(&damaged).is_err(), "byte {at}");
            assert!(Proof::decode(&bytes[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_torn_write_leaves_the_former_tuple() {
        let dir = tempfile::tempdir().expect("a directory");
        let files = ProofFiles { dir: dir.path().to_owned(), incarnation: 4 };
        assert_eq!(files.kept(1), None);
        for term in 1..=5 {
            files.keep(1, &proof(term, term * 10)).expect("kept");
            assert_eq!(files.kept(1), Some(proof(term, term * 10)));
        }
        assert_eq!(files.kept(0), None, "another group's");
        let path = path_of(dir.path(), 1);
        let mut bytes = std::fs::read(&path).expect("the file");
        // Number 5 is in slot 1.
        bytes[4_096 + 30] ^= 0xff;
        std::fs::write(&path, &bytes).expect("written");
        assert_eq!(files.kept(1), Some(proof(4, 40)));
        files.keep(1, &proof(6, 60)).expect("kept");
        assert_eq!(files.kept(1), Some(proof(6, 60)));
        std::fs::write(&path, b"short").expect("written");
        assert_eq!(files.kept(1), None);
        let found = |group| look(dir.path(), group).expect("readable");
        assert_eq!((found(1), found(0)), (Found::Damaged, Found::Missing));
        std::fs::write(&path, vec![0; 8_192]).expect("written");
        assert_eq!(found(1), Found::Unwritten);
        let mut both = bytes.clone();
        both[30] ^= 1;
        std::fs::write(&path, &both).expect("written");
        assert_eq!(found(1), Found::Damaged, "both slots");
        files.keep(1, &proof(7, 70)).expect("kept");
        assert_eq!(files.kept(1), Some(proof(7, 70)));
        assert_eq!(files.set_other_aside(1).expect("its own"), None);
        let next = ProofFiles { incarnation: 5, ..files };
        assert_eq!(next.kept(1), None, "another directory's");
        let aside = next.set_other_aside(1).expect("moved").expect("aside");
        assert!(aside.exists() && !path.exists());
    }
}
