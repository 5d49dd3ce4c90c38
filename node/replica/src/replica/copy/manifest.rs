//! An offer whose numbers are checked, the places of its files under `incoming/`, and the file `READY`. `storage/FORMAT.md` describes them.
//!
//! Invariant: every path is made of numbers here, so no text of a peer ever names a file.

use prost::Message as _;
use tercet_datadir::rows::table_name;
use tercet_proto::v1;
use tercet_storage::LogPoint;
use tercet_storage::archive::{UnitId, file_name};
use tercet_storage::table::TableId;

use super::policy::Fit;

/// The directory of the files that have arrived.
pub(super) const INCOMING: &str = "incoming";
/// The directory of a group's units, whoever has sent them.
pub(super) const UNITS: &str = "units";

const MAGIC: &[u8; 8] = b"TCREADY1";
/// No index or term comes near this.
const NUMBER_LIMIT: u64 = 1 << 62;

/// Why an offer cannot be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadOffer {
    #[error("its list of {0} is malformed")]
    Malformed(&'static str),
    #[error("its units do not go on from those of this node")]
    OtherUnits,
    #[error("the file READY is damaged")]
    Damaged,
}

/// How a file is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Unit(UnitId),
    Tail(UnitId),
    Table,
    Rows { crc: u32 },
}

/// One file of an offer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct File {
    pub(super) kind: Kind,
    /// What it is asked for by.
    pub(super) name: String,
    /// Where it lies once it is checked.
    pub(super) path: String,
    pub(super) bytes: u64,
}

/// The directory of a group's files that have arrived.
pub(super) fn dir_of(group: u32) -> String {
    format!("{INCOMING}/{group}")
}

/// The directory of the files that only one node has: its tables, rows and tail.
pub(super) fn dir_from(group: u32, node: u64) -> String {
    format!("{INCOMING}/{group}/{node}")
}

pub(super) fn rows_name(offer: u64) -> String {
    format!("{offer}.rows")
}

pub(super) fn tail_name(offer: u64) -> String {
    format!("{offer}.tail")
}

/// See the module's description.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Manifest {
    pub(super) offer: v1::CopyOffer,
    /// The last entry of each term.
    pub(super) history: Vec<LogPoint>,
    /// The entry through which the state is applied.
    pub(super) applied: LogPoint,
    pub(super) units: Vec<File>,
    pub(super) tail: Option<File>,
    pub(super) tables: Vec<File>,
    pub(super) rows: File,
}

impl Manifest {
    pub(super) fn new(offer: v1::CopyOffer) -> Result<Self, BadOffer> {
        let history: Vec<LogPoint> =
            offer.terms.iter().map(|end| LogPoint { term: end.term, index: end.index }).collect();
        let ascends = history.is_sorted_by(|one, next| one.term < next.term && one.index < next.index);
        let is_sound = |last: &LogPoint| {
            ascends && last.term <= offer.vote_term && last.index.max(offer.vote_term) < NUMBER_LIMIT
        };
        let applied = history.last().copied().filter(is_sound).ok_or(BadOffer::Malformed("terms"))?;
        let parts = || offer.units.iter().chain(&offer.tail);
        if parts().any(|part| part.first > part.last || part.last > applied.index)
            || !parts().is_sorted_by(|one, next| one.last + 1 == next.first)
            || offer.tail.as_ref().is_some_and(|tail| tail.last != applied.index)
        {
            return Err(BadOffer::Malformed("units"));
        }
        let (shared, own) =
            (format!("{}/{UNITS}", dir_of(offer.group)), dir_from(offer.group, offer.from_node));
        let file =
            |kind, dir: &str, name: String, bytes| File { kind, path: format!("{dir}/{name}"), name, bytes };
        let id = |part: &v1::OfferedUnit| UnitId::from_slice(&part.id).ok_or(BadOffer::Malformed("units"));
        let unit = |unit: &v1::OfferedUnit| {
            Ok(file(
                Kind::Unit(id(unit)?),
                &shared,
                file_name(unit.first, unit.last, unit.is_head),
                unit.bytes,
            ))
        };
        let tail =
            |tail: &v1::OfferedUnit| Ok(file(Kind::Tail(id(tail)?), &own, tail_name(offer.id), tail.bytes));
        let table = |table: &v1::OfferedTable| {
            let id = table.id.as_ref().try_into().map_err(|_| BadOffer::Malformed("tables"))?;
            Ok(file(Kind::Table, &own, table_name(TableId(u128::from_be_bytes(id))), table.bytes))
        };
        Ok(Self {
            units: offer.units.iter().map(unit).collect::<Result<_, _>>()?,
            tail: offer.tail.as_ref().map(tail).transpose()?,
            tables: offer.tables.iter().map(table).collect::<Result<_, _>>()?,
            rows: file(Kind::Rows { crc: offer.rows_crc }, &own, rows_name(offer.id), offer.rows_bytes),
            history,
            applied,
            offer,
        })
    }

    /// Leaves out what a node holds already. Its log has this `fit`, its units end before `unarchived`, and `newest` is the id of the
    /// last one, if that is known.
    pub(super) fn without_held(
        self,
        fit: Fit,
        unarchived: u64,
        newest: Option<UnitId>,
    ) -> Result<Self, BadOffer> {
        let mut offered = self.offer.units.iter().zip(&self.units);
        let own = offered.find(|(unit, _)| unit.last + 1 == unarchived).map(|(_, file)| file.kind);
        if own.zip(newest).is_some_and(|(offered, own)| offered != Kind::Unit(own)) {
            return Err(BadOffer::OtherUnits);
        }
        let mut offer = self.offer;
        // The node's own archiver makes the units of records that its log holds.
        let lacks_units = offer.units.last().is_some_and(|unit| !fit.reaches(unit.last));
        offer.units.retain(|unit| lacks_units && unit.last >= unarchived);
        if offer.units.first().is_some_and(|unit| unit.first != unarchived) {
            return Err(BadOffer::OtherUnits);
        }
        offer.tail = offer.tail.filter(|_| fit != Fit::Holds);
        Self::new(offer)
    }

    /// All files. Those of the offering node come first, because its offer may end.
    pub(super) fn files(&self) -> impl Iterator<Item = &File> {
        self.tables.iter().chain([&self.rows]).chain(&self.tail).chain(&self.units)
    }

    /// The content of `READY`.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = [MAGIC.as_slice(), &self.offer.encode_to_vec()].concat();
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, BadOffer> {
        let (content, crc) = bytes.split_last_chunk().ok_or(BadOffer::Damaged)?;
        let offer = content.strip_prefix(MAGIC).filter(|_| crc32fast::hash(content).to_le_bytes() == *crc);
        Self::new(offer.and_then(|offer| v1::CopyOffer::decode(offer).ok()).ok_or(BadOffer::Damaged)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(first: u64, last: u64) -> v1::OfferedUnit {
        v1::OfferedUnit {
            first,
            last,
            id: vec![last.to_le_bytes()[0]; 32].into(),
            bytes: 100,
            is_head: false,
        }
    }

    fn offer() -> v1::CopyOffer {
        v1::CopyOffer {
            id: 77,
            group: 1,
            from_node: 3,
            terms: [(0, 0), (2, 35)].map(|(term, index)| v1::PeerLogId { term, index }).into(),
            vote_term: 2,
            units: vec![unit(0, 9), unit(10, 19), unit(20, 29)],
            tail: Some(unit(30, 35)),
            tables: vec![v1::OfferedTable { id: b"../../../../NODE".to_vec().into(), bytes: 4096 }],
            ..Default::default()
        }
    }

    #[test]
    fn a_peer_names_no_path() {
        let manifest = Manifest::new(offer()).unwrap();
        let paths: Vec<&str> = manifest.files().map(|file| file.path.as_str()).collect();
        assert_eq!(
            paths[..3],
            [
                "incoming/1/3/2e2e2f2e2e2f2e2e2f2e2e2f4e4f4445.table",
                "incoming/1/3/77.rows",
                "incoming/1/3/77.tail"
            ]
        );
        assert_eq!(paths[3], format!("incoming/1/units/{}", file_name(0, 9, false)));
    }

    #[test]
    fn an_offer_that_does_not_add_up_is_refused() {
        type Change = fn(&mut v1::CopyOffer);
        let rows: [(&str, Change); 10] = [
            ("terms", |offer| offer.terms.clear()),
            ("terms", |offer| offer.terms.reverse()),
            ("terms", |offer| offer.vote_term = 1),
            ("terms", |offer| offer.vote_term = u64::MAX),
            ("units", |offer| drop(offer.units.remove(1))),
            ("units", |offer| offer.units[2].last = u64::MAX),
            ("units", |offer| offer.units[0].id.truncate(31)),
            ("units", |offer| offer.tail = Some(unit(31, 35))),
            ("units", |offer| offer.tail = Some(unit(30, 34))),
            ("tables", |offer| offer.tables[0].id.clear()),
        ];
        for (row, (list, change)) in rows.into_iter().enumerate() {
            let mut offer = offer();
            change(&mut offer);
            assert_eq!(Manifest::new(offer), Err(BadOffer::Malformed(list)), "row {row}");
        }
    }

    #[test]
    fn only_what_is_missing_is_fetched() {
        let behind = |index| Fit::Behind(Some(LogPoint { term: 2, index }));
        let diverges = Fit::Diverges(LogPoint { term: 2, index: 25 });
        for (what, fit, unarchived, newest, expected) in [
            ("an empty node", Fit::Behind(None), 0, None, Ok((vec![0, 10, 20], true))),
            ("one unit is here", behind(14), 10, Some(9), Ok((vec![10, 20], true))),
            ("its archiver is behind", diverges, 0, None, Ok((vec![0, 10, 20], true))),
            ("the log holds all units", behind(29), 10, Some(9), Ok((vec![], true))),
            ("only the index is lost", Fit::Holds, 30, Some(29), Ok((vec![], false))),
            ("it has archived more", Fit::Holds, 40, Some(39), Ok((vec![], false))),
            ("another unit", behind(14), 10, Some(8), Err(BadOffer::OtherUnits)),
            ("another cut", behind(14), 12, Some(11), Err(BadOffer::OtherUnits)),
        ] {
            let newest = newest.and_then(|byte: u8| UnitId::from_slice(&[byte; 32]));
            let left = Manifest::new(offer()).unwrap().without_held(fit, unarchived, newest);
            let firsts = |left: &Manifest| left.offer.units.iter().map(|unit| unit.first).collect::<Vec<_>>();
            assert_eq!(left.map(|left| (firsts(&left), left.tail.is_some())), expected, "{what}");
        }
    }

    #[test]
    fn damage_to_any_byte_of_ready_is_noticed() {
        let manifest = Manifest::new(offer()).unwrap();
        let bytes = manifest.encode();
        assert_eq!(Manifest::decode(&bytes), Ok(manifest));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(Manifest::decode(&changed), Err(BadOffer::Damaged));
            assert_eq!(Manifest::decode(&bytes[..at]), Err(BadOffer::Damaged));
        }
    }
}
