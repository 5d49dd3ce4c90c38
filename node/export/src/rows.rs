//! The two tables, and the rows that an entry gives. Pure.
//!
//! Invariants: no column is unsigned or floating, and amounts are decimals, so every engine sums them exactly; the sum of `effect`
//! is an account's balance; what is empty in an entry is null.

use std::collections::BTreeMap;

use jiff::civil::Date;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::json::to_json;
use tercet_proto::v1::{self, posting::Side};

/// The digits of `amount` and `effect` after the point: the most that a currency has.
const SCALE: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Table {
    Entries,
    Postings,
}

impl Table {
    pub(crate) const ALL: [Self; 2] = [Self::Entries, Self::Postings];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Entries => "entries",
            Self::Postings => "postings",
        }
    }

    /// In Parquet's notation, and in the order of the rows below. Columns are only ever added at the end.
    pub(crate) const fn schema(self) -> &'static str {
        match self {
            Self::Entries => {
                "message entries {
                    required int64 seq;
                    required binary key (STRING);
                    required binary kind (STRING);
                    required int32 business_date (DATE);
                    required int32 accounting_date (DATE);
                    required int64 session;
                    required int64 recorded_at (TIMESTAMP(MICROS,true));
                    optional binary author (STRING);
                    optional binary refused (STRING);
                    optional binary message_id (STRING);
                    optional binary instruction_id (STRING);
                    optional binary end_to_end_id (STRING);
                    optional binary transaction_id (STRING);
                    optional binary clearing_system_reference (STRING);
                    optional binary uetr (STRING);
                    optional binary link_relation (STRING);
                    optional binary link_key (STRING);
                    optional binary link_content_hash (STRING);
                    optional int32 expires_on (DATE);
                    optional binary body (STRING);
                    optional binary payload;
                    required binary content_hash (STRING);
                    required binary entry_hash (STRING);
                    required binary chain_hash (STRING);
                }"
            }
            Self::Postings => {
                "message postings {
                    required int64 seq;
                    required int32 line;
                    required binary account (STRING);
                    required binary side (STRING);
                    required binary currency (STRING);
                    required fixed_len_byte_array(9) amount_minor (DECIMAL(19,0));
                    optional fixed_len_byte_array(10) amount (DECIMAL(23,4));
                    required fixed_len_byte_array(10) effect (DECIMAL(23,4));
                    required fixed_len_byte_array(9) effect_minor (DECIMAL(19,0));
                }"
            }
        }
    }
}

/// A value of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cell<'a> {
    Null,
    Int(i32),
    Long(i64),
    /// Without its point.
    Decimal(i128),
    Bytes(&'a [u8]),
    /// Bytes that are stored in hexadecimal.
    Hex(&'a [u8]),
}

fn bytes(value: &[u8]) -> Cell<'_> {
    if value.is_empty() { Cell::Null } else { Cell::Bytes(value) }
}

fn text(value: &str) -> Cell<'_> {
    bytes(value.as_bytes())
}

/// Days since 1970.
fn days(date: &str) -> Cell<'static> {
    let days = || {
        let date: Date = BusinessDate::parse(date).and_then(|_| date.parse().ok())?;
        i32::try_from(date.duration_since(Date::constant(1970, 1, 1)).as_hours() / 24).ok()
    };
    days().map_or(Cell::Null, Cell::Int)
}

/// The date that an entry counts for: its session's, or its own in a journal without sessions.
pub(crate) fn accounting_date<'a>(stored: &'a v1::StoredEntry, entry: &'a v1::Entry) -> &'a str {
    if stored.accounting_date.is_empty() { &entry.business_date } else { &stored.accounting_date }
}

/// The part of an entry that only its kind has, as protobuf JSON. Empty: there is none.
pub(crate) fn body(entry: &v1::Entry) -> String {
    let only = entry.body.clone().map(|body| v1::Entry { body: Some(body), ..Default::default() });
    only.and_then(|only| to_json(&only, "tercet.v1.Entry").ok()).unwrap_or_default()
}

pub(crate) fn entry_row<'a>(
    stored: &'a v1::StoredEntry,
    entry: &'a v1::Entry,
    body: &'a str,
) -> [Cell<'a>; 24] {
    let reference = |field: fn(&v1::References) -> &str| {
        entry.references.as_ref().map_or(Cell::Null, |all| text(field(all)))
    };
    let link = |field: fn(&v1::Link) -> Cell<'_>| entry.link.as_deref().map_or(Cell::Null, field);
    [
        Cell::Long(stored.seq.cast_signed()),
        text(&entry.key),
        text(entry.kind().as_str_name()),
        days(&entry.business_date),
        days(accounting_date(stored, entry)),
        Cell::Long(stored.session.into()),
        Cell::Long(stored.recorded_at_us),
        text(&stored.author),
        stored.refused.as_ref().map_or(Cell::Null, |refused| text(&refused.reason)),
        reference(|all| &all.message_id),
        reference(|all| &all.instruction_id),
        reference(|all| &all.end_to_end_id),
        reference(|all| &all.transaction_id),
        reference(|all| &all.clearing_system_reference),
        reference(|all| &all.uetr),
        link(|link| text(link.relation().as_str_name())),
        link(|link| text(&link.key)),
        link(|link| Cell::Hex(&link.content_hash)),
        days(&entry.expires_on),
        text(body),
        bytes(&entry.payload),
        Cell::Hex(&stored.content_hash),
        Cell::Hex(&stored.entry_hash),
        Cell::Hex(&stored.chain_hash),
    ]
}

/// The minor-unit digits of a journal's currencies.
pub(crate) struct Digits(BTreeMap<String, u32>);

impl Digits {
    pub(crate) fn of(journal: &v1::Journal) -> Self {
        Self(journal.currencies.iter().map(|currency| (currency.code.clone(), currency.digits())).collect())
    }

    /// An amount with [`SCALE`] digits. None: nobody knows the currency, for which the entry was refused.
    fn scaled(&self, posting: &v1::Posting) -> Option<i128> {
        let of_iso = || CurrencySpec::of_iso(&posting.currency).map(|spec| spec.digits.into());
        let digits = self.0.get(&posting.currency).copied().or_else(of_iso)?;
        Some(i128::from(posting.amount) * 10_i128.pow(SCALE.checked_sub(digits)?))
    }
}

pub(crate) fn posting_rows<'a>(
    stored: &'a v1::StoredEntry,
    entry: &'a v1::Entry,
    digits: &'a Digits,
) -> impl Iterator<Item = [Cell<'a>; 9]> {
    let counts = i128::from(stored.refused.is_none() && entry.kind().moves_balances());
    entry.postings.iter().zip(1..).map(move |(posting, line)| {
        let sign = if posting.side() == Side::Debit { -counts } else { counts };
        let amount = digits.scaled(posting);
        [
            Cell::Long(stored.seq.cast_signed()),
            Cell::Int(line),
            text(&posting.account),
            text(posting.side().as_str_name()),
            text(&posting.currency),
            Cell::Decimal(posting.amount.into()),
            amount.map_or(Cell::Null, Cell::Decimal),
            if sign == 0 {
                Cell::Decimal(0)
            } else {
                amount.map_or(Cell::Null, |amount| Cell::Decimal(sign * amount))
            },
            Cell::Decimal(sign * i128::from(posting.amount)),
        ]
    })
}

#[cfg(test)]
mod tests {
    use tercet_proto::v1::entry::Kind;

    use super::*;

    #[test]
    fn only_what_moves_a_balance_has_an_effect() {
        let digits = Digits([("JPY".to_owned(), 0), ("KWD".to_owned(), 3)].into());
        let most = i128::from(i64::MAX) * 10_000;
        for (kind, is_refused, side, currency, amount, scaled, effect) in [
            (Kind::Payment, false, Side::Debit, "JPY", i64::MAX, Some(most), -most),
            (Kind::Reversal, false, Side::Credit, "KWD", 1, Some(10), 10),
            (Kind::Hold, false, Side::Credit, "KWD", 1, Some(10), 0),
            (Kind::Payment, true, Side::Debit, "EUR", 1, Some(100), 0),
            (Kind::Payment, true, Side::Debit, "QQQ", 1, None, 0),
        ] {
            let posting =
                v1::Posting { account: "a".into(), side: side.into(), amount, currency: currency.into() };
            let entry = v1::Entry { kind: kind.into(), postings: vec![posting], ..Default::default() };
            let stored =
                v1::StoredEntry { refused: is_refused.then(v1::Refusal::default), ..Default::default() };
            let row = posting_rows(&stored, &entry, &digits).next().unwrap();
            assert_eq!(
                row[6..8],
                [scaled.map_or(Cell::Null, Cell::Decimal), Cell::Decimal(effect)],
                "{entry:?}"
            );
        }
    }

    #[test]
    fn dates_count_from_1970() {
        assert_eq!(["1970-01-02", "2000-03-01", ""].map(days), [Cell::Int(1), Cell::Int(11_017), Cell::Null]);
    }
}
