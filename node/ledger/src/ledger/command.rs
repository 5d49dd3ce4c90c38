//! The proposal encoding: the content of a Raft log entry with tag 1. `proto/WIRE.md` describes the bytes.
//!
//! Invariants: a request is encoded once, by the node that proposes it, and read in place everywhere else; reading never panics,
//! whatever the bytes; a valid proposal has exactly as many commands as it states, and no bytes after them.
//!
//! ```text
//! proposal, little-endian                           command
//!  0  version          u8   1                        0  kind    u8   1 append, 2 create journal, 3 map journal,
//!  1  leader           u64  node id                                  4 form cluster, 5 register node, 6 set regime,
//!  9  leader_clock_us  i64                                            10 set preference, 11 set operation, 12 set policy,
//! 17  city_watermark   u64                                            13 set access, 15 raise level, 20 set topology, 21 degraded for,
//!                                                                    22 create journal with plain names, 23 revise topology, 18 rebirth
//! 25  geo_watermark    u64                           1  length  u32  of the body
//! 33  commands         u32 count, then the commands  5  body
//!
//! append          journal u8 length + name, class u8 (0 the journal's, 1 city, 2 geo), on refusal u8 (0 refuse all, 1 record,
//!                 2 refuse all, with net limits), author u8 length + name, entries u32 count, bytes u32, client parts,
//!                 witnesses u16 count, each: entry u32, length u32, the content of its link's target
//! create journal  settings (canonical/creation.rs), with plain names or not
//! map journal     u8 length + name
//! form cluster    cluster_id 16 bytes, topology (tercet_proto::topology::Agreed)
//! set topology    version u64 that it is to follow, topology
//! revise topology as set topology
//! register node   node_id u64, incarnation u64, start u64, nonce u64, level u16
//! set encryption  kind 27: node_id u64, expected u8
//! raise level     level u16, nodes outside u16 count, each: id u64
//! adopt journal   name text8, group u32
//! open epoch      takeover record (epoch/record.rs)
//! set regime      regime u8 (0 normal, 1 degraded), reason text16; if degraded: entries u64, seconds u64,
//!                 currencies u16 count, each: code 3 bytes, amount u128
//! degraded for    since_index u64, elapsed_ms u64
//! set preference  first zone text16, avoided zone text16
//! set operation   id u64, lasts_ms u64, what text16
//! set policy      at once u8, policy (policies.rs)
//! set access      version u64 that it is to follow, table text16
//! rebirth         see rebirth.rs
//! record history  kind 24: tercet.v1.AbandonedHistory
//! adopt entries   kind 28: see adoption.rs
//! ```

pub(super) mod adoption_batch;
mod append;
mod clauses;
mod view;

use std::sync::OnceLock;

use bytes::Bytes;
use tercet_proto::canonical::{JournalSettings, check_journal_name};
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::topology::Agreed;
use tercet_proto::v1::DurabilityClass;

use self::adoption_batch::AdoptionBatch;
use super::cluster::catalog::Registered;
use super::cluster::operations::{Preference, put_preference};
use super::cluster::policies::put_policy;
use super::cluster::rebirth::Rebirth;
use super::cluster::regime::{put_budget, put_text};
use crate::epoch::Record;
use crate::placement::{Budget, Class, Policy};

pub(crate) use clauses::Clause;
pub use clauses::HeldReturn;
pub use view::{AppendView, CommandView, Commands, Entries, ProposalView};

/// Version of the proposal encoding.
pub const PROPOSAL_VERSION: u8 = 1;

/// Bytes before the first command.
const HEADER_BYTES: usize = 37;
/// Offset of the leader's clock.
const CLOCK_AT: usize = 9;
/// Offset of the number of commands.
const COUNT_AT: usize = 33;
/// Bytes of a command before its body.
const FRAME_BYTES: usize = 5;

/// In the place of an append's `on_refusal`: REFUSE_ALL, and limits are judged on the net. Level 3.
const NET_LIMITS: u8 = 2;
/// Added to the byte of `on_refusal` if clauses follow the author.
const HAS_CLAUSES: u8 = 128;

const KIND_APPEND: u8 = 1;
const KIND_CREATE_JOURNAL: u8 = 2;
const KIND_MAP_JOURNAL: u8 = 3;
const KIND_FORM_CLUSTER: u8 = 4;
const KIND_REGISTER_NODE: u8 = 5;
const KIND_SET_REGIME: u8 = 6;
const KIND_OPEN_EPOCH: u8 = 7;
const KIND_CLOSE_ALONE: u8 = 8;
const KIND_ADOPT_JOURNAL: u8 = 9;
const KIND_SET_PREFERENCE: u8 = 10;
const KIND_SET_OPERATION: u8 = 11;
const KIND_SET_POLICY: u8 = 12;
const KIND_SET_ACCESS: u8 = 13;
const KIND_RAISE_LEVEL: u8 = 15;
const KIND_REBIRTH: u8 = 18;
const KIND_SET_TOPOLOGY: u8 = 20;
const KIND_DEGRADED_FOR: u8 = 21;
const KIND_CREATE_WITH_PLAIN_NAMES: u8 = 22;
const KIND_REVISE_TOPOLOGY: u8 = 23;
const KIND_RECORD_HISTORY: u8 = 24;
const KIND_SET_ENCRYPTION: u8 = 27;
const KIND_ADOPT_ENTRIES: u8 = 28;

/// Values that a leader states once for all commands of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ProposalHeader {
    /// Id of the node that proposes.
    pub leader: u64,
    /// Its UTC clock, microseconds since 1970.
    pub leader_clock_us: i64,
    /// The highest index that the leader knows to be placed for class `city`.
    pub city_watermark: u64,
    /// The same for class `geo`.
    pub geo_watermark: u64,
}

/// Every kind of command except appends, which [`PreparedCommand::append`] makes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Creates a journal in this group.
    CreateJournal(JournalSettings),
    /// Creates a journal in this group that takes only plain names. Level 2.
    CreateJournalWithPlainNames(JournalSettings),
    /// Group 0 only: chooses the group that keeps a journal of this name.
    MapJournal {
        /// The journal.
        name: String,
    },
    /// Group 0 only: records the group that already keeps a journal. After a takeover group 0 may have lost this mapping although
    /// another group still holds the journal.
    AdoptJournal {
        /// The journal.
        name: String,
        /// Its group.
        group: u32,
    },
    /// Group 0 only: forms the cluster, with its id and topology. The first one wins.
    FormCluster {
        /// Random.
        cluster_id: [u8; 16],
        /// The settings that must be equal on all nodes.
        topology: Box<Agreed>,
    },
    /// Group 0 only: changes the topology. Refused if the topology has changed meanwhile, or if an unchangeable field differs.
    SetTopology {
        /// The current version, on which the change is based.
        follows: u64,
        /// The new topology.
        topology: Box<Agreed>,
    },
    /// Group 0 only, level 2: like [`Command::SetTopology`], but it may also add sites and change roles.
    ReviseTopology {
        /// The current version, on which the change is based.
        follows: u64,
        /// The new topology.
        topology: Box<Agreed>,
    },
    /// Group 0 only: binds a node id to a data directory. The first directory wins until incarnation 0 unbinds the id. For the same
    /// directory the last start wins.
    RegisterNode {
        /// The node.
        node_id: u64,
        /// The data directory and its start.
        registered: Registered,
    },
    /// Group 0 only: lets the cluster use everything up to this level, if every node supports it.
    RaiseLevel {
        /// The new level.
        level: u16,
        /// Nodes that belong to no group. Their level does not matter.
        outside: Vec<u64>,
    },
    /// Opens the epoch that a takeover has fixed. It is the epoch's first command in every group.
    OpenEpoch(Box<Record>),
    /// Ends the time in which entries count without the zones that the takeover of this epoch has given up.
    CloseAlone {
        /// The epoch's number.
        epoch: u64,
    },
    /// The regime record: determines whether class `geo` waits for every site.
    SetRegime {
        /// The reason for the change.
        reason: String,
        /// Acknowledge `geo` as `city` within this budget. None: wait for every site again.
        degraded: Option<Budget>,
    },
    /// Group 0 only: sets where leadership belongs in every group.
    SetPreference(Preference),
    /// Group 0 only: begins, extends or ends a planned operation. Refused while another one is under way.
    SetOperation {
        /// A random number that stays the same from the operation's beginning to its end.
        id: u64,
        /// It ends by itself after this time. 0: it ends now.
        lasts_ms: u64,
        /// A description for people.
        what: String,
    },
    /// Group 0 only: replaces the access table. Refused if it has changed meanwhile.
    SetAccess {
        /// The version that it replaces.
        follows: u64,
        /// The new table.
        toml: String,
    },
    /// Sets what class `geo` does without the remote site.
    SetPolicy {
        /// The new policy.
        policy: Policy,
        /// The remote site is given up, so the policy need not wait until that site holds it.
        at_once: bool,
    },
    /// The leader puts this first into every proposal while the regime is degraded. It counts the seconds of the budget.
    DegradedFor {
        /// The log index of the regime record that it refers to.
        since_index: u64,
        /// How long that record has been in force, by the leader's monotonic clock and the time reported before.
        elapsed_ms: u64,
    },
    /// Level 2: from here on the log is that of a new cluster. Only a restore writes it.
    Rebirth(Box<Rebirth>),
    /// Group 0 only, level 4: an encoded `AbandonedHistory`. It opens the history of a restore, or records a salvage, a write-off, or
    /// from level 5 on the end of an old log.
    RecordHistory(Vec<u8>),
    /// Group 0 only, level 5: records whether a node's data directories are expected to be encrypted.
    SetEncryption {
        /// The node.
        node_id: u64,
        /// False: its operator has chosen a plain directory.
        expected: bool,
    },
    /// Level 6: gives older entries of a journal that is not converted yet their claims.
    AdoptEntries(Box<AdoptionBatch>),
}

/// A validated command, encoded once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedCommand {
    bytes: Vec<u8>,
    journal: Option<String>,
    entry_count: usize,
    asked: DurabilityClass,
    /// Whether it has a name that is not plain.
    pub(crate) has_odd_names: bool,
    /// The class that it must be placed as, once its journal is known.
    class: OnceLock<Class>,
}

impl PreparedCommand {
    /// Encodes a command.
    ///
    /// # Errors
    /// An invalid journal name, invalid settings, or an invalid number of groups.
    pub fn new(command: &Command) -> Result<Self, Refusal> {
        let mut bytes = Vec::with_capacity(128);
        let mut asked = DurabilityClass::Unspecified;
        let journal = match command {
            Command::CreateJournal(settings) | Command::CreateJournalWithPlainNames(settings) => {
                check_journal_name(&settings.name, "name")?;
                asked = settings.class;
                let has_option = matches!(command, Command::CreateJournalWithPlainNames(_));
                let kind = if has_option { KIND_CREATE_WITH_PLAIN_NAMES } else { KIND_CREATE_JOURNAL };
                frame(&mut bytes, kind, |out| settings.encode(out))?;
                Some(settings.name.clone())
            }
            Command::MapJournal { name } => {
                check_journal_name(name, "name")?;
                frame(&mut bytes, KIND_MAP_JOURNAL, |out| put_name(out, name))?;
                Some(name.clone())
            }
            Command::AdoptJournal { name, group } => {
                check_journal_name(name, "name")?;
                frame(&mut bytes, KIND_ADOPT_JOURNAL, |out| {
                    put_name(out, name);
                    out.extend_from_slice(&group.to_le_bytes());
                })?;
                Some(name.clone())
            }
            Command::FormCluster { cluster_id, topology } => {
                if topology.groups == 0 {
                    let message = "a cluster has at least one group";
                    return Err(Refusal::new(Reason::RequestMalformed, "groups", message));
                }
                put_topology(&mut bytes, KIND_FORM_CLUSTER, cluster_id, topology)?;
                None
            }
            Command::SetTopology { follows, topology } => {
                put_topology(&mut bytes, KIND_SET_TOPOLOGY, &follows.to_le_bytes(), topology)?;
                None
            }
            Command::ReviseTopology { follows, topology } => {
                put_topology(&mut bytes, KIND_REVISE_TOPOLOGY, &follows.to_le_bytes(), topology)?;
                None
            }
            Command::Rebirth(rebirth) => {
                put_topology(&mut bytes, KIND_REBIRTH, &rebirth.encode_head()?, &rebirth.topology)?;
                None
            }
            Command::RegisterNode { node_id, registered } => {
                frame(&mut bytes, KIND_REGISTER_NODE, |out| {
                    out.extend_from_slice(&node_id.to_le_bytes());
                    registered.put(out);
                })?;
                None
            }
            Command::SetEncryption { node_id, expected } => {
                frame(&mut bytes, KIND_SET_ENCRYPTION, |out| {
                    out.extend_from_slice(&node_id.to_le_bytes());
                    out.push(u8::from(*expected));
                })?;
                None
            }
            Command::AdoptEntries(batch) => {
                check_journal_name(&batch.journal, "journal")?;
                frame(&mut bytes, KIND_ADOPT_ENTRIES, |out| {
                    put_name(out, &batch.journal);
                    batch.put(out);
                })?;
                None
            }
            Command::RaiseLevel { level, outside } => {
                let count = u16::try_from(outside.len())
                    .map_err(|_| Refusal::new(Reason::RequestMalformed, "outside", "are too many nodes"))?;
                frame(&mut bytes, KIND_RAISE_LEVEL, |out| {
                    out.extend_from_slice(&level.to_le_bytes());
                    out.extend_from_slice(&count.to_le_bytes());
                    outside.iter().for_each(|node| out.extend_from_slice(&node.to_le_bytes()));
                })?;
                None
            }
            Command::OpenEpoch(record) => {
                frame(&mut bytes, KIND_OPEN_EPOCH, |out| out.extend_from_slice(&record.encode()))?;
                None
            }
            Command::RecordHistory(encoded) => {
                frame(&mut bytes, KIND_RECORD_HISTORY, |out| out.extend_from_slice(encoded))?;
                None
            }
            Command::CloseAlone { epoch } => {
                frame(&mut bytes, KIND_CLOSE_ALONE, |out| out.extend_from_slice(&epoch.to_le_bytes()))?;
                None
            }
            Command::DegradedFor { since_index, elapsed_ms } => {
                frame(&mut bytes, KIND_DEGRADED_FOR, |out| {
                    out.extend_from_slice(&since_index.to_le_bytes());
                    out.extend_from_slice(&elapsed_ms.to_le_bytes());
                })?;
                None
            }
            Command::SetPreference(preference) => {
                frame(&mut bytes, KIND_SET_PREFERENCE, |out| put_preference(out, preference))?;
                None
            }
            Command::SetOperation { id, lasts_ms, what } => {
                frame(&mut bytes, KIND_SET_OPERATION, |out| {
                    out.extend_from_slice(&id.to_le_bytes());
                    out.extend_from_slice(&lasts_ms.to_le_bytes());
                    put_text(out, what);
                })?;
                None
            }
            Command::SetAccess { follows, toml } => {
                frame(&mut bytes, KIND_SET_ACCESS, |out| {
                    out.extend_from_slice(&follows.to_le_bytes());
                    put_text(out, toml);
                })?;
                None
            }
            Command::SetPolicy { policy, at_once } => {
                frame(&mut bytes, KIND_SET_POLICY, |out| {
                    out.push(u8::from(*at_once));
                    put_policy(out, policy);
                })?;
                None
            }
            Command::SetRegime { reason, degraded } => {
                frame(&mut bytes, KIND_SET_REGIME, |out| {
                    out.push(u8::from(degraded.is_some()));
                    put_text(out, reason);
                    if let Some(budget) = degraded {
                        put_budget(out, budget);
                    }
                })?;
                None
            }
        };
        Ok(Self { bytes, journal, entry_count: 0, asked, has_odd_names: false, class: OnceLock::new() })
    }

    /// The journal that the command is about. None for other commands.
    #[must_use]
    pub fn journal(&self) -> Option<&str> {
        self.journal.as_deref()
    }

    /// Whether a client wants it. The others are the cluster's own records: its settings, and entries of the system's journals.
    #[must_use]
    pub fn is_clients(&self) -> bool {
        let journal = self.journal().filter(|name| !name.starts_with(RESERVED_JOURNAL_PREFIX));
        let kind = self.bytes.first();
        journal.is_some()
            && matches!(
                kind,
                Some(&(KIND_APPEND | KIND_CREATE_JOURNAL | KIND_CREATE_WITH_PLAIN_NAMES | KIND_MAP_JOURNAL))
            )
    }

    /// Whether it may precede the opening of an epoch. A raise may, because the level decides what the opening records.
    #[must_use]
    pub fn opens_epoch(&self) -> bool {
        matches!(self.bytes.first(), Some(&(KIND_OPEN_EPOCH | KIND_ADOPT_JOURNAL | KIND_RAISE_LEVEL)))
    }

    /// The class that it must be placed as. `default_of` returns the class of its journal; `city` counts as long as there is no
    /// such journal. A journal never changes its class, so the function is not called again once it has returned one.
    #[must_use]
    pub fn class(&self, default_of: impl FnOnce(&str) -> Option<Class>) -> Class {
        if let Some(class) = self.class.get() {
            return *class;
        }
        match self.journal().and_then(default_of) {
            Some(default) => *self.class.get_or_init(|| Class::of_request(self.asked, default)),
            None => Class::of_request(self.asked, Class::City),
        }
    }

    /// How many entries it would append.
    #[must_use]
    pub const fn entry_count(&self) -> usize {
        self.entry_count
    }

    /// The number of bytes that it adds to a proposal.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }
}

/// Writes a command: its kind, its length and its body.
fn frame(out: &mut Vec<u8>, kind: u8, body: impl FnOnce(&mut Vec<u8>)) -> Result<(), Refusal> {
    let start = out.len();
    out.push(kind);
    out.extend_from_slice(&[0; 4]);
    body(out);
    let length = u32::try_from(out.len() - start - FRAME_BYTES)
        .map_err(|_| Refusal::new(Reason::RequestTooLarge, "", "the command is larger than 4 GiB"))?;
    out[start + 1..start + FRAME_BYTES].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Checks that the encoded topology can be decoded again. An unreadable proposal would end the group on every node.
fn put_topology(out: &mut Vec<u8>, kind: u8, before: &[u8], topology: &Agreed) -> Result<(), Refusal> {
    let encoded = topology.encode();
    if Agreed::decode(&encoded).as_ref() != Ok(topology) {
        let message = "the topology does not fit together";
        return Err(Refusal::new(Reason::RequestMalformed, "topology", message));
    }
    frame(out, kind, |out| {
        out.extend_from_slice(before);
        out.extend_from_slice(&encoded);
    })
}

/// Writes a name that was checked before: it has at most 64 bytes.
fn put_name(out: &mut Vec<u8>, name: &str) {
    out.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
    out.extend_from_slice(name.as_bytes());
}

/// Collects commands into one proposal.
#[derive(Debug, Clone)]
pub struct ProposalBuilder {
    bytes: Vec<u8>,
    count: u32,
}

impl ProposalBuilder {
    /// An empty proposal.
    #[must_use]
    pub fn new(header: ProposalHeader) -> Self {
        let mut bytes = Vec::with_capacity(1024);
        bytes.push(PROPOSAL_VERSION);
        bytes.extend_from_slice(&header.leader.to_le_bytes());
        bytes.extend_from_slice(&header.leader_clock_us.to_le_bytes());
        bytes.extend_from_slice(&header.city_watermark.to_le_bytes());
        bytes.extend_from_slice(&header.geo_watermark.to_le_bytes());
        bytes.extend_from_slice(&[0; 4]);
        Self { bytes, count: 0 }
    }

    /// Makes room for commands of so many bytes, so that earlier ones are not copied again for later ones.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve_exact(bytes);
    }

    /// Adds a command. Its outcome will have the same position among the outcomes.
    pub fn push_prepared(&mut self, command: &PreparedCommand) {
        self.bytes.extend_from_slice(&command.bytes);
        self.count += 1;
    }

    /// Encodes and adds a command.
    ///
    /// # Errors
    /// As [`PreparedCommand::new`]; nothing is added then.
    pub fn push(&mut self, command: &Command) -> Result<(), Refusal> {
        self.push_prepared(&PreparedCommand::new(command)?);
        Ok(())
    }

    /// Returns the same proposal with another clock value, to propose it again.
    #[must_use]
    pub fn with_clock(proposal: &Bytes, leader_clock_us: i64) -> Bytes {
        let mut bytes = proposal.to_vec();
        if let Some(clock) = bytes.get_mut(CLOCK_AT..CLOCK_AT + 8) {
            clock.copy_from_slice(&leader_clock_us.to_le_bytes());
        }
        Bytes::from(bytes.into_boxed_slice())
    }

    /// The current size of the proposal in bytes.
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The number of commands in it.
    #[must_use]
    pub const fn command_count(&self) -> u32 {
        self.count
    }

    /// The payload of the log entry. Caches keep it, so its allocation has no spare capacity.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        self.bytes[COUNT_AT..HEADER_BYTES].copy_from_slice(&self.count.to_le_bytes());
        Bytes::from(self.bytes.into_boxed_slice())
    }
}
