//! Words a rule's refusal of an entry for people: with the names and amounts that they sent, and with what to do.
//!
//! Invariants: a text is made only of the entry and its result, because a caller who may append need not be allowed to read balances; it
//! never becomes the message of a recorded refusal, which stands in packs and exports and must not change.

use std::ops::Range;

use tercet_proto::canonical::{BodyView, CurrencySpec, EntryView, PostingView, Refused};
use tercet_proto::money::format_amount;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::{quote, shown};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

/// The refusal of an entry that is not recorded.
pub(crate) fn refusal_of(refused: Refused, entry: &EntryView<'_>, currencies: &[CurrencySpec]) -> Refusal {
    let (postings, extras) = (entry.postings().collect::<Vec<_>>(), entry.extras());
    let named = RefusedEntry {
        postings: &postings,
        is_hold: entry.kind() == Kind::Hold,
        target: extras.link.map(|link| link.key),
        account: if let Some(BodyView::Account(rule)) = extras.body { Some(rule.account) } else { None },
        currencies,
    };
    let mut refusal = refused.refusal();
    refusal.message = named.explain(refused).unwrap_or(refusal.message);
    refusal.because(named.cause(refused))
}

/// Says that a refusal counts the earlier entries of its own request, which would have had the seqs `unbooked`. Otherwise the caller could take a
/// hold for paid, or a payment for reversed, by an entry that is not booked either.
pub(crate) fn after_earlier_entries(refusal: Refusal, refused: Refused, unbooked: Range<u64>) -> Refusal {
    let message = match refused.reason {
        _ if unbooked.is_empty() => return refusal,
        Reason::ReversedAlready if unbooked.contains(&refused.detail) => {
            "an earlier entry of this request would leave nothing for this one to reverse. Neither is booked; send the request without this entry"
                .to_owned()
        }
        Reason::LimitExceeded | Reason::ReversalExceeds | Reason::HoldExceeded | Reason::HoldResolved => format!(
            "{}. This counts the request's earlier new entries, which are not booked either",
            refusal.message.trim_end_matches('.')
        ),
        _ => return refusal,
    };
    Refusal { message, ..refusal }.with("earlier_entries", (unbooked.end - unbooked.start).to_string())
}

/// The parts of a refused entry that a message names.
#[derive(Debug, Clone, Copy, Default)]
pub struct RefusedEntry<'a> {
    /// Its postings. With net limits, those of the request's other new entries follow.
    pub postings: &'a [PostingView<'a>],
    /// Whether the postings are only reserved, so that debits and credits do not offset each other.
    pub is_hold: bool,
    /// The key that its link names.
    pub target: Option<&'a str>,
    /// The account that its rule is about.
    pub account: Option<&'a str>,
    /// The journal's currencies. Amounts in any other are given in minor units.
    pub currencies: &'a [CurrencySpec],
}

const fn place_of<'a>(posting: &PostingView<'a>) -> (&'a str, [u8; 3], Side) {
    (posting.account, posting.currency, posting.side)
}

impl RefusedEntry<'_> {
    /// The message for a refusal. None: the entry adds nothing to the reason's own description.
    #[must_use]
    pub fn explain(&self, refused: Refused) -> Option<String> {
        let posting = refused.posting.and_then(|at| self.postings.get(usize::from(at)));
        let account = posting.map(|posting| posting.account).or(self.account).map(shown);
        let amount = posting.map(|posting| self.amount(refused.detail, posting.currency));
        let side = posting.map(|posting| if posting.side == Side::Debit { "debit" } else { "credit" });
        let target = self.target.map(quote);
        let earlier = self.postings.iter().take(refused.posting.map_or(0, usize::from));
        let is_repeated =
            posting.is_some_and(|posting| earlier.map(place_of).any(|place| place == place_of(posting)));
        let after = if is_repeated { " after this entry's earlier postings" } else { "" };
        Some(match refused.reason {
            Reason::LimitExceeded => {
                let (limit, advice) = match self.limit_of(posting?) {
                    Cause::DebitCap => ("debit cap", "wait for incoming funds"),
                    Cause::Ceiling => ("ceiling", "pay out of the account first"),
                    _ => ("limit", "hold less"),
                };
                format!("{} would exceed its {limit} by {}; {advice}", account?, amount?)
            }
            Reason::AccountUnknown => format!("{} is not a declared account; check the name", account?),
            Reason::AccountFrozen => {
                format!("{} is frozen for {}s", account?, side?)
            }
            Reason::AccountClosed => format!("{} is closed", account?),
            Reason::AccountNotEmpty => format!(
                "{} still has a balance or open holds; bring its balances to zero and end its holds before closing it",
                account?
            ),
            Reason::TargetNotFound => format!(
                "the journal has no entry with the key {}; check the key, or book that entry first, in a request of its own",
                target?
            ),
            Reason::TargetMismatch => format!(
                "the link's content hash is not that of the entry {}; take the hash from that entry's receipt",
                target?
            ),
            Reason::TargetKind => format!(
                "the entry {} was refused or has the wrong kind; only a HOLD can be posted or voided, and only a PAYMENT, ADJUSTMENT or POST reversed",
                target?
            ),
            Reason::ReversedAlready => {
                format!("{} is already reversed or returned in full, by seq {}", target?, refused.detail)
            }
            Reason::ReversalExceeds if posting.is_none() => {
                format!(
                    "a reversal must undo every posting that is left of {}; add the missing ones",
                    target?
                )
            }
            Reason::ReversalExceeds => format!(
                "{} has {} left to {} back to {}{after}; a reversal must have exactly that amount, and a return at most that",
                target?, amount?, side?, account?
            ),
            Reason::HoldExceeded => format!(
                "the hold {} has only {} left to {} to {}{after}; post at most that amount",
                target?, amount?, side?, account?
            ),
            Reason::SessionClosed => "that session is not open".to_owned(),
            _ => return None,
        })
    }

    /// The cause that goes with [`RefusedEntry::explain`]. None: the reason says all.
    #[must_use]
    pub fn cause(&self, refused: Refused) -> Option<Cause> {
        Some(match refused.reason {
            Reason::LimitExceeded => self.limit_of(self.postings.get(usize::from(refused.posting?))?),
            Reason::AccountUnknown => Cause::AccountUndeclared,
            Reason::AccountFrozen => Cause::AccountFrozen,
            Reason::AccountClosed => Cause::AccountClosed,
            Reason::SessionClosed => Cause::SessionNotOpen,
            _ => return None,
        })
    }

    /// The limit towards which the postings move the account of `posting`.
    fn limit_of(&self, posting: &PostingView<'_>) -> Cause {
        let sum = |side: Side| -> u128 {
            let place = (posting.account, posting.currency, side);
            let same = self.postings.iter().filter(|other| place_of(other) == place);
            same.map(|other| u128::from(other.amount)).sum()
        };
        let (debits, credits) = (sum(Side::Debit), sum(Side::Credit));
        if self.is_hold && debits > 0 && credits > 0 {
            Cause::HoldLimit
        } else if debits > credits {
            Cause::DebitCap
        } else {
            Cause::Ceiling
        }
    }

    fn amount(&self, minor: u64, currency: [u8; 3]) -> String {
        let code = String::from_utf8_lossy(&currency);
        match self.currencies.iter().find(|known| known.code == currency) {
            Some(known) => format!("{} {code}", format_amount(minor.into(), known.digits.into())),
            None => format!("{minor} minor units of {code}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_named_by_the_net_and_its_excess_has_the_currencys_digits() {
        use Side::{Credit, Debit};
        let currencies =
            &[CurrencySpec { code: *b"CNY", digits: 2 }, CurrencySpec { code: *b"JPY", digits: 0 }];
        for (sides, currency, is_hold, expected) in [
            ([Debit, Debit], *b"CNY", false, "A would exceed its debit cap by 400.00 CNY;"),
            ([Credit, Debit], *b"JPY", false, "A would exceed its debit cap by 40,000 JPY;"),
            ([Debit, Credit], *b"CNY", false, "A would exceed its ceiling by 400.00 CNY;"),
            ([Debit, Credit], *b"ABC", true, "A would exceed its limit by 40000 minor units of ABC;"),
        ] {
            let posting = |side, amount| PostingView { side, currency, amount, account: "A" };
            let postings = &[posting(sides[0], 1), posting(sides[1], 90_000)];
            let entry = RefusedEntry { postings, is_hold, currencies, ..RefusedEntry::default() };
            let text = entry.explain(Refused::at(Reason::LimitExceeded, 0).with(40_000)).expect("a text");
            assert!(text.starts_with(expected), "{text}");
            assert_eq!(entry.explain(Refused::at(Reason::LimitExceeded, 2)), None);
        }
    }
}
