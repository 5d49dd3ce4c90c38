//! Decides who is told what of an entry.
//!
//! Invariants: every booked credit of a payment or its reversal to a POSITION account goes into exactly one file of that account's
//! participant, as a message or else as a row; an entry is in a batch whole or not at all.

use std::collections::{BTreeSet, HashMap};

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::forward::{self, Booked};
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::batch::{Batch, Form, Row, Status};
use super::plan::Terms;
use crate::failure::{Failure, FailureKind};
use crate::import::sources::{Details, Sources};
use crate::records::is_delivery_key;
use crate::text::{hex, printable};

/// The participants that have a POSITION account.
pub(super) fn banks(accounts: &[v1::Account]) -> BTreeSet<&str> {
    let rules = accounts.iter().flat_map(|account| &account.rule);
    rules.filter(|rule| rule.role() == Role::Position).map(|rule| rule.participant.as_str()).collect()
}

/// What the journal has declared. It only grows, so it is right for every entry that has been met.
#[derive(Clone, Default)]
pub(super) struct Declared {
    /// By POSITION account: its participant.
    banks: HashMap<String, String>,
    digits: HashMap<String, u32>,
    no_references: v1::References,
}

impl Declared {
    fn add_account(&mut self, rule: &v1::AccountRule) {
        if rule.role() == Role::Position {
            self.banks.insert(rule.account.clone(), rule.participant.clone());
        }
    }

    fn add_currencies(&mut self, currencies: &[v1::Currency]) {
        self.digits.extend(currencies.iter().map(|it| (it.code.clone(), it.digits())));
    }

    /// One posting of an entry. The other side is named if it is one bank, or else one account.
    fn booked<'a>(
        &'a self,
        stored: &'a v1::StoredEntry,
        entry: &'a v1::Entry,
        posting: &'a v1::Posting,
    ) -> Booked<'a> {
        let name =
            |posting: &'a v1::Posting| self.banks.get(&posting.account).unwrap_or(&posting.account).as_str();
        let side = if posting.side() == Side::Credit { Side::Debit } else { Side::Credit };
        let accounts = || entry.postings.iter().filter(|it| it.side() == side).map(name);
        let other = self.only_bank(entry, side).or_else(|| only(accounts())).unwrap_or_default();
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
        let made = forward::payment(&Booked { original, ..self.booked(stored, entry, credit) }, || {
            shows_type = false;
            MessageType::Pacs008
        });
        made.filter(|_| shows_type)
    }

    /// The bank on one side of an entry, if there is just one.
    fn only_bank<'a>(&'a self, entry: &'a v1::Entry, side: Side) -> Option<&'a str> {
        only(self.of_banks(entry, side).map(|posting| self.banks[&posting.account].as_str()))
    }

    fn of_banks<'a>(&'a self, entry: &'a v1::Entry, side: Side) -> impl Iterator<Item = &'a v1::Posting> {
        entry.postings.iter().filter(move |it| it.side() == side && self.banks.contains_key(&it.account))
    }
}

fn only<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    names.next().filter(|first| names.all(|name| name == *first))
}

/// A program's payload as text.
fn text_of(payload: &[u8]) -> String {
    match str::from_utf8(payload) {
        Ok(text) if !text.contains(|it: char| it.is_control() && !it.is_whitespace()) => text.to_owned(),
        _ => format!("hex:{}", hex(payload)),
    }
}

/// What a stage means for the banks. A cover settles nothing: its session stays prepared until FINAL.
const fn status_of(stage: Stage) -> Option<&'static str> {
    match stage {
        Stage::Final | Stage::Corrected => Some("SETTLED"),
        Stage::Retracted => Some("UNSETTLED"),
        Stage::Unspecified | Stage::Prepared => None,
    }
}

fn is_payment(entry: &v1::Entry) -> bool {
    matches!(entry.kind(), Kind::Payment | Kind::Post)
}

/// Sorts entries into batches.
pub(super) struct Sorter<'h> {
    declared: Declared,
    sources: Sources<'h>,
    may_lack_originals: bool,
}

impl<'h> Sorter<'h> {
    pub(super) fn new(sources: Sources<'h>) -> Self {
        Self { declared: Declared::default(), sources, may_lack_originals: false }
    }

    /// Prepares for the entries from `first_seq` on. An account that was declared after a run had begun counts only from its own entry on.
    pub(super) fn begin(
        &mut self,
        (journal, accounts): (&v1::Journal, &[v1::Account]),
        terms: &Terms,
        first_seq: u64,
    ) {
        self.declared = Declared::default();
        self.declared.add_currencies(&journal.currencies);
        let known = accounts.iter().filter(|account| {
            account.declared_seq <= terms.declared_through || account.declared_seq < first_seq
        });
        known.flat_map(|account| &account.rule).for_each(|rule| self.declared.add_account(rule));
        self.sources.uses_files = terms.has_originals;
        self.may_lack_originals = terms.without_originals;
    }

    pub(super) fn declared(&self) -> Declared {
        self.declared.clone()
    }

    /// Adds the journal's next entry to a batch. `target` is the one that it undoes, and `made` its [`Declared::message`]. After a failure,
    /// the batch is as before.
    pub(super) fn sort(
        &mut self,
        stored: &v1::StoredEntry,
        target: Option<&v1::StoredEntry>,
        made: Option<(MessageType, String)>,
        batch: &mut Batch,
    ) -> Result<(), Failure> {
        let unknown = || {
            Failure::failed(format!("this version of tercet does not know the entry with seq {}", stored.seq))
        };
        let entry = stored.entry.as_ref().filter(|it| it.kind() != Kind::Unspecified).ok_or_else(unknown)?;
        let hash = stored.chain_hash[..].try_into().map_err(|_| unknown())?;
        let target =
            target.and_then(|stored| Some((stored, stored.entry.as_ref().filter(|it| is_payment(it))?)));
        if let (Some((kind, text)), [_, credit]) = (made, &entry.postings[..]) {
            batch.add_transaction(
                Form::of(kind),
                &self.declared.booked(stored, entry, credit),
                stored.session,
                &text,
            );
            batch.pass(stored.seq, hash, stored.recorded_at_us);
            batch.counts.payments += 1;
            batch.has_news = true;
            return Ok(());
        }
        match &entry.body {
            _ if stored.refused.is_some() => {}
            Some(Body::Account(rule)) => self.declared.add_account(rule),
            Some(Body::Amendment(amendment)) => self.declared.add_currencies(&amendment.add_currencies),
            Some(Body::Settlement(it)) => batch.statuses.extend(status_of(it.stage()).map(|status| {
                let (currency, reference) = (it.currency.clone(), it.reference.clone());
                (Status { status: status.to_owned(), session: it.session, currency, reference }, stored.seq)
            })),
            _ if is_payment(entry) || target.is_some() => self.transfer(stored, entry, target, batch)?,
            _ => {}
        }
        batch.has_news |= !is_delivery_key(&entry.key);
        batch.pass(stored.seq, hash, stored.recorded_at_us);
        Ok(())
    }

    /// A payment, or with a target its reversal.
    fn transfer(
        &mut self,
        stored: &v1::StoredEntry,
        entry: &v1::Entry,
        target: Option<(&v1::StoredEntry, &v1::Entry)>,
        batch: &mut Batch,
    ) -> Result<(), Failure> {
        let Self { declared, sources, .. } = self;
        let is_credit = declared.of_banks(entry, Side::Credit).next().is_some();
        // A row is restored only where delivery would stop otherwise, so that the plans of 0.4.0 keep their bytes.
        let details =
            if is_credit { sources.details(entry, !self.may_lack_originals)? } else { Details::Foreign };
        if details == Details::Missing && !self.may_lack_originals {
            let why = format!(
                "delivery has stopped at seq {} (key {}): the journal does not keep its details, so it needs the original. \
                 --originals names the imported files, of which just one version must fit; --without-originals goes on without its customers",
                stored.seq,
                printable(&entry.key)
            );
            return Err(Failure::new(FailureKind::InPart, why));
        }
        let paid_details = target.map(|(_, paid)| sources.details(paid, false)).transpose()?;
        let is_return = entry.link.as_ref().is_some_and(|link| link.relation() == Relation::Returns);
        let is_pair = entry.postings.len() == 2;
        let message = |booked: Booked<'_>| match (&details, target) {
            (Details::Element(original, kind), None) => {
                let kind = || kind.unwrap_or_else(|| sources.message_type(stored));
                forward::payment(&Booked { original, ..booked }, kind)
            }
            (_, None) => None,
            (_, Some((payment, paid))) => {
                let original = match (&details, paid.references.as_ref()) {
                    (Details::Element(original, _), _) => &**original,
                    (_, Some(ids)) if Sources::is_imported(paid) && !ids.message_id.is_empty() => "",
                    _ => return None,
                };
                // Of a payment with further legs, the one that comes back.
                let is_returned = |it: &&v1::Posting| {
                    entry.postings.iter().any(|back| back.side() == Side::Debit && back.account == it.account)
                };
                let posting =
                    declared.of_banks(paid, Side::Credit).find(is_returned).or(paid.postings.first())?;
                let mut paid = declared.booked(payment, paid, posting);
                if let Some(Details::Element(original, _)) = &paid_details {
                    paid.original = original;
                }
                let why = if is_return { "Returned" } else { "Reversed by the clearing house" };
                let text = forward::payment_return(
                    &Booked { original, ..booked },
                    &paid,
                    sources.message_type(payment),
                    why,
                );
                Some((MessageType::Pacs004, text?))
            }
        };
        // A program's reversal that says nothing itself is about its payment's customers.
        let programs = [Some(entry), target.map(|(_, paid)| paid)]
            .into_iter()
            .flatten()
            .filter(|it| !Sources::is_imported(it));
        let payload =
            programs.map(|it| &it.payload[..]).find(|payload| !payload.is_empty()).unwrap_or_default();
        let text = |side| match (&details, &paid_details) {
            (Details::Element(text, _) | Details::Columns(text), _) | (_, Some(Details::Columns(text))) => {
                text.to_string()
            }
            // A payload may be about every posting, so a bank gets it only if no other bank is on its side.
            (Details::Foreign, _) if declared.only_bank(entry, side).is_some() => text_of(payload),
            _ => String::new(),
        };
        let row = |posting: &v1::Posting| Row {
            kind: target.map_or("payment", |_| if is_return { "return" } else { "reversal" }),
            account: posting.account.clone(),
            key: entry.key.clone(),
            original_seq: target.map(|(payment, _)| payment.seq),
            details: text(posting.side()),
        };
        // Banks know a reversal by its payment's references.
        let booked = |posting| {
            let booked = declared.booked(stored, entry, posting);
            Booked {
                references: target
                    .and_then(|(_, paid)| paid.references.as_ref())
                    .unwrap_or(booked.references),
                ..booked
            }
        };
        let is_withheld = is_credit && !payload.is_empty() && text(Side::Credit).is_empty();
        let mut is_bare = details == Details::Missing || is_withheld;
        for posting in declared.of_banks(entry, Side::Credit) {
            let booked = booked(posting);
            if let Some((kind, text)) = Some(booked).filter(|_| is_pair).and_then(message) {
                batch.add_transaction(Form::of(kind), &booked, stored.session, &text);
            } else {
                is_bare |= matches!(details, Details::Element(..));
                batch.add_row(Form::Credits, &booked, stored.session, row(posting));
            }
        }
        // A bank knows the returns that it has sent. Of any other, it has to be told: it has credited its customer.
        if target.is_some() && !Sources::is_imported(entry) {
            for posting in declared.of_banks(entry, Side::Debit) {
                batch.add_row(Form::Debits, &booked(posting), stored.session, row(posting));
            }
        }
        let counts = &mut batch.counts;
        counts.without_details += u64::from(is_bare);
        *match (is_credit, target) {
            (false, _) => &mut counts.without_bank,
            (true, None) => &mut counts.payments,
            (true, Some(_)) => &mut counts.reversals,
        } += 1;
        Ok(())
    }
}
