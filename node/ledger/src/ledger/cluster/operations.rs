//! Planned operations: which one is under way, and where operators want leadership to be.
//!
//! Two operators must not work against each other, so an operation begins only while no other one is under way. Whoever began it
//! may die, so it also ends by itself after the time that it was given. A takeover ends it at once.
//!
//! Invariant: the state depends only on the applied log. An operation's end is compared with the recorded time, not with a clock.
//!
//! ```text
//! index value, with the cluster: preference, operation present u8, operation
//! preference  first zone text16, avoided zone text16; empty: as in the topology
//! operation   id u64, epoch u64, until_us i64, what text16
//! ```

use tercet_proto::canonical::{CanonicalError, Reader};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

use super::regime::{put_text, read_text};

/// Where leadership belongs in every group, in place of the topology's order of the zones.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Preference {
    /// The zone that comes first. Empty: as in the topology.
    pub first: String,
    /// The zone that comes last. Empty: as in the topology.
    pub avoided: String,
}

/// A planned operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Operation {
    /// A random number.
    pub id: u64,
    /// The epoch that it began in.
    pub epoch: u64,
    /// The recorded time at which it ends by itself.
    pub until_us: i64,
    /// A description for people.
    pub what: String,
}

/// What planned operations have left in the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Operations {
    /// Where leadership belongs.
    pub preference: Preference,
    last: Option<Operation>,
}

impl Operations {
    /// The operation that is under way in `epoch` at this time.
    #[must_use]
    pub fn running(&self, epoch: u64, now_us: i64) -> Option<&Operation> {
        self.last.as_ref().filter(|last| last.epoch == epoch && now_us < last.until_us)
    }

    /// Begins or extends an operation. If its time is over at `now_us`, this ends it.
    ///
    /// # Errors
    /// OPERATION_RUNNING: another one is under way.
    pub(crate) fn set(&mut self, next: Operation, now_us: i64) -> Result<(), Refusal> {
        if let Some(other) = self.running(next.epoch, now_us).filter(|running| running.id != next.id) {
            let seconds = (other.until_us - now_us) / 1_000_000 + 1;
            let why = format!("{} is under way, for {seconds} s more at most", other.what);
            return Err(Refusal::new(Reason::OperationRunning, "", why));
        }
        self.last = Some(next).filter(|next| next.until_us > now_us);
        Ok(())
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        put_preference(out, &self.preference);
        out.push(u8::from(self.last.is_some()));
        if let Some(Operation { id, epoch, until_us, what }) = &self.last {
            out.extend_from_slice(&id.to_le_bytes());
            out.extend_from_slice(&epoch.to_le_bytes());
            out.extend_from_slice(&until_us.to_le_bytes());
            put_text(out, what);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let preference = read_preference(reader)?;
        let last = match reader.u8("operation")? {
            0 => None,
            1 => Some(Operation {
                id: reader.u64("id")?,
                epoch: reader.u64("epoch")?,
                until_us: reader.i64("until")?,
                what: read_text(reader)?,
            }),
            _ => return Err(CanonicalError::Invalid { what: "operation" }),
        };
        Ok(Self { preference, last })
    }
}

pub(crate) fn put_preference(out: &mut Vec<u8>, preference: &Preference) {
    put_text(out, &preference.first);
    put_text(out, &preference.avoided);
}

pub(crate) fn read_preference(reader: &mut Reader<'_>) -> Result<Preference, CanonicalError> {
    Ok(Preference { first: read_text(reader)?, avoided: read_text(reader)? })
}
