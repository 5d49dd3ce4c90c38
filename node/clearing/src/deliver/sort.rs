//! Decides who is told what of an entry.
//!
//! Invariants: every booked credit of a payment or its reversal to a POSITION account goes into exactly one file of that account's
//! participant, as a message or else as a row; an entry is in a batch whole or not at all.

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::forward::{self, Booked};
use tercet_proto::canonical::Hash;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::settlement::Stage;

use super::batch::{Batch, Form, Row, Status};
use super::declared::{Declared, is_payment};
use super::plan::Terms;
use super::targets::Target;
use crate::failure::{Failure, FailureKind};
use crate::import::is_imported;
use crate::import::sources::{Details, Sources};
use crate::records::is_delivery_key;
use crate::text::{hex, printable};

/// An entry, with all that its delivery needs.
pub(super) struct Item {
    pub(super) stored: v1::StoredEntry,
    /// Its [`Declared::message`].
    pub(super) made: Option<(MessageType, String)>,
    pub(super) target: Option<Target>,
    /// [`Declared::pays_whole_hold`], of it or of its target.
    pub(super) pays_whole_hold: bool,
    /// The entries behind it that are further shares of the same return.
    pub(super) shares: Vec<v1::StoredEntry>,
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

/// The stop at an entry whose payload may be about the customers of several banks.
fn several_payees(seq: u64, entry: &v1::Entry, payees: &[&v1::Posting]) -> Failure {
    let accounts = Vec::from_iter(payees.iter().map(|it| quote(&it.account))).join(", ");
    let why = format!(
        "delivery has stopped at seq {seq} (key {}): it pays several banks ({accounts}), so none would get its customers. If an account \
         collects fees, mark it with `tercet account declare ACCOUNT --fees`; --without-originals goes on without the customers",
        printable(&entry.key)
    );
    Failure::new(FailureKind::InPart, why)
}

/// Sorts entries into batches.
pub(super) struct Sorter<'h> {
    declared: Declared,
    sources: Sources<'h>,
    may_lack_originals: bool,
    /// Whether an entry stops delivery if its payload can go to no bank. A batch that is recorded already never stops there.
    pub(super) stops_at_several_payees: bool,
}

impl<'h> Sorter<'h> {
    pub(super) fn new(sources: Sources<'h>) -> Self {
        Self {
            declared: Declared::default(),
            sources,
            may_lack_originals: false,
            stops_at_several_payees: false,
        }
    }

    /// Prepares for the entries from `first_seq` on.
    pub(super) fn begin(
        &mut self,
        (journal, accounts): (&v1::Journal, &[v1::Account]),
        terms: &Terms,
        first_seq: u64,
    ) {
        self.declared = Declared::new(journal, accounts, terms, first_seq);
        self.sources.uses_files = terms.has_originals;
        self.may_lack_originals = terms.without_originals;
        self.stops_at_several_payees = false;
    }

    pub(super) fn declared(&self) -> Declared {
        self.declared.clone()
    }

    /// Adds the journal's next item to a batch. After a failure, the batch is as before.
    pub(super) fn sort(&mut self, item: Item, batch: &mut Batch) -> Result<(), Failure> {
        let Item { mut stored, made, target, pays_whole_hold, shares } = item;
        let seq = stored.seq;
        let unknown =
            || Failure::failed(format!("this version of tercet does not know the entry with seq {seq}"));
        let hash_of =
            |stored: &v1::StoredEntry| Hash::try_from(&stored.chain_hash[..]).map_err(|_| unknown());
        let (hash, share_hashes) =
            (hash_of(&stored)?, shares.iter().map(hash_of).collect::<Result<Vec<_>, _>>()?);
        for share in shares.iter().flat_map(|share| &share.entry) {
            for (whole, part) in stored.entry.iter_mut().flat_map(|it| &mut it.postings).zip(&share.postings)
            {
                whole.amount = whole.amount.saturating_add(part.amount);
            }
        }
        let stored = &stored;
        let entry = stored.entry.as_ref().filter(|it| it.kind() != Kind::Unspecified).ok_or_else(unknown)?;
        let target =
            target.as_ref().and_then(|it| Some((it, it.stored.entry.as_ref().filter(|it| is_payment(it))?)));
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
            _ if is_payment(entry) || target.is_some() => {
                self.transfer(stored, entry, target, pays_whole_hold, batch)?
            }
            _ => {}
        }
        batch.has_news |= !is_delivery_key(&entry.key);
        batch.pass(stored.seq, hash, stored.recorded_at_us);
        shares
            .iter()
            .zip(share_hashes)
            .for_each(|(share, hash)| batch.pass(share.seq, hash, share.recorded_at_us));
        Ok(())
    }

    /// A payment, or with a target its reversal.
    fn transfer<'e>(
        &'e mut self,
        stored: &'e v1::StoredEntry,
        entry: &'e v1::Entry,
        target: Option<(&Target, &'e v1::Entry)>,
        pays_whole_hold: bool,
        batch: &mut Batch,
    ) -> Result<(), Failure> {
        let (declared, sources) = (&self.declared, &mut self.sources);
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
                forward::payment(declared.edition(), &Booked { original, ..booked }, kind)
            }
            (_, None) => None,
            (_, Some((Target { stored: payment, definition, posted, .. }, paid))) => {
                let original = match (&details, paid.references.as_ref()) {
                    (Details::Element(original, _), _) => &**original,
                    (_, Some(ids)) if is_imported(paid) && !ids.message_id.is_empty() => "",
                    _ => return None,
                };
                // Of a payment with further legs, the one that comes back.
                let is_returned = |it: &&v1::Posting| {
                    entry.postings.iter().any(|back| back.side() == Side::Debit && back.account == it.account)
                };
                let posting =
                    declared.of_banks(paid, Side::Credit).find(is_returned).or(paid.postings.first())?;
                let mut paid = declared.booked(payment, paid, posting);
                paid.amount = posted.unwrap_or(paid.amount);
                if let Some(Details::Element(original, _)) = &paid_details {
                    paid.original = original;
                }
                let why = if is_return { "Returned" } else { "Reversed by the clearing house" };
                let (back, kind) = (Booked { original, ..booked }, sources.message_type(payment));
                let text = if declared.has_payment_rules {
                    // The note may be that of another type's message with the same MsgId.
                    let recorded = definition
                        .as_deref()
                        .map(|it| if it.starts_with(kind.name()) { it } else { kind.name() });
                    let definition = recorded.unwrap_or(forward::definition(kind));
                    forward::payment_return_in(declared.edition(), &back, &paid, definition, why)
                } else {
                    forward::payment_return(&back, &paid, kind, why)
                };
                Some((MessageType::Pacs004, text?))
            }
        };
        // A program's reversal that says nothing itself is about its payment's customers.
        let programs =
            [Some(entry), target.map(|(_, paid)| paid)].into_iter().flatten().filter(|it| !is_imported(it));
        let payload =
            programs.map(|it| &it.payload[..]).find(|payload| !payload.is_empty()).unwrap_or_default();
        let undone = target.map(|(_, paid)| paid);
        let [payers, payees] =
            [Side::Debit, Side::Credit].map(|side| declared.principals(entry, undone, pays_whole_hold, side));
        // A payload may be about every posting, so a bank gets it only if it is the one that pays, or is paid.
        let counterpart = |posting: &v1::Posting| {
            let (own, other) =
                if posting.side() == Side::Debit { (&payers, &payees) } else { (&payees, &payers) };
            let is_principal = own.iter().any(|it| it.account == posting.account);
            (is_principal && declared.only_bank(own.iter().copied()).is_some())
                .then(|| declared.only_bank(other.iter().copied()))
        };
        let text = |posting: &v1::Posting| match (&details, &paid_details) {
            (Details::Element(text, _) | Details::Columns(text), _) | (_, Some(Details::Columns(text))) => {
                text.to_string()
            }
            (Details::Foreign, _) if counterpart(posting).is_some() => text_of(payload),
            // The refund of a fee is not about the payment's customers.
            (Details::Foreign, _) if is_pair && target.is_some() => text_of(&entry.payload),
            _ => String::new(),
        };
        let row = |posting: &v1::Posting| Row {
            kind: target.map_or("payment", |_| if is_return { "return" } else { "reversal" }),
            account: posting.account.clone(),
            key: entry.key.clone(),
            original_seq: target.map(|(payment, _)| payment.stored.seq),
            details: text(posting),
        };
        let booked = |posting: &'e v1::Posting| {
            let mut booked = declared.booked(stored, entry, posting);
            if let Some(other) = counterpart(posting).flatten() {
                *if posting.side() == Side::Debit { &mut booked.to } else { &mut booked.from } = other;
            }
            // Banks know a reversal by its payment's references.
            Booked {
                references: undone.and_then(|paid| paid.references.as_ref()).unwrap_or(booked.references),
                ..booked
            }
        };
        let is_withheld = !payload.is_empty() && payees.first().is_some_and(|payee| text(payee).is_empty());
        if is_withheld && self.stops_at_several_payees && declared.only_bank(payees.iter().copied()).is_none()
        {
            return Err(several_payees(stored.seq, entry, &payees));
        }
        let mut is_row = false;
        for posting in declared.of_banks(entry, Side::Credit) {
            let booked = booked(posting);
            if let Some((kind, text)) = is_pair.then_some(booked).and_then(message) {
                batch.add_transaction(Form::of(kind), &booked, stored.session, &text);
            } else {
                is_row |= matches!(details, Details::Element(..));
                batch.add_row(Form::Credits, &booked, stored.session, row(posting));
            }
        }
        // A bank knows the returns that it has sent. Of any other, it has to be told: it has credited its customer.
        if target.is_some() && !is_imported(entry) {
            for posting in declared.of_banks(entry, Side::Debit) {
                batch.add_row(Form::Debits, &booked(posting), stored.session, row(posting));
            }
        }
        let counts = &mut batch.counts;
        counts.without_details += u64::from(details == Details::Missing || is_withheld);
        counts.as_rows += u64::from(is_row);
        *match (is_credit, target) {
            (false, _) => &mut counts.without_bank,
            (true, None) => &mut counts.payments,
            (true, Some(_)) => &mut counts.reversals,
        } += 1;
        Ok(())
    }
}
