//! The bodies of SETTLEMENT, DAY_SEAL and AMENDMENT entries.
//!
//! Invariant: reading accepts exactly the bytes that writing produces.
//!
//! ```text
//! SETTLEMENT   session u32, currency 3 bytes, stage u8 (1 prepared, 2 final, 3 retracted, 4 corrected), reference text8
//! DAY_SEAL     date u32, day hash 32, previous day hash 32
//! AMENDMENT    rules u8 (1 session caps, 2 unique references, 4 settlement by account, 8 hold time-out, 16 release of inherited holds,
//!              32 production, only with 1, 2 and 4; 64 own time-outs), currencies u8 count, each: code 3 bytes, digits u8; with 8: seconds u32;
//!              with 32: edition u8 (1)
//! ```

use bytes::Bytes;

use super::rules::{currency_code, is_printable, put_short_text};
use super::{BusinessDate, CanonicalError, CurrencySpec, HASH_BYTES, Hash, Reader};
use crate::limits::{MAX_CURRENCIES, MAX_CURRENCY_DIGITS, MAX_HOLD_TIMEOUT_SECONDS, MAX_REFERENCE_CHARS};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::quote;
use crate::v1;
use crate::v1::entry::Kind;
use crate::v1::settlement::Stage;

impl Kind {
    /// Whether entries of this kind need level 2.
    #[must_use]
    pub const fn needs_level_two(self) -> bool {
        matches!(self, Self::Settlement | Self::DaySeal | Self::Amendment)
    }

    /// Whether the postings of a booked entry of this kind move balances. Those of a hold only reserve.
    #[must_use]
    pub const fn moves_balances(self) -> bool {
        !matches!(self, Self::Hold)
    }
}

impl Stage {
    /// Whether it corrects a FINAL, which needs level 3.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_correction(self) -> bool {
        matches!(self, Self::Retracted | Self::Corrected)
    }
}

/// The body of a SETTLEMENT entry, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SettlementView<'a> {
    /// The session that is settled.
    pub session: u32,
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// Never unspecified.
    pub stage: Stage,
    /// Its name in the system that moves the money. Empty only if it is PREPARED.
    pub reference: &'a str,
}

fn is_settlement_reference(text: &str, stage: Stage) -> bool {
    (stage == Stage::Prepared || !text.is_empty())
        && text.chars().count() <= MAX_REFERENCE_CHARS
        && is_printable(text)
}

fn stage_of(number: i32) -> Option<Stage> {
    Stage::try_from(number).ok().filter(|stage| *stage != Stage::Unspecified)
}

fn check_currency(code: &str, field: String) -> Result<[u8; 3], Refusal> {
    currency_code(code.as_bytes()).ok_or_else(|| {
        Refusal::new(Reason::CurrencyInvalid, field, format!("{} is not three capital letters", quote(code)))
    })
}

impl<'a> SettlementView<'a> {
    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "settlement" };
        let session = reader.u32("settlement")?;
        let currency = currency_code(reader.bytes(3, "settlement")?).ok_or(INVALID)?;
        let stage = stage_of(reader.u8("settlement")?.into()).ok_or(INVALID)?;
        let reference = reader.short_text("settlement")?;
        let is_valid = session > 0 && is_settlement_reference(reference, stage);
        is_valid.then_some(Self { session, currency, stage, reference }).ok_or(INVALID)
    }

    /// Whether its entry may have a posting in this currency.
    pub(super) fn allows(&self, currency: &[u8]) -> bool {
        matches!(self.stage, Stage::Final | Stage::Retracted) && currency == self.currency
    }

    pub(super) fn write(
        body: &v1::Settlement,
        postings: &[super::PostingFields<'_>],
        out: &mut Vec<u8>,
    ) -> Result<(), Refusal> {
        let needed =
            |field: &str, what: &str| Refusal::new(Reason::KindInvalid, field, format!("{what} is needed"));
        if body.session == 0 {
            return Err(needed("settlement.session", "the number of the session that is settled"));
        }
        let currency = check_currency(&body.currency, "settlement.currency".into())?;
        let stage = stage_of(body.stage).ok_or_else(|| needed("settlement.stage", "PREPARED or FINAL"))?;
        if !is_settlement_reference(&body.reference, stage) {
            let why =
                format!("{} is not 1 to 35 characters without a control character", quote(&body.reference));
            return Err(Refusal::new(Reason::ReferenceInvalid, "settlement.reference", why));
        }
        let view = SettlementView { session: body.session, currency, stage, reference: &body.reference };
        if let Some(at) = postings.iter().position(|posting| !view.allows(posting.currency.as_bytes())) {
            let why =
                format!("only the stages FINAL and RETRACTED have postings, and only in {}", body.currency);
            return Err(Refusal::new(Reason::PostingsInvalid, format!("postings[{at}]"), why));
        }
        out.extend_from_slice(&body.session.to_le_bytes());
        out.extend_from_slice(&currency);
        out.push(stage as u8);
        put_short_text(out, &body.reference);
        Ok(())
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::Settlement {
        v1::Settlement {
            session: self.session,
            currency: String::from_utf8_lossy(&self.currency).into_owned(),
            stage: self.stage.into(),
            reference: self.reference.to_owned(),
        }
    }
}

/// The body of a DAY_SEAL entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SealView {
    /// The date that is sealed.
    pub date: BusinessDate,
    /// The SHA-256 of its day record.
    pub day_hash: Hash,
    /// That of the date before. Zeros: there is none.
    pub previous_day_hash: Hash,
}

impl SealView {
    pub(super) fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let date = BusinessDate::from_number(reader.u32("seal")?)?;
        Ok(Self { date, day_hash: reader.array("seal")?, previous_day_hash: reader.array("seal")? })
    }

    /// Validates a client's seal.
    ///
    /// # Errors
    /// A [`Refusal`] that names the field, relative to the entry.
    pub fn from_proto(body: &v1::DaySeal) -> Result<Self, Refusal> {
        let hash = |field: &str, bytes: &[u8]| {
            let why = format!("{} bytes, and a hash has {HASH_BYTES}", bytes.len());
            Hash::try_from(bytes).map_err(|_| Refusal::new(Reason::KindInvalid, field, why))
        };
        Ok(Self {
            date: BusinessDate::of_field("day_seal.date", &body.date)?,
            day_hash: hash("day_seal.day_hash", &body.day_hash)?,
            previous_day_hash: hash("day_seal.previous_day_hash", &body.previous_day_hash)?,
        })
    }

    pub(super) fn write(body: &v1::DaySeal, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let seal = Self::from_proto(body)?;
        out.extend_from_slice(&seal.date.number().to_le_bytes());
        out.extend_from_slice(&seal.day_hash);
        out.extend_from_slice(&seal.previous_day_hash);
        Ok(())
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::DaySeal {
        v1::DaySeal {
            date: self.date.to_string(),
            day_hash: Bytes::copy_from_slice(&self.day_hash),
            previous_day_hash: Bytes::copy_from_slice(&self.previous_day_hash),
        }
    }
}

/// The bit of a production journal, with those of the rules that it includes.
const PRODUCTION_RULES: u8 = 32 | 4 | 2 | 1;
/// What `production` means never changes. Further rules would be another edition.
const PRODUCTION_EDITION: u8 = 1;
/// The bit which says that a byte with the following bits ends the body.
const MORE_RULES: u8 = 128;
const ALL_RULES: u8 = 1;
const KEEPS_UNLIMITED: u8 = 2;
const RAISES_CLASS: u8 = 4;

/// Whether these bits may stand together in an amendment that adds so many currencies.
const fn are_compatible(rules: u8, more: u8, currencies: usize) -> bool {
    if more & ALL_RULES == 0 {
        more & !RAISES_CLASS == 0
    } else {
        more <= ALL_RULES | KEEPS_UNLIMITED | RAISES_CLASS && rules == MORE_RULES && currencies == 0
    }
}

/// The body of an AMENDMENT entry, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AmendmentView<'a> {
    /// Whether it turns session caps on.
    pub session_caps: bool,
    /// Whether it turns unique references on.
    #[doc(hidden)]
    pub unique_references: bool,
    /// Whether it has FINAL checked account by account.
    #[doc(hidden)]
    pub settle_by_account: bool,
    /// The time-out of later holds, if it sets one. 0: they have none.
    #[doc(hidden)]
    pub hold_timeout_seconds: Option<u32>,
    /// Whether it lets inherited and salvaged holds time out.
    #[doc(hidden)]
    pub release_inherited_holds: bool,
    /// Whether it makes the journal a production journal.
    #[doc(hidden)]
    pub production: bool,
    /// Whether it lets holds state their own time-out.
    #[doc(hidden)]
    pub own_hold_timeouts: bool,
    /// Whether it gives the journal every rule.
    pub all_rules: bool,
    /// Whether the accounts without a floor stay without one then.
    pub keeps_unlimited: bool,
    /// Whether it raises the journal's class to `geo`.
    pub raises_class: bool,
    currencies: &'a [[u8; 4]],
}

impl<'a> AmendmentView<'a> {
    /// The currencies that it adds, in the client's order.
    pub fn currencies(&self) -> impl Iterator<Item = CurrencySpec> + 'a {
        self.currencies.iter().map(|&[a, b, c, digits]| CurrencySpec { code: [a, b, c], digits })
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        let (rules, count) = (reader.u8("amendment")?, usize::from(reader.u8("amendment")?));
        let (currencies, _) = reader.bytes(4 * count, "amendment")?.as_chunks::<4>();
        let is_valid = |(at, one): (usize, &[u8; 4])| {
            currency_code(&one[..3]).is_some()
                && u32::from(one[3]) <= MAX_CURRENCY_DIGITS
                && currencies[..at].iter().all(|before| before[..3] != one[..3])
        };
        let has_content = rules > 0 || count > 0;
        let hold_timeout_seconds = (rules & 8 != 0).then(|| reader.u32("amendment")).transpose()?;
        let production = rules & 32 != 0;
        let edition = production.then(|| reader.u8("amendment")).transpose()?;
        let more = (rules & MORE_RULES != 0).then(|| reader.u8("amendment")).transpose()?;
        if more.is_some_and(|more| more == 0 || !are_compatible(rules, more, count))
            || production
                && (rules & PRODUCTION_RULES != PRODUCTION_RULES || edition != Some(PRODUCTION_EDITION))
            || hold_timeout_seconds > Some(MAX_HOLD_TIMEOUT_SECONDS)
            || !has_content
            || count > MAX_CURRENCIES
            || !currencies.iter().enumerate().all(is_valid)
        {
            return Err(CanonicalError::Invalid { what: "amendment" });
        }
        let [session_caps, unique_references, settle_by_account, release_inherited_holds] =
            [1, 2, 4, 16].map(|bit| rules & bit != 0);
        let [all_rules, keeps_unlimited, raises_class] =
            [ALL_RULES, KEEPS_UNLIMITED, RAISES_CLASS].map(|bit| more.unwrap_or(0) & bit != 0);
        Ok(Self {
            session_caps,
            unique_references,
            settle_by_account,
            hold_timeout_seconds,
            release_inherited_holds,
            production,
            own_hold_timeouts: rules & 64 != 0,
            all_rules,
            keeps_unlimited,
            raises_class,
            currencies,
        })
    }

    /// Digits that are named are not compared with ISO 4217 here: a stored entry must encode alike when that list has changed.
    pub(super) fn write(body: &v1::Amendment, out: &mut Vec<u8>) -> Result<(), Refusal> {
        let added = &body.add_currencies;
        let raises_class = body.default_class() == v1::DurabilityClass::Geo;
        if body.default_class != 0 && !raises_class {
            let why = "a journal's class can only be raised, to GEO";
            return Err(Refusal::new(Reason::ClassInvalid, "amendment.default_class", why));
        }
        let bit = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
        let more = bit(body.all_rules, ALL_RULES)
            | bit(body.keeps_unlimited, KEEPS_UNLIMITED)
            | bit(raises_class, RAISES_CLASS);
        let rules = u8::from(body.session_caps)
            | u8::from(body.unique_references) << 1
            | u8::from(body.settle_by_account) << 2
            | u8::from(body.hold_timeout_seconds.is_some()) << 3
            | u8::from(body.release_inherited_holds) << 4
            | u8::from(body.own_hold_timeouts) << 6
            | bit(body.production, PRODUCTION_RULES)
            | bit(more != 0, MORE_RULES);
        if !are_compatible(rules, more, added.len()) {
            let why = "keeps_unlimited needs all_rules, and only it and default_class may stand beside that";
            return Err(Refusal::new(Reason::KindInvalid, "amendment", why));
        }
        if body.hold_timeout_seconds > Some(MAX_HOLD_TIMEOUT_SECONDS) {
            let why = format!(
                "a time-out is at most {MAX_HOLD_TIMEOUT_SECONDS} seconds; give longer holds an expires_on"
            );
            return Err(Refusal::new(Reason::KindInvalid, "amendment.hold_timeout_seconds", why));
        }
        if added.is_empty() && rules == 0 {
            return Err(Refusal::new(Reason::KindInvalid, "amendment", "it changes nothing"));
        }
        let invalid = |field: &str, why: String| Refusal::new(Reason::CurrenciesInvalid, field, why);
        let count = u8::try_from(added.len()).ok().filter(|_| added.len() <= MAX_CURRENCIES);
        let too_many =
            || invalid("amendment.add_currencies", format!("there are more than {MAX_CURRENCIES}"));
        out.extend([rules, count.ok_or_else(too_many)?]);
        for (at, currency) in added.iter().enumerate() {
            let field = format!("amendment.add_currencies[{at}]");
            let code = check_currency(&currency.code, format!("{field}.code"))?;
            if added[..at].iter().any(|before| before.code == currency.code) {
                return Err(invalid(&field, format!("{} stands there twice", currency.code)));
            }
            let digits = match currency.digits {
                Some(digits) => u8::try_from(digits).ok().filter(|_| digits <= MAX_CURRENCY_DIGITS),
                None => CurrencySpec::of_iso(&currency.code).map(|known| known.digits),
            };
            let why = format!("say how many digits {} has: 0 to {MAX_CURRENCY_DIGITS}", currency.code);
            out.extend_from_slice(&code);
            out.push(digits.ok_or_else(|| invalid(&format!("{field}.digits"), why))?);
        }
        out.extend(body.hold_timeout_seconds.into_iter().flat_map(u32::to_le_bytes));
        out.extend(body.production.then_some(PRODUCTION_EDITION));
        out.extend((more != 0).then_some(more));
        Ok(())
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::Amendment {
        let add_currencies = self.currencies().map(|currency| currency.to_proto()).collect();
        let Self {
            session_caps,
            unique_references,
            settle_by_account,
            hold_timeout_seconds,
            release_inherited_holds,
            production,
            ..
        } = *self;
        v1::Amendment {
            add_currencies,
            session_caps,
            unique_references,
            settle_by_account,
            hold_timeout_seconds,
            release_inherited_holds,
            production,
            own_hold_timeouts: self.own_hold_timeouts,
            all_rules: self.all_rules,
            keeps_unlimited: self.keeps_unlimited,
            default_class: if self.raises_class { v1::DurabilityClass::Geo.into() } else { 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::canonical::{EntryView, encode_entry};
    use crate::v1::entry::Body;
    use crate::v1::posting::Side;

    fn entry(body: Body, postings: &[(Side, &str)]) -> v1::Entry {
        let kind = match body {
            Body::Settlement(_) => Kind::Settlement,
            Body::DaySeal(_) => Kind::DaySeal,
            Body::Hold(_) => Kind::Hold,
            _ => Kind::Amendment,
        };
        let posting = |&(side, currency): &(Side, &str)| v1::Posting {
            account: "A".into(),
            side: side.into(),
            amount: 5,
            currency: currency.into(),
        };
        v1::Entry {
            key: "k".into(),
            kind: kind.into(),
            business_date: "2026-01-05".into(),
            postings: postings.iter().map(posting).collect(),
            body: Some(body),
            ..v1::Entry::default()
        }
    }

    fn settlement(session: u32, stage: Stage, reference: &str) -> Body {
        let (currency, reference) = ("CNY".into(), reference.into());
        Body::Settlement(Box::new(v1::Settlement { session, currency, stage: stage.into(), reference }))
    }

    fn seal(hash: &'static [u8]) -> Body {
        let (day_hash, previous_day_hash) = (hash.into(), vec![0; 32].into());
        Body::DaySeal(Box::new(v1::DaySeal { date: "2026-01-02".into(), day_hash, previous_day_hash }))
    }

    fn amendment(session_caps: bool, currencies: &[(&str, Option<u32>)]) -> Body {
        let currency = |&(code, digits): &(&str, _)| v1::Currency { code: code.into(), digits };
        let add_currencies = currencies.iter().map(currency).collect();
        Body::Amendment(Box::new(v1::Amendment { add_currencies, session_caps, ..Default::default() }))
    }

    fn timeout(timeout_seconds: u32) -> Body {
        Body::Hold(Box::new(v1::HoldTerms { timeout_seconds }))
    }

    const CNY: [(Side, &str); 2] = [(Side::Debit, "CNY"), (Side::Credit, "CNY")];

    /// These bytes are hashed, so they never change.
    #[test]
    fn bodies_have_the_bytes_of_wire_md_and_are_read_back() {
        let sealed = [&[0x06, 0x25, 0x35, 0x01][..], &[7; 32], &[0; 32]].concat();
        let permit = v1::Amendment { own_hold_timeouts: true, ..Default::default() };
        for (entry, body) in [
            (entry(settlement(3, Stage::Prepared, ""), &[]), &b"\x03\0\0\0CNY\x01\0"[..]),
            (entry(settlement(3, Stage::Final, "R1"), &CNY), b"\x03\0\0\0CNY\x02\x02R1"),
            (entry(settlement(3, Stage::Final, "R1"), &[]), b"\x03\0\0\0CNY\x02\x02R1"),
            (entry(settlement(3, Stage::Retracted, "R1"), &CNY), b"\x03\0\0\0CNY\x03\x02R1"),
            (entry(settlement(3, Stage::Corrected, "R2"), &[]), b"\x03\0\0\0CNY\x04\x02R2"),
            (entry(seal(&[7; 32]), &[]), &sealed),
            (entry(timeout(86_400), &CNY), b"\x80\x51\x01\0"),
            (entry(Body::Amendment(Box::new(permit)), &[]), b"\x40\0"),
            (entry(amendment(true, &[("USD", Some(2)), ("XAU", Some(4))]), &[]), b"\x01\x02USD\x02XAU\x04"),
        ] {
            let mut bytes = Vec::new();
            encode_entry(&entry, &mut bytes).unwrap();
            let length = u16::try_from(body.len()).unwrap().to_le_bytes();
            assert!(bytes.ends_with(&[&[4], &length[..], body, &[0; 4]].concat()), "{entry:?}: {bytes:x?}");
            assert_eq!(EntryView::parse(&bytes).unwrap().0.to_proto(), entry);
        }
    }

    #[test]
    fn a_faulty_body_is_refused_with_its_field() {
        let in_euros = [(Side::Debit, "EUR"), (Side::Credit, "EUR")];
        for (entry, field) in [
            (entry(settlement(0, Stage::Prepared, ""), &[]), "settlement.session"),
            (entry(settlement(1, Stage::Unspecified, ""), &[]), "settlement.stage"),
            (entry(settlement(1, Stage::Final, ""), &[]), "settlement.reference"),
            (entry(settlement(1, Stage::Final, &"r".repeat(36)), &[]), "settlement.reference"),
            (entry(settlement(1, Stage::Prepared, ""), &CNY), "postings[0]"),
            (entry(settlement(1, Stage::Final, "R"), &in_euros), "postings[0]"),
            (entry(settlement(1, Stage::Corrected, "R"), &CNY), "postings[0]"),
            (entry(seal(&[7; 31]), &[]), "day_seal.day_hash"),
            (entry(seal(&[7; 32]), &CNY), "postings"),
            (entry(timeout(0), &CNY), "hold.timeout_seconds"),
            (entry(timeout(86_401), &CNY), "hold.timeout_seconds"),
            (v1::Entry { expires_on: "2026-01-05".into(), ..entry(timeout(1), &CNY) }, "expires_on"),
            (v1::Entry { kind: Kind::Payment.into(), ..entry(timeout(1), &CNY) }, "kind"),
            (entry(amendment(false, &[]), &[]), "amendment"),
            (entry(amendment(false, &[("XAU", None)]), &[]), "amendment.add_currencies[0].digits"),
            (entry(amendment(false, &[("USD", None), ("USD", None)]), &[]), "amendment.add_currencies[1]"),
        ] {
            assert_eq!(encode_entry(&entry, &mut Vec::new()).unwrap_err().field, field, "{entry:?}");
        }
    }
}
