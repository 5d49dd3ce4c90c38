//! Applies the rules of [`crate::identity`] in a journal that has every rule: finds an entry's names, compares it with the entries that
//! have claimed them, and claims them if it is booked. `references.rs` does that for the logs of older journals.
//!
//! Invariants: a refused entry claims nothing; the work for an entry does not grow with the number of earlier ones that share a name,
//! unless its request lists them; a claim of `references.rs` still counts.

mod banks;
mod ids;
pub(crate) mod left_out;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use smallvec::SmallVec;
use tercet_proto::canonical::{EntryView, HashedEntry};
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;

use self::banks::{Bank, Spelling, banks};
use self::ids::{Ids, row_number};
use self::names::Names;
use super::claim_chain::{Chain, Claimant, content};
use super::references::{Obstacle, Resolved, linked_claim, payer_claim, posted_marker};
use super::repeated::Repeated;
use crate::identity::{Facts, Form, Label, Origin, Repetition, Rule, digest, judge};
use crate::ledger::command::{AppendView, Clause, HeldReturn};
use crate::ledger::journal::Journal;
use crate::ledger::journal::keys::{JournalKey, Keys, MarkerKind};
use crate::ledger::storage::key_record::{CONTENT_BYTES, KeyRecord};
use crate::ledger::storage::store::LedgerError;
use crate::payment::{self, Name};
use crate::records::IMPORTED;

/// Where a name may be used again, a new entry is compared with so many of its newest claimants.
const COMPARED: usize = 8;
/// An entry claims its TxId for so many pairs of a payer and a payee.
const PAIRS_MAX: usize = 64;
/// Ends the name of a [`row_number`], where that of a TxId ends with whether there is a UETR.
const BY_NUMBER: u8 = 2;

/// What is done with one name.
#[derive(Clone, Copy)]
struct Visit {
    rule: Rule,
    compares: bool,
    claims: bool,
    /// As in [`Spelling`].
    until: Option<u64>,
}

impl Visit {
    fn new(rule: Rule, banks: &[Spelling<'_>]) -> Self {
        let (claims, until) =
            (banks.iter().all(|it| it.is_present), banks.iter().filter_map(|it| it.until).min());
        Self { rule, compares: true, claims, until }
    }
}

/// One entry on its way through its names.
struct Inquiry<'a> {
    journal: &'a Journal,
    keys: &'a Keys,
    facts: Facts,
    is_hold: bool,
    /// What all parts of its payment move together, if it is one.
    sum_of_parts: Option<&'a SumOfParts>,
    /// The seq of an entry from before the conversion, which is not compared.
    adopted: Option<u64>,
    /// Whether the entry with this seq is of the same request, and may share its references with this one.
    is_companion: &'a dyn Fn(u64) -> bool,
    found: SmallVec<Repeated, 2>,
    wanted: Wanted,
}

/// The generations that an entry takes if it is booked.
type Wanted = SmallVec<(JournalKey, [u8; CONTENT_BYTES]), 6>;

impl Inquiry<'_> {
    fn compare(&mut self, visit: Visit, old: &Claimant) {
        let how = judge(visit.rule, &self.facts, &old.facts).filter(|_| visit.compares);
        let how = visit.until.map_or(how, |until| how.and((old.seq < until).then_some(Repetition::Doubt)));
        self.found.extend(how.map(|how| Repeated { how, seq: old.seq, rule: visit.rule }));
    }

    fn visit(&mut self, visit: Visit, mut chain: Chain) -> Result<(), LedgerError> {
        let (journal, keys) = (self.journal, self.keys);
        let end = chain.end(journal, keys)?;
        let newest = chain.below(journal, keys, end.length)?;
        let (mut next, mut claims) = (newest, visit.claims);
        let most = match visit.rule {
            Rule::UetrPaid | Rule::ReturnId => usize::MAX,
            _ if visit.compares => COMPARED,
            _ => 1,
        };
        for _ in 0..most {
            let Some(old) = next else { break };
            if self.adopted == Some(old.seq) || (self.is_companion)(old.seq) {
                // A payment keeps the claim for all of its request. A hold may end.
                claims &= self.adopted.is_none() && old.is_hold;
                break;
            }
            self.compare(visit, &old);
            next = chain.before(journal, keys, &old)?;
        }
        if let Some(key) = end.free.filter(|_| claims) {
            // An adopted hold counts only once its POST is adopted, too.
            let previous = if self.adopted.is_some() {
                end.length.checked_sub(1)
            } else {
                newest.map(|it| it.generation)
            };
            self.want(key, previous);
        }
        Ok(())
    }

    /// `previous` is the newest generation that counts before the one with this key.
    fn want(&mut self, key: JournalKey, previous: Option<u16>) {
        if self.wanted.iter().all(|(other, _)| *other != key) {
            self.wanted.push((key, content(self.facts, self.is_hold, previous)));
        }
    }

    /// Most names are new, and nothing is compared with them.
    fn visit_all(&mut self, names: &mut Names<'_>) -> Result<(), LedgerError> {
        for name in names.fetch() {
            match self.keys.find(&name.first)? {
                None if name.visit.claims => self.want(name.first, None),
                None => {}
                Some(_) if name.visit.rule == Rule::Transaction => {
                    self.visit_transaction(name.visit, name.chain())?;
                }
                Some(_) => self.visit(name.visit, name.chain())?,
            }
        }
        Ok(())
    }

    /// A file may give one TxId to all its payments. So the later claimants of a TxId that has one are also kept by their EndToEndId.
    fn visit_transaction(&mut self, visit: Visit, mut all: Chain) -> Result<(), LedgerError> {
        let own_id = self.facts.id;
        self.visit(visit, all.clone())?;
        let first = all.below(self.journal, self.keys, 1)?;
        first.iter().filter(|it| !(self.is_companion)(it.seq)).for_each(|first| self.compare(visit, first));
        self.visit(visit, all.clone().with(&own_id.to_le_bytes()))?;
        if own_id != 0 {
            self.visit(Visit { claims: false, ..visit }, all.with(&0_u32.to_le_bytes()))?;
        }
        Ok(())
    }

    /// `hold` is that of a POST, which has claimed what the POST inherits.
    fn payment<'e>(
        &mut self,
        entry: &EntryView<'e>,
        hold: Option<&EntryView<'e>>,
    ) -> Result<(), LedgerError> {
        let (journal, own, held) =
            (self.journal, Ids::stated_by(entry), hold.map(Ids::stated_by).unwrap_or_default());
        let uetr = own.uetr.filter(|_| own.uetr != held.uetr);
        let own_tx_id = own.transaction.filter(|_| own.transaction != held.transaction);
        // A file may bring a payment with the amount that was posted.
        let is_partial = |hold: &EntryView<'_>| !entry.raw_postings().eq(hold.raw_postings());
        let tx_id = own_tx_id.or(held.transaction.filter(|_| hold.is_some_and(is_partial)));
        let end_to_end = own.end_to_end.filter(|_| own.end_to_end != held.end_to_end);
        if uetr.or(tx_id).or(end_to_end).is_none() {
            return Ok(());
        }
        let label = Label::of(entry.key()).or(hold.and_then(|hold| Label::of(hold.key())));
        let is_fee = label == Some(Label::Fee);
        let [payers, payees] = banks(journal, entry);
        let [a, b, c, _] = payees.first().map_or(0, |it| digest(it.name)).to_le_bytes();
        self.facts = Facts {
            has_uetr: own.uetr.or(held.uetr).is_some(),
            id: own.end_to_end.or(held.end_to_end).map_or(0, digest),
            payee: [a, b, c],
            ..facts_by_key(entry, label, hold)
        };
        let mut names = Names::new(journal.id, self.keys);
        if let Some(uetr) = uetr {
            let name = payment::payment_name(uetr, is_fee);
            let of_hold = hold.map(|hold| banks(journal, hold));
            let payers = of_hold.as_ref().map_or(&payers, |[payers, _]| payers);
            // A bank may pass on the UETR that it has got from the one that it was a part of.
            for payer in payers.iter().flat_map(Bank::spellings).filter(|it| it.until.is_none()) {
                names.add_marker(Visit::new(Rule::UetrPaid, &[payer]), &payer_claim(payer.name, name));
            }
            for payee in payees.iter().filter(|_| !is_fee).flat_map(Bank::spellings) {
                let visit = Visit::new(Rule::UetrReceived, &[payee]);
                names.add(visit, MarkerKind::Received, &[&[&name, payee.name.as_bytes()]]);
            }
        }
        if let (Some(tx_id), Some(payer), Some(message)) = (tx_id, payers.first(), self.facts.form.message())
            && self.facts.form.is_imported()
        {
            let Facts { day, sender, .. } = self.facts;
            let parts = [
                tx_id.as_bytes(),
                payer.name.as_bytes(),
                &[message],
                &day.to_le_bytes(),
                &sender.to_le_bytes(),
            ];
            names.add(Visit::new(Rule::IdInFile, &[]), MarkerKind::IdInFile, &[&parts]);
        }
        let is_unnamed = self.facts.form.is_imported() && own.uetr.or(own.transaction).is_none();
        let pairs = payers.iter().flat_map(|payer| payees.iter().map(move |payee| (payer, payee)));
        for (payer, payee) in pairs.filter(|_| tx_id.or(end_to_end).is_some()).take(PAIRS_MAX) {
            // Another channel may state the amount before or after a fee, or that of all parts.
            let mut amounts = SmallVec::<_, 3>::new();
            let whole = self.sum_of_parts.into_iter().flat_map(|sum| {
                let credits = sum.credits.get(payee.account).map(|credits| (payee.currency, *credits));
                [(payer.currency, sum.debits)].into_iter().chain(credits)
            });
            for (currency, amount) in
                [payee, payer].map(|it| (it.currency, it.amount)).into_iter().chain(whole)
            {
                let amount = (currency, amount.to_le_bytes());
                if !amounts.contains(&amount) {
                    amounts.push(amount);
                }
            }
            let spelt = payer.spellings().flat_map(|from| payee.spellings().map(move |to| [from, to]));
            for ([from, to], (currency, amount)) in
                spelt.flat_map(|it| amounts.iter().map(move |sum| (it, sum)))
            {
                let terms = [from.name.as_bytes(), to.name.as_bytes(), currency, amount, &[is_fee.into()]];
                if let Some(id) = tx_id {
                    let visit =
                        Visit { compares: own_tx_id.is_some(), ..Visit::new(Rule::Transaction, &[from, to]) };
                    // A UETR rules out most other claimants, so those that have one are kept apart.
                    for has_uetr in [false, true] {
                        let visit =
                            Visit { claims: visit.claims && has_uetr == self.facts.has_uetr, ..visit };
                        names.add(
                            visit,
                            MarkerKind::Transaction,
                            &[&terms, &[id.as_bytes(), &[has_uetr.into()]]],
                        );
                    }
                    if let Some(number) = row_number(self.facts, id) {
                        names.add(
                            visit,
                            MarkerKind::Transaction,
                            &[&terms, &[number.as_bytes(), &[BY_NUMBER]]],
                        );
                    }
                }
                if let Some(id) = end_to_end {
                    let visit = Visit::new(Rule::EndToEnd, &[from, to]);
                    for of_unnamed in [true, false] {
                        let claims = visit.claims && of_unnamed == is_unnamed;
                        let visit = Visit { claims, compares: of_unnamed || is_unnamed, ..visit };
                        names.add(
                            visit,
                            MarkerKind::EndToEnd,
                            &[&terms, &[id.as_bytes(), &[of_unnamed.into()]]],
                        );
                    }
                }
            }
        }
        self.visit_all(&mut names)
    }

    /// `held_name` is the name of a return of a POST.
    fn payment_return(
        &mut self,
        entry: &EntryView<'_>,
        returned: &EntryView<'_>,
        held_name: Option<Name>,
    ) -> Result<(), LedgerError> {
        let (journal, id, facts) =
            (self.journal, Ids::stated_by(entry).instruction, facts_by_key(entry, None, None));
        // A program may have copied the id from the payment, and then a file's RtrId says nothing against it.
        let own_id = id.filter(|_| facts.form.is_imported() || id != Ids::stated_by(returned).instruction);
        self.facts = Facts { id: own_id.map_or(0, digest), ..facts };
        let name = if returned.kind() == Kind::Post {
            held_name
        } else {
            id.map(|id| {
                payment::return_name(id, returned.key(), &returned.to_proto().references.unwrap_or_default())
            })
        };
        if let Some(id) = id {
            let visit = Visit { claims: false, ..Visit::new(Rule::ReturnId, &[]) };
            self.visit(visit, linked_claim(returned.key(), id).into())?;
        }
        let [payers, _] = banks(journal, entry);
        for payer in &payers {
            for (name, from) in name.iter().flat_map(|name| payer.spellings().map(move |it| (name, it))) {
                self.visit(Visit::new(Rule::ReturnId, &[from]), payer_claim(from.name, *name).into())?;
            }
            // The POSTs of one hold are one payment.
            let parts = [
                link(returned, Relation::Posts).unwrap_or(returned.key()).as_bytes(),
                payer.account.as_bytes(),
                &payer.currency,
                &payer.amount.to_le_bytes(),
            ];
            self.visit(Visit::new(Rule::ReturnAmount, &[]), Chain::new(MarkerKind::ReturnAmount, &parts))?;
        }
        Ok(())
    }

    /// `target` is the hold that the entry posts, or the entry that it returns.
    fn entry<'e>(
        &mut self,
        entry: &EntryView<'e>,
        target: Option<&EntryView<'e>>,
        held_name: Option<Name>,
    ) -> Result<(), LedgerError> {
        self.is_hold = entry.kind() == Kind::Hold;
        match (entry.kind(), target) {
            (Kind::Payment | Kind::Hold, _) => self.payment(entry, None),
            (Kind::Post, Some(hold)) => self.payment(entry, Some(hold)),
            (Kind::Reversal, Some(returned)) if link(entry, Relation::Returns).is_some() => {
                self.payment_return(entry, returned, held_name)
            }
            _ => Ok(()),
        }
    }
}

/// The facts that an entry's key and date tell.
fn facts_by_key(entry: &EntryView<'_>, label: Option<Label>, hold: Option<&EntryView<'_>>) -> Facts {
    let origin = Origin::of(entry.key());
    let (form, sender) = match (origin, hold) {
        (Some(origin), _) => (origin.form, origin.sender),
        _ if entry.key().starts_with(IMPORTED) => (Form::OldImport, 0),
        _ if label == Some(Label::Cover) => (Form::ProgramCover, 0),
        (_, Some(hold)) => (Form::Post, digest(hold.key())),
        _ => (Form::Program, 0),
    };
    let date = origin.and_then(|it| it.date).unwrap_or(entry.business_date());
    Facts { form, sender, day: Facts::day_of(date), ..Facts::default() }
}

fn link<'a>(entry: &EntryView<'a>, relation: Relation) -> Option<&'a str> {
    entry.extras().link.filter(|link| link.relation == relation).map(|link| link.key)
}

/// The TxId of an entry that is a part of a payment.
fn id_of_part<'a>(entry: &EntryView<'a>) -> Option<&'a str> {
    entry.key().starts_with(Label::Part.prefix()).then(|| Ids::stated_by(entry).transaction)?
}

/// Whether two entries of one request may share their references.
fn are_companions(one: &EntryView<'_>, other: &EntryView<'_>) -> bool {
    let links = |relation| link(one, relation).zip(link(other, relation));
    [one, other].iter().all(|it| Label::of(it.key()) == Some(Label::Part))
        || links(Relation::Posts).is_some_and(|(hold, other)| hold == other)
        || links(Relation::Returns).is_some_and(|(post, other)| post != other)
}

/// What the parts of one payment move together. With a fee, its payee gets less than its payer pays.
#[derive(Default)]
struct SumOfParts {
    debits: u128,
    /// By account.
    credits: BTreeMap<String, u128>,
}

/// The claims of one request's entries.
pub(crate) struct Claims<'a, 'p> {
    entries: &'a [HashedEntry<'p>],
    /// The entries whose references the request may use again.
    repeats: BTreeSet<u64>,
    /// Whether its sender has answered all doubts.
    is_not_repeated: bool,
    /// Whether the request is all or nothing, so that its entries may share a claim.
    may_share: bool,
    held_returns: Vec<HeldReturn>,
    /// By TxId.
    sums_of_parts: BTreeMap<&'p str, SumOfParts>,
    /// What the entry in hand claims if it is booked.
    wanted: Wanted,
    /// The seq and the number of each entry that has made a claim.
    claimants: SmallVec<(u64, usize), 1>,
}

impl<'a, 'p> Claims<'a, 'p> {
    pub(crate) fn new(view: &AppendView<'_>, entries: &'a [HashedEntry<'p>]) -> Self {
        let held_return = |clause| if let Clause::HeldReturn(it) = clause { Some(it) } else { None };
        let mut sums_of_parts = BTreeMap::<_, SumOfParts>::new();
        for (id, part) in entries.iter().filter_map(|it| Some((id_of_part(&it.view)?, &it.view))) {
            let sum = sums_of_parts.entry(id).or_default();
            for posting in part.postings() {
                *match posting.side {
                    Side::Debit => &mut sum.debits,
                    _ => sum.credits.entry(posting.account.to_owned()).or_default(),
                } += u128::from(posting.amount);
            }
        }
        Self {
            entries,
            sums_of_parts,
            repeats: view.repeated_references().collect(),
            is_not_repeated: view.clauses().any(|clause| clause == Clause::NotRepeated),
            may_share: !view.records_refusals(),
            held_returns: view.clauses().filter_map(held_return).collect(),
            wanted: SmallVec::new(),
            claimants: SmallVec::new(),
        }
    }

    /// The number of the entry with this seq, if the request is all or nothing and has booked it.
    fn number_of(&self, seq: u64) -> Option<usize> {
        let at =
            self.claimants.binary_search_by_key(&seq, |(seq, _)| *seq).ok().filter(|_| self.may_share)?;
        Some(self.claimants[at].1)
    }

    /// Looks for an entry that the one with this number repeats. `target` is the entry that it returns, or the hold that it posts.
    pub(crate) fn obstacle(
        &mut self,
        journal: &Journal,
        keys: &Keys,
        number: usize,
        target: Option<&EntryView<'p>>,
    ) -> Result<Option<Obstacle>, LedgerError> {
        let entry = &self.entries[number].view;
        self.wanted.clear();
        if entry.references().next().is_none() && target.is_none() {
            return Ok(None);
        }
        let held = self.held_returns.binary_search_by_key(&number, |it| it.entry as usize);
        let held = held.ok().map(|at| self.held_returns[at]);
        if held.is_none()
            && target.is_some_and(|it| it.kind() == Kind::Post)
            && Ids::stated_by(entry).instruction.is_some()
        {
            return Ok(Some(Obstacle::Unwitnessed));
        }
        let is_companion =
            |seq| self.number_of(seq).is_some_and(|at| are_companions(entry, &self.entries[at].view));
        let mut inquiry = Inquiry::new(journal, keys, None, &is_companion);
        inquiry.sum_of_parts = id_of_part(entry).and_then(|id| self.sums_of_parts.get(id));
        inquiry.entry(entry, target, held.and_then(|it| it.name))?;
        let Inquiry { mut found, wanted, .. } = inquiry;
        let before_rules = held.and_then(|it| it.earlier_seq);
        found.extend(before_rules.map(|seq| Repeated {
            how: Repetition::Duplicate,
            seq,
            rule: Rule::ReturnId,
        }));
        // Whoever knows of the newest entry that it resembles need not list the older ones.
        let doubts = found.iter().filter(|it| it.how != Repetition::Duplicate);
        let is_confirmed = self.is_not_repeated
            || doubts.map(|it| it.seq).max().is_some_and(|seq| self.repeats.contains(&seq));
        found.retain(|it| {
            if it.how == Repetition::Duplicate { !self.repeats.contains(&it.seq) } else { !is_confirmed }
        });
        // Of several duplicates, the oldest is named.
        let rank = |it: &Repeated| (it.how, if it.how == Repetition::Duplicate { !it.seq } else { it.seq });
        let first = found.into_iter().rev().max_by_key(rank);
        self.wanted = wanted;
        Ok(first.map(|first| match self.number_of(first.seq) {
            Some(number) => Obstacle::InRequest(first, number),
            None => Obstacle::Repeats(first),
        }))
    }

    /// The entry that [`Claims::obstacle`] has passed is booked with this seq.
    pub(crate) fn keep(
        &mut self,
        journal: &Journal,
        keys: &mut Keys,
        seq: u64,
        number: usize,
        resolved: Option<Resolved>,
    ) -> Result<(), LedgerError> {
        if !self.wanted.is_empty() {
            self.claimants.push((seq, number));
        }
        match resolved {
            Some(Resolved::PostedWhole(hold)) => {
                self.wanted
                    .push((keys.marker_key(journal.id, posted_marker(hold).bytes()), [0; CONTENT_BYTES]));
            }
            Some(Resolved::PostedInPart(hold)) => note_posted(journal, keys, hold, seq)?,
            Some(Resolved::Voided(_)) | None => {}
        }
        self.wanted
            .drain(..)
            .for_each(|(key, content)| keys.insert(&key, KeyRecord::new(seq, false, content)));
        Ok(())
    }
}

impl<'a> Inquiry<'a> {
    fn new(
        journal: &'a Journal,
        keys: &'a Keys,
        adopted: Option<u64>,
        is_companion: &'a dyn Fn(u64) -> bool,
    ) -> Self {
        let (facts, is_hold, sum_of_parts, found, wanted) = Default::default();
        Self { journal, keys, facts, is_hold, sum_of_parts, adopted, is_companion, found, wanted }
    }
}

/// Notes that something of a hold is posted, so that its claims stay.
fn note_posted(journal: &Journal, keys: &mut Keys, hold: u64, seq: u64) -> Result<(), LedgerError> {
    let marker = posted_marker(hold);
    if keys.find_marker(journal.id, &marker)?.is_none() {
        keys.insert_marker(journal.id, &marker, KeyRecord::new(seq, false, [0; CONTENT_BYTES]));
    }
    Ok(())
}

/// Makes the claims of a booked entry from before the journal had every rule. `target` is the hold that it posts, or the entry that it
/// returns. `held_name` is the name of a return of a POST.
pub(crate) fn adopt<'e>(
    journal: &Journal,
    keys: &mut Keys,
    seq: u64,
    entry: &EntryView<'e>,
    target: Option<&EntryView<'e>>,
    held_name: Option<Name>,
) -> Result<(), LedgerError> {
    let mut inquiry = Inquiry::new(journal, keys, Some(seq), &|_| false);
    inquiry.entry(entry, target, held_name)?;
    let wanted = inquiry.wanted;
    wanted.into_iter().for_each(|(key, content)| keys.insert(&key, KeyRecord::new(seq, false, content)));
    let hold = link(entry, Relation::Posts).and_then(|key| keys.journal_key(journal.id, key));
    match hold.map(|key| keys.find(&key)).transpose()?.flatten() {
        Some(hold) => note_posted(journal, keys, hold.seq(), seq),
        None => Ok(()),
    }
}
