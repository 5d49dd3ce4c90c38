//! What can happen to one payment of 100.00 from bank A to bank B, and the postings with which programs book it.

use std::fmt;
use std::str::FromStr;

use clap::ValueEnum;

pub(super) const UETR: &str = "7e2ce700-0000-4000-8000-000000000001";
/// The first word of a sequence whose payment has no UETR.
const NO_UETR: &str = "no-uetr ";

/// An event that comes again is a new message or a new key. Only a row is the same row until the date changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Event {
    /// The payment arrives as the row of a table.
    Row,
    Pacs008,
    /// As a pacs.009 that is no cover.
    Pacs009,
    /// A program books it.
    Payment,
    /// A program sends it twice in one request.
    Twice,
    Hold,
    /// A program reserves it as 60.00 and 40.00 in one request.
    TwoHolds,
    /// Half of the oldest open hold is posted.
    Post,
    /// The oldest open hold is voided.
    Void,
    /// All open holds time out.
    TimeOut,
    /// B gives back 50.00 as R1, in a file.
    ReturnFile,
    /// The same through a program.
    Return,
    /// B gives back 100.00 as R2, in a file.
    ReturnAll,
    /// A program gives back 10.00 with the payment's own references, so its id is I1.
    Refund,
    /// B returns 50.00 to bank C, which has not paid it.
    ReturnToOther,
    /// B passes the payment on to bank C, under the same UETR.
    Onward,
    /// A sends another, true payment to B, with the same amount and some of the same references.
    Similar,
    CutOff,
    /// All files so far are imported again.
    Inbox,
}

impl Event {
    pub(super) const fn is_paid_by_program(self) -> bool {
        matches!(self, Self::Payment | Self::Twice | Self::Hold | Self::TwoHolds)
    }
}

/// The postings with which programs book the payment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Legs {
    Two,
    PayerFee,
    PayeeFee,
    /// The same entry has a payment from bank C to bank D.
    Shared,
}

/// Events, and how programs book in them.
#[derive(Debug, Clone)]
pub(super) struct Sequence {
    pub(super) has_uetr: bool,
    pub(super) legs: Legs,
    pub(super) events: Vec<Event>,
}

impl Sequence {
    /// One for each kind of postings, and two for a payment without a UETR.
    pub(super) fn empty_ones() -> Vec<Self> {
        let all = Legs::value_variants().iter().map(|legs| (true, *legs));
        let all = all.chain([(false, Legs::Two), (false, Legs::PayerFee)]);
        all.map(|(has_uetr, legs)| Self { has_uetr, legs, events: Vec::new() }).collect()
    }

    /// Empty: the payment has none.
    pub(super) const fn uetr(&self) -> &'static str {
        if self.has_uetr { UETR } else { "" }
    }

    /// Whether it gets the longer sequences that begin with a hold and a POST.
    pub(super) fn explores_holds(&self) -> bool {
        self.legs != Legs::Shared
    }

    pub(super) fn followed_by(&self, event: Event) -> Self {
        Self { events: [&self.events[..], &[event]].concat(), ..*self }
    }
}

fn name(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

impl fmt::Display for Sequence {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}{}", if self.has_uetr { "" } else { NO_UETR }, name(&self.legs))?;
        self.events.iter().try_for_each(|event| write!(out, " {}", name(event)))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words = text.strip_prefix(NO_UETR).unwrap_or(text);
        let [legs, events @ ..] = &Vec::from_iter(words.split_whitespace())[..] else {
            return Err("a sequence is written like this: payer-fee hold post return-file".to_owned());
        };
        Ok(Self {
            has_uetr: words == text,
            legs: ValueEnum::from_str(legs, false)?,
            events: events.iter().map(|event| ValueEnum::from_str(event, false)).collect::<Result<_, _>>()?,
        })
    }
}
