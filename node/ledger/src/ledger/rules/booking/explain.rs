//! Completes the refusal of an entry with the facts of its journal that help to correct it.

use tercet_proto::canonical::{BodyView, EntryView, Refused};
use tercet_proto::limits::{MAX_HELD_POSTINGS, MAX_OPEN_HOLDS};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{CAUSE, Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1::entry::Kind;

use crate::ledger::journal::Journal;
use crate::ledger::rules::wording::refusal_of;

impl Journal {
    /// The refusal of a whole request for one of its entries, with what helps to correct it.
    pub(crate) fn explain(&self, refused: Refused, entry: &EntryView<'_>) -> Refusal {
        let refusal = refusal_of(refused, entry, self.currencies());
        let posting = refused.posting.and_then(|at| entry.postings().nth(usize::from(at)));
        match (refused.reason, posting) {
            (Reason::BusinessDateClosed | Reason::BusinessDateNotOpen, _) => {
                let (asked, open) = (entry.business_date(), self.days.date());
                let state = match entry.kind() {
                    _ if asked > open => "not open yet",
                    Kind::Reversal if self.days.late_date() == Some(asked) => "before what the entry undoes",
                    _ => "closed",
                };
                let message = format!("{asked} is {state}: the journal's business date is {open}");
                Refusal { message, ..refusal }.with("journal_business_date", open.to_string())
            }
            (Reason::CutoffConflict, _) => {
                let (date, session) = (self.days.date(), self.days.open_booking().session);
                let message = format!("the journal's business date is {date}, its session {session}");
                Refusal { message, ..refusal }
                    .with("journal_business_date", date.to_string())
                    .with("session", session.to_string())
            }
            (Reason::CurrencyUnknown, posting) => {
                let known = self.currencies().iter().map(|currency| currency.code_text());
                let known: Vec<String> = known.collect();
                let code = posting.map(|posting| String::from_utf8_lossy(&posting.currency).into_owned());
                let currency = code.as_deref().unwrap_or("one");
                let message = format!("{currency} is not a currency of the journal ({})", known.join(", "));
                let mut refusal = Refusal { message, ..refusal }.because(Cause::CurrencyMissing);
                refusal.metadata.extend(code.map(|code| ("currency".to_owned(), code)));
                refusal
            }
            (Reason::Unbalanced, _) => {
                let message = "it concerns a CUSTOMER account, so its postings to POSITION accounts must net to zero: a bank has to fund what another one gets. A POST or a return moves the pool together with its bank";
                Refusal::new(Reason::Unbalanced, "postings", message).because(Cause::WalletUnfunded)
            }
            (Reason::HoldsFull, _) => {
                let message = format!(
                    "a journal has at most {MAX_OPEN_HOLDS} open holds, with {MAX_HELD_POSTINGS} postings together: post or void some"
                );
                Refusal { message, ..refusal }
            }
            (Reason::AccountConflict, _) => {
                let Some(BodyView::Account(rule)) = entry.extras().body else { return refusal };
                match self.accounts.conflict(&rule, self.is_counted(rule.account)) {
                    Some((field, message)) => {
                        let is_repeated = field == "role" && self.accounts.get(rule.account).is_some();
                        Refusal { field: format!("account.{field}"), message, ..refusal }
                            .because(is_repeated.then_some(Cause::AccountDeclared))
                    }
                    None => refusal,
                }
            }
            (Reason::AccountUnknown, Some(posting)) if self.options.unique_references.is_some() => {
                let mut refusal = refusal.with("account", posting.account);
                let Some(participant) = self.alias_target(posting.account) else { return refusal };
                // Declaring the alias is not the remedy.
                refusal.metadata.remove(CAUSE);
                let message = format!(
                    "{} is an alias of {}: post to an account of that participant",
                    quote(posting.account),
                    quote(participant)
                );
                Refusal { message, ..refusal }.with("participant", participant)
            }
            // No balances or limits: who may append need not be allowed to read.
            (_, Some(posting)) => refusal.with("account", posting.account),
            _ => refusal,
        }
    }
}
