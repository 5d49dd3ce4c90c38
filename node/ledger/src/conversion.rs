//! What a person must decide before a journal of an earlier release gets every rule, and how that is recorded. Pure.
//!
//! A decision is a NOTE under a key of the kind that waivers have, so nodes of 0.5.0 take it, and only from a clearing operator. Its key says
//! what is decided, so the leader needs no payload.
//!
//! Invariants: the keys never change; the decisions about one question are numbered from 1, and the last one holds.

pub mod habits;

use tercet_base::hex;
use tercet_proto::canonical::sha256;
use tercet_proto::limits::RESERVED_JOURNAL_PREFIX;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;

use crate::floors::needs_floor;
use crate::records::{WAIVER, is_marker};

/// The level from which journals have every rule.
pub const LEVEL: u16 = 6;
/// The payments of so many business dates are not paid again after the conversion.
pub const RECENT_DATES: usize = 31;
/// ISO 4217's code for "no currency".
const NO_CURRENCY: &str = "XXX";

/// Something about a journal that can stop true payments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// It is no production journal, so it lacks rules such as declared accounts and session caps. Or its programs have [`habits`].
    Rules,
    /// It has accounts without a floor.
    Floors,
    /// It has class `city`.
    Class,
}

/// An answer to a question.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    /// The journal may get the rules that it lacks.
    AcceptRules,
    /// The accounts without a floor get the floor 0.
    ZeroFloors,
    /// They stay without one.
    KeepUnlimited,
    /// The journal gets class `geo`.
    RaiseClass,
    /// It keeps class `city`.
    KeepCity,
}

impl Question {
    /// Its possible answers, the safest first.
    #[must_use]
    pub const fn choices(self) -> &'static [Choice] {
        match self {
            Self::Rules => &[Choice::AcceptRules],
            Self::Floors => &[Choice::ZeroFloors, Choice::KeepUnlimited],
            Self::Class => &[Choice::RaiseClass, Choice::KeepCity],
        }
    }
}

impl Choice {
    /// Its name, which is a part of its keys.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::AcceptRules => "rules=accept",
            Self::ZeroFloors => "floors=zero",
            Self::KeepUnlimited => "floors=unlimited",
            Self::RaiseClass => "class=geo",
            Self::KeepCity => "class=city",
        }
    }

    /// The key of the NOTE that records it as the `number`th decision about its question. If two choices have one number, the safer holds.
    #[must_use]
    pub fn key(self, number: u32) -> String {
        let id = sha256(format!("conversion\0{}\0{number}", self.name()).as_bytes());
        format!("{WAIVER}{}", hex::encode(&id[..16]))
    }
}

/// The key of the amendment that gives a journal every rule. Later attempts are for a key that is taken.
#[must_use]
pub fn amendment_key(attempt: u32) -> String {
    if attempt == 1 { "tercet-rules".to_owned() } else { format!("tercet-rules-{attempt}") }
}

/// Whether a journal has yet to get every rule. The system's own journals have no accounts, and need none.
#[must_use]
pub fn is_pending(name: &str, all_rules_from: u64) -> bool {
    all_rules_from == 0 && !name.starts_with(RESERVED_JOURNAL_PREFIX)
}

/// Whether the conversion would give this account a floor in a currency in which none is set. `role` is unspecified if it is not declared.
#[must_use]
pub fn would_get_floor(is_production: bool, name: &str, role: Role, participant: &str) -> bool {
    let has_default = is_production && role == Role::Position;
    needs_floor(name, role, participant) && !has_default && !is_marker(name, role, participant)
}

/// What must be decided about a journal. `lacks_floors`: an account that is not closed [`would_get_floor`].
#[must_use]
pub fn questions(journal: &v1::Journal, lacks_floors: bool, has_habits: bool) -> Vec<Question> {
    let holds_money = journal.currencies.iter().any(|currency| currency.code != NO_CURRENCY);
    let all = [
        (Question::Rules, !journal.production || has_habits),
        (Question::Floors, lacks_floors),
        (Question::Class, journal.default_class() != v1::DurabilityClass::Geo),
    ];
    let is_due = is_pending(&journal.name, journal.all_rules_from) && holds_money;
    all.into_iter().filter_map(|(question, is_open)| (is_due && is_open).then_some(question)).collect()
}

/// The amendment that carries out the choices.
#[must_use]
pub fn amendment(choices: &[Choice]) -> v1::Amendment {
    let raises_class = choices.contains(&Choice::RaiseClass);
    v1::Amendment {
        all_rules: true,
        keeps_unlimited: choices.contains(&Choice::KeepUnlimited),
        default_class: if raises_class { v1::DurabilityClass::Geo.into() } else { 0 },
        ..Default::default()
    }
}
