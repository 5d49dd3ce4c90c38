//! Decides who is told what of an entry.
//!
//! Invariants: every booked credit of a payment or its reversal to a POSITION account goes into exactly one file of that account's
//! participant, as a message or else as a row; an entry is in a batch whole or not at all.

use std::collections::HashMap;

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::forward::{self, Booked};
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::batch::{Batch, Form, Row, Status};
use crate::failure::{Failure, FailureKind};
use crate::import::sources::{Details, Sources};
use crate::text::{hex, printable};

/// What a run has met.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub payments: u64,
    pub reversals: u64,
    /// Those of them that came in a message or with details, and went out without.
    pub without_details: u64,
    pub without_bank: u64,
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

    /// One posting of an entry. The other side is named if it is one account.
    fn booked<'a>(
        &'a self,
        stored: &'a v1::StoredEntry,
        entry: &'a v1::Entry,
        posting: &'a v1::Posting,
    ) -> Booked<'a> {
        let name =
            |posting: &'a v1::Posting| self.banks.get(&posting.account).unwrap_or(&posting.account).as_str();
        let mut others = entry.postings.iter().filter(|it| it.side != posting.side).map(name);
        let other = others.next().filter(|first| others.all(|it| it == *first)).unwrap_or_default();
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

    fn of_banks<'a>(&'a self, entry: &'a v1::Entry, side: Side) -> impl Iterator<Item = &'a v1::Posting> {
        entry.postings.iter().filter(move |it| it.side() == side && self.banks.contains_key(&it.account))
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
    pub(super) counts: Counts,
}

impl<'h> Sorter<'h> {
    pub(super) fn new(
        journal: &v1::Journal,
        accounts: &[v1::Account],
        sources: Sources<'h>,
        may_lack_originals: bool,
    ) -> Self {
        let mut declared = Declared::default();
        declared.add_currencies(&journal.currencies);
        accounts.iter().flat_map(|account| &account.rule).for_each(|rule| declared.add_account(rule));
        Self { declared, sources, may_lack_originals, counts: Counts::default() }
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
            self.counts.payments += 1;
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
        let Self { declared, sources, counts, .. } = self;
        let is_credit = declared.of_banks(entry, Side::Credit).next().is_some();
        let details = if is_credit { sources.details(entry)? } else { Details::Foreign };
        if details == Details::Missing && !self.may_lack_originals {
            let why = format!(
                "delivery has stopped at seq {} (key {}): the journal does not keep its details, so it needs the original. \
                 --originals names the imported files, of which just one version must fit; --without-originals goes on without its customers",
                stored.seq,
                printable(&entry.key)
            );
            return Err(Failure::new(FailureKind::InPart, why));
        }
        let paid_details = target.map(|(_, paid)| sources.details(paid)).transpose()?;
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
                let mut paid = declared.booked(payment, paid, paid.postings.first()?);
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
        // A payload may be about every posting, so only the bank of the one credit gets it.
        let text = || match (&details, &paid_details) {
            (Details::Element(text, _) | Details::Columns(text), _) | (_, Some(Details::Columns(text))) => {
                text.to_string()
            }
            (Details::Foreign, _) if is_pair => match str::from_utf8(&entry.payload) {
                Ok(text) if !text.contains(|it: char| it.is_control() && !it.is_whitespace()) => {
                    text.to_owned()
                }
                _ => format!("hex:{}", hex(&entry.payload)),
            },
            _ => String::new(),
        };
        let row = |posting: &v1::Posting| Row {
            kind: target.map_or("payment", |_| if is_return { "return" } else { "reversal" }),
            account: posting.account.clone(),
            key: entry.key.clone(),
            original_seq: target.map(|(payment, _)| payment.seq),
            details: text(),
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
        let mut is_bare = details == Details::Missing;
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
        counts.without_details += u64::from(is_bare);
        *match (is_credit, target) {
            (false, _) => &mut counts.without_bank,
            (true, None) => &mut counts.payments,
            (true, Some(_)) => &mut counts.reversals,
        } += 1;
        Ok(())
    }
}
