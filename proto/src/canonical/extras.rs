//! What some kinds of entries have beside postings: a link to another entry, an expiry date, and a body of their own.
//!
//! Invariants: the kind alone decides which of them an entry has, except that a HOLD has an expiry date, a body or neither; encoding and parsing
//! share that rule ([`Shape`]); a value that was parsed can be read again without an error.
//!
//! ```text
//! extras u8 (bits: 1 link, 2 expiry date, 4 body), then those that are there
//! link         relation u8, key u16 length + UTF-8, content hash 32
//! expiry date  u32
//! body         u16 length, then by kind
//!   ACCOUNT    account text8, normal side u8, role u8, status u8, participant text8,
//!              limits u8 count, each: currency 3 bytes, u8 (bits: 1 floor, 2 ceiling), i64 for each of them
//!   CUTOFF     closing u32, next u32, session u32
//!   SESSION    number u32
//!   HOLD       time-out in seconds u32
//!   SETTLEMENT, DAY_SEAL, AMENDMENT: clearing.rs
//! ```

mod bodies;

use self::bodies::{is_timeout, write_rule, write_timeout};
use super::clearing::{AmendmentView, SealView, SettlementView};
use super::rules::{currency_code, is_name, name_fault};
use super::{BusinessDate, CanonicalError, EntryFields, HASH_BYTES, Hash, LinkFields, PostingFields, Reader};
use crate::limits::{MAX_ACCOUNT_BYTES, MAX_CURRENCIES, MAX_KEY_BYTES, MAX_PARTICIPANT_BYTES};
use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::text::quote;
use crate::v1;
use crate::v1::account_rule::{Role, Status};
use crate::v1::entry::{Body, Kind};
use crate::v1::link::Relation;
use crate::v1::posting::Side;

const LINK: u8 = 1;
const EXPIRY: u8 = 2;
const BODY: u8 = 4;

const FLOOR: u8 = 1;
const CEILING: u8 = 2;

/// What entries of a kind have.
#[derive(Debug, Clone, Copy)]
pub(super) struct Shape {
    /// Whether they have postings.
    pub(super) has_postings: bool,
    /// Whether they may have none.
    pub(super) may_be_empty: bool,
    /// The relations that their link may have. Empty: they have no link.
    links: &'static [Relation],
    may_expire: bool,
    has_body: bool,
}

impl Shape {
    /// None: it is no kind.
    pub(super) const fn of(kind: Kind) -> Option<Self> {
        let plain =
            Self { has_postings: true, may_be_empty: false, links: &[], may_expire: false, has_body: false };
        let empty = Self { has_postings: false, may_be_empty: true, ..plain };
        let control = Self { has_body: true, ..empty };
        Some(match kind {
            Kind::Payment | Kind::Adjustment => plain,
            Kind::Note => empty,
            Kind::Reversal => Self { links: &[Relation::Reverses, Relation::Returns], ..plain },
            Kind::Hold => Self { may_expire: true, ..plain },
            Kind::Post => Self { links: &[Relation::Posts], ..plain },
            Kind::Void => Self { links: &[Relation::Voids], ..empty },
            Kind::Account | Kind::Cutoff | Kind::Session | Kind::DaySeal | Kind::Amendment => control,
            Kind::Settlement => Self { has_postings: true, ..control },
            Kind::Unspecified => return None,
        })
    }

    /// The bits that an entry of this kind must have, and those that it may have.
    fn flags(self) -> (u8, u8) {
        let must = if self.links.is_empty() { 0 } else { LINK } | if self.has_body { BODY } else { 0 };
        (must, must | if self.may_expire { EXPIRY | BODY } else { 0 })
    }
}

/// A link, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkView<'a> {
    /// How the entry is about the other one.
    pub relation: Relation,
    /// The other one's key.
    pub key: &'a str,
    /// The other one's content hash.
    pub content_hash: Hash,
}

/// The rule of an ACCOUNT entry, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccountRuleView<'a> {
    /// The account.
    pub account: &'a str,
    /// Unspecified: not named.
    pub normal_side: Side,
    /// Unspecified: not named.
    pub role: Role,
    /// Unspecified: not named.
    pub status: Status,
    /// Empty: not named.
    pub participant: &'a str,
    limits: &'a [u8],
    limit_count: u8,
}

/// The limits of an account in one currency, in minor units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AccountLimit {
    /// ISO 4217 code.
    pub currency: [u8; 3],
    /// The lowest balance.
    pub floor: Option<i64>,
    /// The highest balance.
    pub ceiling: Option<i64>,
}

impl<'a> AccountRuleView<'a> {
    /// The limits that the rule sets, in the client's order.
    pub fn limits(&self) -> impl Iterator<Item = AccountLimit> + 'a {
        let mut reader = Reader::new(self.limits);
        (0..self.limit_count).map_while(move |_| AccountLimit::read(&mut reader).ok())
    }
}

/// The body of an entry, read in place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyView<'a> {
    /// Of an ACCOUNT entry.
    Account(AccountRuleView<'a>),
    /// Of a CUTOFF entry.
    Cutoff {
        /// The date that ends.
        closing: BusinessDate,
        /// The date that begins.
        next: BusinessDate,
        /// The session that is expected to be open. 0: any.
        session: u32,
    },
    /// Of a SESSION entry: the number of the session that ends.
    Session(u32),
    /// Of a SETTLEMENT entry.
    Settlement(SettlementView<'a>),
    /// Of a DAY_SEAL entry.
    DaySeal(SealView),
    /// Of an AMENDMENT entry.
    Amendment(AmendmentView<'a>),
    /// Of a HOLD entry: its own time-out, in seconds.
    #[doc(hidden)]
    Hold(u32),
}

/// All of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Extras<'a> {
    /// The entry that this one is about.
    pub link: Option<LinkView<'a>>,
    /// The last date on which a hold may be posted.
    pub expires_on: Option<BusinessDate>,
    /// What a control entry says.
    pub body: Option<BodyView<'a>>,
}

impl<'a> Extras<'a> {
    /// The time-out that a hold states for itself, in seconds.
    #[doc(hidden)]
    #[must_use]
    pub const fn timeout_seconds(&self) -> Option<u32> {
        if let Some(BodyView::Hold(seconds)) = self.body { Some(seconds) } else { None }
    }

    /// Passes over the extras of an entry, if they are valid. Most entries have none.
    #[inline]
    pub(super) fn check(
        reader: &mut Reader<'a>,
        kind: Kind,
        date: BusinessDate,
    ) -> Result<(), CanonicalError> {
        if matches!(kind, Kind::Payment | Kind::Adjustment | Kind::Note) && reader.rest().first() == Some(&0)
        {
            return reader.u8("extras").map(drop);
        }
        Self::read(reader, kind, date).map(drop)
    }

    /// Reads the extras of an entry of this kind and business date.
    pub(super) fn read(
        reader: &mut Reader<'a>,
        kind: Kind,
        date: BusinessDate,
    ) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "extras" };
        let flags = reader.u8("extras")?;
        let shape = Shape::of(kind).ok_or(INVALID)?;
        let (must, may) = shape.flags();
        if flags & must != must || flags & !may != 0 || flags & (EXPIRY | BODY) == (EXPIRY | BODY) {
            return Err(INVALID);
        }
        let mut extras = Self::default();
        if flags & LINK != 0 {
            let link = LinkView::read(reader)?;
            extras.link = Some(link).filter(|link| shape.links.contains(&link.relation));
            if extras.link.is_none() {
                return Err(INVALID);
            }
        }
        if flags & EXPIRY != 0 {
            extras.expires_on = Some(BusinessDate::from_number(reader.u32("expiry date")?)?);
        }
        if flags & BODY != 0 {
            let length = reader.u16("body")?;
            let mut body = Reader::new(reader.bytes(length.into(), "body")?);
            extras.body = Some(BodyView::read(&mut body, kind)?);
            if !body.is_empty() {
                return Err(INVALID);
            }
        }
        let closing = match extras.body {
            Some(BodyView::Cutoff { closing, .. }) => closing,
            _ => date,
        };
        if closing != date || extras.expires_on.is_some_and(|expires_on| expires_on < date) {
            return Err(INVALID);
        }
        Ok(extras)
    }

    /// Writes them into the message that a client would send.
    pub(super) fn to_proto(self, entry: &mut v1::Entry) {
        entry.link = self.link.map(|link| Box::new(link.to_proto()));
        entry.expires_on = self.expires_on.map(|date| date.to_string()).unwrap_or_default();
        entry.body = self.body.map(|body| match body {
            BodyView::Account(rule) => Body::Account(Box::new(rule.to_proto())),
            BodyView::Cutoff { closing, next, session } => Body::Cutoff(Box::new(v1::Cutoff {
                closing: closing.to_string(),
                next: next.to_string(),
                session,
            })),
            BodyView::Session(number) => Body::Session(Box::new(v1::SessionClose { number })),
            BodyView::Settlement(settlement) => Body::Settlement(Box::new(settlement.to_proto())),
            BodyView::Hold(timeout_seconds) => Body::Hold(Box::new(v1::HoldTerms { timeout_seconds })),
            BodyView::DaySeal(seal) => Body::DaySeal(Box::new(seal.to_proto())),
            BodyView::Amendment(amendment) => Body::Amendment(Box::new(amendment.to_proto())),
        });
    }
}

impl<'a> LinkView<'a> {
    pub(super) fn to_proto(self) -> v1::Link {
        let content_hash = bytes::Bytes::copy_from_slice(&self.content_hash);
        v1::Link { relation: self.relation.into(), key: self.key.to_owned(), content_hash }
    }

    fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "link" };
        let relation = Relation::try_from(i32::from(reader.u8("link")?)).map_err(|_| INVALID)?;
        let length = reader.u16("link")?;
        let key = std::str::from_utf8(reader.bytes(length.into(), "link")?).map_err(|_| INVALID)?;
        if !is_name(key, MAX_KEY_BYTES) {
            return Err(INVALID);
        }
        Ok(Self { relation, key, content_hash: reader.array("link")? })
    }
}

impl<'a> BodyView<'a> {
    fn read(reader: &mut Reader<'a>, kind: Kind) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "body" };
        match kind {
            Kind::Account => AccountRuleView::read(reader).map(Self::Account),
            Kind::Session => {
                Some(reader.u32("session")?).filter(|&number| number > 0).map(Self::Session).ok_or(INVALID)
            }
            Kind::Cutoff => {
                let mut date = || BusinessDate::from_number(reader.u32("cut-off")?);
                let (closing, next) = (date()?, date()?);
                let session = reader.u32("cut-off")?;
                if next <= closing {
                    return Err(INVALID);
                }
                Ok(Self::Cutoff { closing, next, session })
            }
            Kind::Settlement => SettlementView::read(reader).map(Self::Settlement),
            Kind::Hold => {
                Some(reader.u32("time-out")?).filter(|&it| is_timeout(it)).map(Self::Hold).ok_or(INVALID)
            }
            Kind::DaySeal => SealView::read(reader).map(Self::DaySeal),
            Kind::Amendment => AmendmentView::read(reader).map(Self::Amendment),
            _ => Err(INVALID),
        }
    }
}

impl<'a> AccountRuleView<'a> {
    /// Reads a rule.
    ///
    /// # Errors
    /// Bytes that no encoder writes.
    pub fn read(reader: &mut Reader<'a>) -> Result<Self, CanonicalError> {
        const INVALID: CanonicalError = CanonicalError::Invalid { what: "account rule" };
        let account = reader.short_text("account")?;
        let normal_side = Side::try_from(i32::from(reader.u8("side")?)).map_err(|_| INVALID)?;
        let role = Role::try_from(i32::from(reader.u8("role")?)).map_err(|_| INVALID)?;
        let status = Status::try_from(i32::from(reader.u8("status")?)).map_err(|_| INVALID)?;
        let participant = reader.short_text("participant")?;
        if !is_name(account, MAX_ACCOUNT_BYTES)
            || !(participant.is_empty() || is_name(participant, MAX_PARTICIPANT_BYTES))
        {
            return Err(INVALID);
        }
        let limit_count = reader.u8("limits")?;
        let limits = reader.rest();
        let mut seen: Vec<[u8; 3]> = Vec::new();
        for _ in 0..limit_count {
            let limit = AccountLimit::read(reader)?;
            if seen.contains(&limit.currency) || seen.len() == MAX_CURRENCIES {
                return Err(INVALID);
            }
            seen.push(limit.currency);
        }
        let limits = &limits[..limits.len() - reader.rest().len()];
        Ok(Self { account, normal_side, role, status, participant, limits, limit_count })
    }

    /// Converts it into the message that a client would send.
    #[must_use]
    pub fn to_proto(&self) -> v1::AccountRule {
        v1::AccountRule {
            account: self.account.to_owned(),
            normal_side: self.normal_side.into(),
            participant: self.participant.to_owned(),
            role: self.role.into(),
            status: self.status.into(),
            limits: self.limits().map(|limit| limit.to_proto()).collect(),
        }
    }
}

impl AccountLimit {
    fn read(reader: &mut Reader<'_>) -> Result<Self, CanonicalError> {
        let currency =
            currency_code(reader.bytes(3, "limit")?).ok_or(CanonicalError::Invalid { what: "limit" })?;
        let flags = reader.u8("limit")?;
        let floor = (flags & FLOOR != 0).then(|| reader.i64("limit")).transpose()?;
        let ceiling = (flags & CEILING != 0).then(|| reader.i64("limit")).transpose()?;
        let is_empty = matches!((floor, ceiling), (Some(floor), Some(ceiling)) if floor > ceiling);
        if flags > (FLOOR | CEILING) || is_empty {
            return Err(CanonicalError::Invalid { what: "limit" });
        }
        Ok(Self { currency, floor, ceiling })
    }

    /// Appends its bytes to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.currency);
        let flag = |limit: Option<i64>, flag| if limit.is_some() { flag } else { 0 };
        out.push(flag(self.floor, FLOOR) | flag(self.ceiling, CEILING));
        for limit in self.floor.iter().chain(&self.ceiling) {
            out.extend_from_slice(&limit.to_le_bytes());
        }
    }

    /// Converts it into a message.
    #[must_use]
    pub fn to_proto(&self) -> v1::Limit {
        let currency = String::from_utf8_lossy(&self.currency).into_owned();
        v1::Limit { currency, floor: self.floor, ceiling: self.ceiling }
    }
}

/// Appends the extras of a client's entry to `out`.
pub(super) fn write_extras(
    entry: &EntryFields<'_>,
    (kind, shape, date): (Kind, Shape, BusinessDate),
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    let flags_at = out.len();
    out.push(0);
    let mut flags = 0;
    if let Some(link) = check_link(entry, kind, shape)? {
        flags |= LINK;
        // Every length was checked to be far under its type's maximum.
        out.push(u8::try_from(link.relation).unwrap_or(0));
        out.extend_from_slice(&u16::try_from(link.key.len()).unwrap_or(0).to_le_bytes());
        out.extend_from_slice(link.key.as_bytes());
        out.extend_from_slice(link.content_hash);
    }
    if let Some(expires_on) = check_expiry(entry, shape, date)? {
        flags |= EXPIRY;
        out.extend_from_slice(&expires_on.number().to_le_bytes());
    }
    if let Some(body) = check_body(entry, kind, shape)? {
        flags |= BODY;
        let length_at = out.len();
        out.extend_from_slice(&[0; 2]);
        write_body(body, (date, &entry.postings), out)?;
        let length = u16::try_from(out.len() - length_at - 2).unwrap_or(0);
        out[length_at..length_at + 2].copy_from_slice(&length.to_le_bytes());
    }
    out[flags_at] = flags;
    Ok(())
}

fn check_link<'e>(
    entry: &'e EntryFields<'_>,
    kind: Kind,
    shape: Shape,
) -> Result<Option<&'e LinkFields<'e>>, Refusal> {
    let refuse = |field: &str, message: String| Err(Refusal::new(Reason::LinkInvalid, field, message));
    let kind = kind.as_str_name();
    let link = match &entry.link {
        None if shape.links.is_empty() => return Ok(None),
        None => {
            return refuse(
                "link",
                format!("a {kind} needs one: the key and content_hash of the entry that it is about"),
            );
        }
        Some(_) if shape.links.is_empty() => return refuse("link", format!("a {kind} has none")),
        Some(link) => link,
    };
    if !shape.links.iter().any(|relation| *relation as i32 == link.relation) {
        let known: Vec<&str> = shape.links.iter().map(Relation::as_str_name).collect();
        return refuse("link.relation", format!("a {kind} needs {}", known.join(" or ")));
    }
    if !is_name(link.key, MAX_KEY_BYTES) {
        return refuse("link.key", name_fault(link.key, MAX_KEY_BYTES));
    }
    if link.content_hash.len() != HASH_BYTES {
        let count = link.content_hash.len();
        let message =
            format!("{count} bytes; the {HASH_BYTES} of content_hash in the entry's receipt are needed");
        return refuse("link.content_hash", message);
    }
    Ok(Some(link))
}

fn check_expiry(
    entry: &EntryFields<'_>,
    shape: Shape,
    date: BusinessDate,
) -> Result<Option<BusinessDate>, Refusal> {
    let refuse = |message: String| Err(Refusal::new(Reason::BusinessDateInvalid, "expires_on", message));
    if entry.expires_on.is_empty() {
        return Ok(None);
    }
    if !shape.may_expire {
        return refuse("only a HOLD expires".to_owned());
    }
    if matches!(entry.body.as_deref(), Some(Body::Hold(_))) {
        return refuse("a hold has an expiry date or a time-out, but not both".to_owned());
    }
    match BusinessDate::parse(entry.expires_on) {
        Some(expires_on) if expires_on >= date => Ok(Some(expires_on)),
        Some(expires_on) => refuse(format!("{expires_on} is before the hold's business date, {date}")),
        None => refuse(format!("{} is not a calendar date written YYYY-MM-DD", quote(entry.expires_on))),
    }
}

fn check_body<'e>(entry: &'e EntryFields<'_>, kind: Kind, shape: Shape) -> Result<Option<&'e Body>, Refusal> {
    let (found, needed) = match entry.body.as_deref() {
        None if !shape.has_body => return Ok(None),
        None => ("none", kind),
        Some(Body::Account(_)) => ("account", Kind::Account),
        Some(Body::Cutoff(_)) => ("cutoff", Kind::Cutoff),
        Some(Body::Session(_)) => ("session", Kind::Session),
        Some(Body::Settlement(_)) => ("settlement", Kind::Settlement),
        Some(Body::Hold(_)) => ("hold", Kind::Hold),
        Some(Body::DaySeal(_)) => ("day_seal", Kind::DaySeal),
        Some(Body::Amendment(_)) => ("amendment", Kind::Amendment),
    };
    if entry.body.is_some() && needed == kind {
        return Ok(entry.body.as_deref());
    }
    let name = kind.as_str_name();
    let message = match &entry.body {
        None => format!("kind {name} needs `{}`", name.to_lowercase()),
        Some(_) => format!("kind {name} has no `{found}`"),
    };
    Err(Refusal::new(Reason::KindInvalid, "kind", message))
}

fn write_body(
    body: &Body,
    (date, postings): (BusinessDate, &[PostingFields<'_>]),
    out: &mut Vec<u8>,
) -> Result<(), Refusal> {
    match body {
        Body::Settlement(settlement) => SettlementView::write(settlement, postings, out),
        Body::DaySeal(seal) => SealView::write(seal, out),
        Body::Amendment(amendment) => AmendmentView::write(amendment, out),
        Body::Hold(terms) => write_timeout(terms.timeout_seconds, out),
        Body::Account(rule) => write_rule(rule, out),
        Body::Cutoff(cutoff) => {
            let closing = BusinessDate::of_field("cutoff.closing", &cutoff.closing)?;
            let next = BusinessDate::of_field("cutoff.next", &cutoff.next)?;
            if closing != date {
                let message = format!("{closing} is not the entry's business date, {date}");
                return Err(Refusal::new(Reason::BusinessDateInvalid, "cutoff.closing", message));
            }
            if next <= closing {
                let message = format!("{next} is not after {closing}");
                return Err(Refusal::new(Reason::BusinessDateInvalid, "cutoff.next", message));
            }
            if !next.is_within_a_month_of(closing) {
                // There is no way back: a mistyped year would close the journal to the payments of all years before it.
                let message = format!("{next} is more than a month after {closing}: cut off in steps");
                return Err(Refusal::new(Reason::BusinessDateInvalid, "cutoff.next", message));
            }
            for number in [closing.number(), next.number(), cutoff.session] {
                out.extend_from_slice(&number.to_le_bytes());
            }
            Ok(())
        }
        Body::Session(session) if session.number == 0 => {
            let message = "the number of the session that ends is needed";
            Err(Refusal::new(Reason::KindInvalid, "session.number", message))
        }
        Body::Session(session) => {
            out.extend_from_slice(&session.number.to_le_bytes());
            Ok(())
        }
    }
}
