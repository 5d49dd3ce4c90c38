//! What a journal has declared, and what that makes of an entry's postings. Pure.
//!
//! Invariant: declarations only grow, so they are right for every entry that has been met.

use std::collections::{BTreeSet, HashMap};

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::forward::{self, Booked, Edition};
use tercet_ledger::payment::{Parties, Purpose};
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::plan::Terms;
use crate::import::sources::Sources;
use crate::records::{ALIAS, FeeAccounts, canonical_name};

/// The participants that have a POSITION account.
pub(super) fn banks(accounts: &[v1::Account]) -> BTreeSet<&str> {
    let rules = accounts.iter().flat_map(|account| &account.rule);
    rules.filter(|rule| rule.role() == Role::Position).map(|rule| rule.participant.as_str()).collect()
}

/// See the module's description.
#[derive(Clone, Default)]
pub(super) struct Declared {
    /// By POSITION account: its participant.
    banks: HashMap<String, String>,
    digits: HashMap<String, u32>,
    no_references: v1::References,
    pub(super) has_payment_rules: bool,
    fees: FeeAccounts,
    /// As in the journal.
    pub(super) all_rules_from: u64,
    /// The names of the clearing house.
    houses: Vec<String>,
}

impl Declared {
    /// For the entries from `first_seq` on. An account that was declared after a run had begun counts only from its own entry on.
    pub(super) fn new(
        journal: &v1::Journal,
        accounts: &[v1::Account],
        terms: &Terms,
        first_seq: u64,
    ) -> Self {
        let houses = vec![canonical_name(&terms.sender.house).to_owned()];
        let mut declared = Self { has_payment_rules: terms.has_payment_rules, houses, ..Self::default() };
        declared.all_rules_from = journal.all_rules_from;
        declared.add_currencies(&journal.currencies);
        let known = accounts
            .iter()
            .filter(|it| it.declared_seq <= terms.declared_through || it.declared_seq < first_seq);
        let mut known = Vec::from_iter(known);
        known.sort_by_key(|account| account.declared_seq);
        known.iter().flat_map(|account| &account.rule).for_each(|rule| declared.add_account(rule));
        declared
    }

    pub(super) fn add_account(&mut self, rule: &v1::AccountRule) {
        let participant = canonical_name(&rule.participant);
        match (rule.role(), rule.account.strip_prefix(ALIAS)) {
            (Role::Unspecified, _) => return,
            (Role::Position, _) => drop(self.banks.insert(rule.account.clone(), rule.participant.clone())),
            (Role::Settlement, _) if !participant.is_empty() => self.houses.push(participant.to_owned()),
            (Role::Internal, Some(alias)) if self.houses.iter().any(|house| house == participant) => {
                self.houses.push(canonical_name(alias).to_owned());
            }
            _ => {}
        }
        self.fees.observe(&rule.account);
    }

    pub(super) fn edition(&self) -> Edition<'_> {
        if self.has_payment_rules { Edition::Second { houses: &self.houses } } else { Edition::First }
    }

    /// Whether a POST credits all that its hold credits, and so is not only its fee. Before the journal had every rule, none counted as that.
    pub(super) fn pays_whole_hold(&self, post: &v1::StoredEntry, hold: &v1::Entry) -> bool {
        let is_paid = |held: &v1::Posting| {
            post.entry
                .iter()
                .flat_map(|it| &it.postings)
                .any(|it| (it.side, &it.account) == (held.side, &held.account))
        };
        (1..post.seq).contains(&self.all_rules_from)
            && hold.postings.iter().filter(|it| it.side() == Side::Credit).all(is_paid)
    }

    /// The postings on one side of an entry that pay or are paid, and so are no fee. `undone` is the payment that the entry undoes.
    pub(super) fn principals<'a>(
        &'a self,
        entry: &'a v1::Entry,
        undone: Option<&v1::Entry>,
        pays_whole_hold: bool,
        side: Side,
    ) -> Vec<&'a v1::Posting> {
        let mut postings = Vec::from_iter(self.of_banks(entry, side));
        if self.has_payment_rules {
            let parties =
                Parties::of_entry(undone.unwrap_or(entry), |account| match self.banks.get(account) {
                    _ if self.fees.contains(account) => (account, Purpose::Fees),
                    Some(bank) => (bank, Purpose::Bank),
                    None => (account, Purpose::Other),
                });
            // The payload of such a POST is about its hold's payee.
            let is_fee_of_hold =
                parties.is_fee() && !pays_whole_hold && undone.unwrap_or(entry).kind() == Kind::Post;
            let of_side =
                if (side == Side::Credit) == undone.is_none() { parties.payees } else { parties.payers };
            postings.retain(|it| !is_fee_of_hold && of_side.iter().any(|party| party.account == it.account));
        }
        postings
    }

    pub(super) fn add_currencies(&mut self, currencies: &[v1::Currency]) {
        self.digits.extend(currencies.iter().map(|it| (it.code.clone(), it.digits())));
    }

    /// One posting of an entry. The other side is named if it is one bank, or else one account.
    pub(super) fn booked<'a>(
        &'a self,
        stored: &'a v1::StoredEntry,
        entry: &'a v1::Entry,
        posting: &'a v1::Posting,
    ) -> Booked<'a> {
        let name =
            |posting: &'a v1::Posting| self.banks.get(&posting.account).unwrap_or(&posting.account).as_str();
        let side = if posting.side() == Side::Credit { Side::Debit } else { Side::Credit };
        let accounts = || entry.postings.iter().filter(|it| it.side() == side).map(name);
        let other =
            self.only_bank(self.of_banks(entry, side)).or_else(|| only(accounts())).unwrap_or_default();
        let (from, to) =
            if posting.side() == Side::Credit { (other, name(posting)) } else { (name(posting), other) };
        Booked {
            seq: stored.seq,
            date: if stored.accounting_date.is_empty() {
                &entry.business_date
            } else {
                &stored.accounting_date
            },
            amount: posting.amount,
            currency: &posting.currency,
            digits: self.digits.get(&posting.currency).copied().unwrap_or(0),
            from,
            to,
            references: entry.references.as_ref().unwrap_or(&self.no_references),
            original: "",
        }
    }

    /// The transaction of a usual payment, which needs nothing but its entry. So several threads can make these ahead of the sorter.
    pub(super) fn message(&self, stored: &v1::StoredEntry) -> Option<(MessageType, String)> {
        let entry = stored.entry.as_ref().filter(|it| is_payment(it) && stored.refused.is_none())?;
        let [_, credit] = &entry.postings[..] else { return None };
        let is_known =
            |it: &v1::Posting| self.banks.contains_key(&it.account) && self.digits.contains_key(&it.currency);
        let original = Sources::element(entry)
            .filter(|_| credit.side() == Side::Credit && entry.postings.iter().all(is_known))?;
        let mut shows_type = true;
        let made = forward::payment(
            self.edition(),
            &Booked { original, ..self.booked(stored, entry, credit) },
            || {
                shows_type = false;
                MessageType::Pacs008
            },
        );
        made.filter(|_| shows_type)
    }

    /// The bank of some postings to POSITION accounts, if there is just one.
    pub(super) fn only_bank<'a>(
        &'a self,
        postings: impl IntoIterator<Item = &'a v1::Posting>,
    ) -> Option<&'a str> {
        only(postings.into_iter().map(|posting| self.banks[&posting.account].as_str()))
    }

    pub(super) fn of_banks<'a>(
        &'a self,
        entry: &'a v1::Entry,
        side: Side,
    ) -> impl Iterator<Item = &'a v1::Posting> {
        entry.postings.iter().filter(move |it| it.side() == side && self.banks.contains_key(&it.account))
    }
}

fn only<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names.next().filter(|first| names.all(|name| name == *first))
}

pub(super) fn is_payment(entry: &v1::Entry) -> bool {
    matches!(entry.kind(), Kind::Payment | Kind::Post)
}
