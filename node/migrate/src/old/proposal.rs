//! Decodes the proposals of commit 0160162. Header and frames are today's; these bodies are not.
//!
//! ```text
//! 1 append          journal text8, class u8, entries u32 count, client parts
//! 2 create journal  today's settings without the four bytes of rules behind the class
//! 3 map journal     name text8
//! 4 form cluster    cluster id 16 bytes, groups u32
//! 5 register node   node id u64, incarnation u64
//! 6 set regime      as today
//! client part       today's without the byte of extras before the payload's length
//! ```
//!
//! Invariants: decoding never panics; an entry is converted byte by byte and never encoded again, so no rule for new requests applies.

use std::collections::BTreeMap;

use tercet_ledger::ledger::{ProposalHeader, ProposalView};
use tercet_ledger::placement::Budget;
use tercet_proto::canonical::{CanonicalError, EntryView, JournalSettings, Reader};
use tercet_proto::v1::DurabilityClass;

/// Bytes before the first command.
const HEADER_BYTES: usize = 37;
/// Today's bytes for the only rules that there were: accounts made on first use, late entries refused, days as labels.
const PLAIN_RULES: [u8; 4] = [1, 1, 1, 0];
/// Today's byte for an entry without link, expiry date and body.
const NO_EXTRAS: u8 = 0;

/// A command.
#[derive(Debug)]
pub(crate) enum OldCommand<'p> {
    Append(OldAppend<'p>),
    CreateJournal { settings: JournalSettings, encoded: &'p [u8] },
    MapJournal { name: &'p str },
    FormCluster { cluster_id: [u8; 16], groups: u32 },
    RegisterNode { node_id: u64, incarnation: u64 },
    SetRegime { reason: String, degraded: Option<Budget> },
}

/// A client's request.
#[derive(Debug)]
pub(crate) struct OldAppend<'p> {
    pub(crate) journal: &'p str,
    pub(crate) class: DurabilityClass,
    count: u32,
    entries: &'p [u8],
}

/// An entry of a request.
#[derive(Debug)]
pub(crate) struct OldEntry<'p> {
    pub(crate) key: &'p str,
    /// The client part as it was hashed.
    pub(crate) bytes: &'p [u8],
    /// Where today's byte of extras belongs.
    extras_at: usize,
}

/// Decodes a proposal.
pub(crate) fn decode(payload: &[u8]) -> Result<(ProposalHeader, Vec<OldCommand<'_>>), CanonicalError> {
    let proposal = ProposalView::parse(payload)?;
    let mut reader = Reader::new(payload.get(HEADER_BYTES..).unwrap_or_default());
    let commands = (0..proposal.command_count()).map(|_| {
        let (kind, length) = (reader.u8("command")?, reader.u32("command")?);
        command(kind, reader.bytes(length as usize, "command")?)
    });
    Ok((proposal.header(), commands.collect::<Result<_, _>>()?))
}

fn command(kind: u8, body: &[u8]) -> Result<OldCommand<'_>, CanonicalError> {
    let mut reader = Reader::new(body);
    let command = match kind {
        1 => {
            let journal = reader.short_text("journal name")?;
            let class = DurabilityClass::try_from(i32::from(reader.u8("class")?))
                .map_err(|_| CanonicalError::Invalid { what: "class" })?;
            let count = reader.u32("entries")?;
            return Ok(OldCommand::Append(OldAppend { journal, class, count, entries: reader.rest() }));
        }
        2 => return Ok(OldCommand::CreateJournal { settings: settings(body)?, encoded: body }),
        3 => OldCommand::MapJournal { name: reader.short_text("journal name")? },
        4 => OldCommand::FormCluster { cluster_id: reader.array("id")?, groups: reader.u32("groups")? },
        5 => OldCommand::RegisterNode { node_id: reader.u64("node")?, incarnation: reader.u64("node")? },
        6 => {
            let (regime, reason_bytes) = (reader.u8("regime")?, reader.u16("reason")?);
            let reason = String::from_utf8_lossy(reader.bytes(reason_bytes.into(), "reason")?).into_owned();
            OldCommand::SetRegime {
                reason,
                degraded: (regime != 0).then(|| budget(&mut reader)).transpose()?,
            }
        }
        _ => return Err(CanonicalError::Invalid { what: "command" }),
    };
    ensure_end(&reader).map(|()| command)
}

fn ensure_end(reader: &Reader<'_>) -> Result<(), CanonicalError> {
    if reader.is_empty() { Ok(()) } else { Err(CanonicalError::Invalid { what: "command length" }) }
}

fn settings(body: &[u8]) -> Result<JournalSettings, CanonicalError> {
    let (class, rest) = body.split_at_checked(1).ok_or(CanonicalError::Truncated { what: "settings" })?;
    let converted = [class, &PLAIN_RULES, rest].concat();
    let mut reader = Reader::new(&converted);
    let settings = JournalSettings::read(&mut reader)?;
    ensure_end(&reader).map(|()| settings)
}

fn budget(reader: &mut Reader<'_>) -> Result<Budget, CanonicalError> {
    let (entries, seconds) = (reader.u64("budget")?, reader.u64("budget")?);
    let mut amounts = BTreeMap::new();
    for _ in 0..reader.u16("budget")? {
        amounts.insert(reader.array("currency")?, u128::from_le_bytes(reader.array("amount")?));
    }
    Ok(Budget { entries, seconds, amounts })
}

impl<'p> OldAppend<'p> {
    /// The entries, in the request's order.
    pub(crate) fn entries(&self) -> Result<Vec<OldEntry<'p>>, CanonicalError> {
        let (mut entries, mut rest) = (Vec::new(), self.entries);
        for _ in 0..self.count {
            let bytes;
            (bytes, rest) = EntryView::frame(rest)?;
            entries.push(OldEntry::read(bytes)?);
        }
        ensure_end(&Reader::new(rest)).map(|()| entries)
    }
}

impl<'p> OldEntry<'p> {
    /// Finds the key and the end of the references. Today's parser checks the values after the conversion.
    fn read(bytes: &'p [u8]) -> Result<Self, CanonicalError> {
        let mut reader = Reader::new(bytes);
        reader.array::<6>("version, length and kind")?;
        let key_bytes = reader.u16("key")?;
        let key = str::from_utf8(reader.bytes(key_bytes.into(), "key")?)
            .map_err(|_| CanonicalError::Invalid { what: "key" })?;
        reader.u32("business date")?;
        for _ in 0..reader.u8("postings")? {
            reader.array::<12>("side, currency and amount")?;
            reader.short_text("account")?;
        }
        for _ in 0..reader.u8("references")? {
            reader.u8("reference tag")?;
            reader.short_text("reference")?;
        }
        Ok(Self { key, bytes, extras_at: bytes.len() - reader.rest().len() })
    }

    /// Writes today's client part into `buffer`, in place of its content.
    pub(crate) fn convert<'b>(&self, buffer: &'b mut Vec<u8>) -> Result<EntryView<'b>, CanonicalError> {
        let length = u32::try_from(self.bytes.len() + 1)
            .map_err(|_| CanonicalError::Invalid { what: "entry length" })?;
        buffer.clear();
        buffer.extend_from_slice(self.bytes);
        buffer.insert(self.extras_at, NO_EXTRAS);
        buffer[1..5].copy_from_slice(&length.to_le_bytes());
        EntryView::parse(buffer).map(|(view, _)| view)
    }
}
