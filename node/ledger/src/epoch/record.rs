//! The takeover record: which nodes and logs a takeover rests on, byte for byte. An epoch's id is the hash of its record, so
//! anybody with the id can check the record.
//!
//! Invariants: equal records have equal bytes; decoding never panics, and accepts only bytes that encoding produces.
//!
//! ```text
//! magic "TCTK" | version=1 u8 | cluster id 16 | epoch before: number u64, id 16 | made_at_us i64
//! survivors u16 count, each: node u64, incarnation u64
//! lost zones u16 count, each: text8
//! left out u16 count, each: node u64
//! losses u16 count, each: group u32, after u64
//! groups u16 count, each: last term u64, last index u64, committed u64, term u64, voters u16 count, each: id u64, contact
//! confirmed by u32 length, the request (protobuf) if it has an approval or names who confirms it, else nothing
//! contact  quorum_us i64, echoed_us i64, geo_acked u64, degrade_after_ms u64 (0: never), degraded_since u64
//! ```

use std::collections::BTreeSet;

use tercet_proto::canonical::{CanonicalError, Reader, sha256};
use tercet_storage::LogPoint;

use super::{Epoch, EpochId};

const MAGIC: [u8; 4] = *b"TCTK";
const VERSION: u8 = 1;

/// A node that a takeover rests on, with its data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The node.
    pub node: u64,
    /// The number of its data directory.
    pub incarnation: u64,
}

/// Entries that people have given up, because the only log that is left has lost some of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Loss {
    /// The group.
    pub group: u32,
    /// The last entry that is kept.
    pub after: u64,
}

impl Loss {
    /// Whether people have given up at least this much. It may be more: a record names one entry for all survivors, whose disks are damaged in
    /// different places, and a sector may read again later.
    #[must_use]
    pub fn is_accepted(&self, accepted: &[Self]) -> bool {
        accepted.iter().any(|said| said.group == self.group && said.after <= self.after)
    }
}

/// What the survivors know of the last leader in the lost city (`proof.rs`). Zeros if no node has led there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Contact {
    /// When that leader sent its last request that a quorum answered, by its clock, in microseconds since 1970.
    pub quorum_us: i64,
    /// When it sent the last request whose answer from a survivor it had counted.
    pub echoed_us: i64,
    /// The highest index that it had acknowledged as class `geo`. The survivors hold everything up to there.
    pub geo_acked: u64,
    /// The time without the remote site after which it was allowed to degrade `geo` by itself. 0: it was not allowed to.
    pub degrade_after_ms: u64,
    /// The log index since which `geo` was degraded. 0: it was not.
    pub degraded_since: u64,
}

impl Contact {
    /// The time of the last contact. 0: none is known.
    #[must_use]
    pub fn last_us(&self) -> i64 {
        if self.is_vouched() { self.quorum_us.min(self.echoed_us) } else { self.echoed_us }
    }

    /// Whether the survivors can vouch that they have flushed nothing since then which they lack now.
    #[must_use]
    pub const fn is_vouched(&self) -> bool {
        self.quorum_us != 0 && self.echoed_us != 0
    }

    /// The same contact, after which the time is not accounted for. It is stored like that of a leader without a quorum, which proves
    /// nothing either.
    #[must_use]
    pub fn unvouched(self) -> Self {
        Self { quorum_us: 0, echoed_us: self.last_us(), ..self }
    }
}

/// The point from which one group continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The last entry that is kept: the greatest last entry that a survivor holds.
    pub last: LogPoint,
    /// The log was known to be committed up to here.
    pub committed: u64,
    /// The term of the membership record that follows. No node leads in this term.
    pub term: u64,
    /// The voters from now on.
    pub voters: Vec<u64>,
    /// What is known of the city's last leader.
    pub contact: Contact,
}

/// The takeover record; see the module's description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The cluster.
    pub cluster_id: [u8; 16],
    /// The epoch that ended.
    pub follows: Epoch,
    /// The clock of the node that led the takeover, microseconds since 1970.
    pub made_at_us: i64,
    /// The nodes whose logs are carried on, sorted by id.
    pub survivors: Vec<Survivor>,
    /// The zones that were given up.
    pub lost_zones: Vec<String>,
    /// Voters that were given up, and that may hold entries of class `geo` which no survivor has. Empty: all voters of one site survive.
    pub left_out: Vec<u64>,
    /// The groups, in the order of their numbers.
    pub groups: Vec<Start>,
    /// Ends of damaged logs that were given up.
    pub losses: Vec<Loss>,
    /// The encoded `TakeoverRequest` with its approval, and the names of those who confirm. Empty: it has neither.
    pub confirmed_by: Vec<u8>,
}

impl Record {
    /// The number of the epoch that the record begins. A voter that is left out may have fixed a record that no other node knows.
    /// So this skips the number of that record's epoch.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.follows.number + if self.left_out.is_empty() { 1 } else { 2 }
    }

    /// The epoch that the record begins.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        let mut id = EpochId::default();
        id.copy_from_slice(&sha256(&self.encode())[..16]);
        Epoch { number: self.number(), id }
    }

    /// Whether this takeover fences the nodes of `other`. Of two that did not know of each other and have the same number, the one that
    /// people have confirmed later prevails.
    #[must_use]
    pub fn supersedes(&self, other: &Self) -> bool {
        let rank = |record: &Self| (record.number(), record.made_at_us, record.epoch().id);
        rank(self) > rank(other)
    }

    /// What people confirm: the id of the choices alone.
    #[must_use]
    pub fn plan_hash(&self) -> EpochId {
        self.clone().choices().epoch().id
    }

    /// Completes the record with what each survivor reports about its logs. Every group continues from the greatest log end. By
    /// Raft's log matching, that log also holds everything that was committed on another survivor.
    #[must_use]
    pub fn fixed(self, made_at_us: i64, said: &[Vec<Start>]) -> Self {
        let groups = said.iter().map(Vec::len).min().unwrap_or(0);
        let of_group = |group: usize| {
            let starts = || said.iter().filter_map(move |starts| starts.get(group));
            let last = starts().map(|start| (start.last.term, start.last.index)).max().unwrap_or_default();
            let known = |contact: &Contact| contact.quorum_us.min(contact.echoed_us);
            Start {
                last: LogPoint { term: last.0, index: last.1 },
                committed: starts().map(|start| start.committed).max().unwrap_or(0),
                term: starts().map(|start| start.term).max().unwrap_or(0),
                voters: starts()
                    .flat_map(|start| start.voters.iter().copied())
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect(),
                contact: starts().map(|start| start.contact).max_by_key(known).unwrap_or_default(),
            }
        };
        Self { made_at_us, groups: (0..groups).map(of_group).collect(), ..self }
    }

    /// The part of the record that people choose and confirm: which nodes continue, and what is given up. The ends of the logs are
    /// excluded, because they move while the city still writes.
    #[must_use]
    pub fn choices(self) -> Self {
        Self { made_at_us: 0, groups: Vec::new(), confirmed_by: Vec::new(), ..self }
    }

    /// Whether the takeover rests on this data directory of a node.
    #[must_use]
    pub fn has_survivor(&self, node: u64, incarnation: u64) -> bool {
        self.survivors.contains(&Survivor { node, incarnation })
    }

    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.push(VERSION);
        out.extend_from_slice(&self.cluster_id);
        out.extend_from_slice(&self.follows.number.to_le_bytes());
        out.extend_from_slice(&self.follows.id);
        out.extend_from_slice(&self.made_at_us.to_le_bytes());
        put_count(&mut out, self.survivors.len());
        for survivor in &self.survivors {
            out.extend_from_slice(&survivor.node.to_le_bytes());
            out.extend_from_slice(&survivor.incarnation.to_le_bytes());
        }
        put_count(&mut out, self.lost_zones.len());
        for zone in &self.lost_zones {
            out.push(u8::try_from(zone.len()).unwrap_or(u8::MAX));
            out.extend_from_slice(zone.as_bytes());
        }
        put_count(&mut out, self.left_out.len());
        self.left_out.iter().for_each(|node| out.extend_from_slice(&node.to_le_bytes()));
        put_count(&mut out, self.losses.len());
        for loss in &self.losses {
            out.extend_from_slice(&loss.group.to_le_bytes());
            out.extend_from_slice(&loss.after.to_le_bytes());
        }
        put_count(&mut out, self.groups.len());
        self.groups.iter().for_each(|start| start.put(&mut out));
        out.extend_from_slice(&u32::try_from(self.confirmed_by.len()).unwrap_or(u32::MAX).to_le_bytes());
        out.extend_from_slice(&self.confirmed_by);
        out
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// Another version, or bytes that [`Record::encode`] does not produce.
    pub fn decode(bytes: &[u8]) -> Result<Self, CanonicalError> {
        let invalid = CanonicalError::Invalid { what: "takeover record" };
        let mut reader = Reader::new(bytes);
        if reader.array::<4>("magic")? != MAGIC {
            return Err(invalid);
        }
        let version = reader.u8("version")?;
        if version != VERSION {
            return Err(CanonicalError::Version { what: "takeover record", found: version });
        }
        let record = Self {
            cluster_id: reader.array("cluster id")?,
            follows: Epoch { number: reader.u64("epoch")?, id: reader.array("epoch id")? },
            made_at_us: reader.i64("made at")?,
            survivors: read_all(&mut reader, |reader| {
                Ok(Survivor { node: reader.u64("survivor")?, incarnation: reader.u64("incarnation")? })
            })?,
            lost_zones: read_all(&mut reader, |reader| {
                let length = reader.u8("zone")?;
                let name = reader.bytes(usize::from(length), "zone")?;
                String::from_utf8(name.to_vec()).map_err(|_| CanonicalError::Invalid { what: "zone" })
            })?,
            left_out: read_all(&mut reader, |reader| reader.u64("left out"))?,
            losses: read_all(&mut reader, |reader| {
                Ok(Loss { group: reader.u32("loss")?, after: reader.u64("loss after")? })
            })?,
            groups: read_all(&mut reader, Start::read)?,
            confirmed_by: {
                let length = reader.u32("confirmed by")?;
                reader.bytes(usize::try_from(length).unwrap_or(usize::MAX), "confirmed by")?.to_vec()
            },
        };
        let is_whole = reader.is_empty() && record.follows.number < u64::MAX - 1 && record.encode() == bytes;
        if is_whole { Ok(record) } else { Err(invalid) }
    }
}

impl Start {
    fn put(&self, out: &mut Vec<u8>) {
        for number in [self.last.term, self.last.index, self.committed, self.term] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        put_count(out, self.voters.len());
        self.voters.iter().for_each(|voter| out.extend_from_slice(&voter.to_le_bytes()));
        out.extend_from_slice(&self.contact.quorum_us.to_le_bytes());
        out.extend_from_slice(&self.contact.echoed_us.to_le_bytes());
        for number in [self.contact.geo_acked, self.contact.degrade_after_ms, self.contact.degraded_since] {
            out.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        Ok(Self {
            last: LogPoint { term: reader.u64("last term")?, index: reader.u64("last index")? },
            committed: reader.u64("committed")?,
            term: reader.u64("term")?,
            voters: read_all(reader, |reader| reader.u64("voter"))?,
            contact: Contact {
                quorum_us: reader.i64("quorum")?,
                echoed_us: reader.i64("echoed")?,
                geo_acked: reader.u64("geo acked")?,
                degrade_after_ms: reader.u64("degrade after")?,
                degraded_since: reader.u64("degraded since")?,
            },
        })
    }
}

fn put_count(out: &mut Vec<u8>, count: usize) {
    out.extend_from_slice(&u16::try_from(count).unwrap_or(u16::MAX).to_le_bytes());
}

fn read_all<T>(
    reader: &mut Reader<'_>,
    mut read: impl FnMut(&mut Reader<'_>) -> Result<T, CanonicalError>,
) -> Result<Vec<T>, CanonicalError> {
    let count = reader.u16("count")?;
    (0..count).map(|_| read(reader)).collect()
}
