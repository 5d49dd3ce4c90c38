//! Session caps: a POSITION account's credits count against its floor only within their own session.
//!
//! What an account *owes* is its held debits plus its net debits in all sessions that are not settled. The sessions before the caps were
//! turned on count as one.
//!
//! Invariants: an entry that raises what an account owes beyond its cap is refused, so no order of settling exceeds the cap; the sums in a
//! balance's terms are those of its nets here; a net of zero has no row.

use std::collections::{BTreeMap, BTreeSet};

use tercet_proto::canonical::BusinessDate;

use super::terms::{Capped, Line, Terms, Totals, room_below_cap, signed};
use super::{Balances, Slot};

/// A session, and the number of a balance.
type Place = (u32, u32);

#[derive(Default)]
pub(super) struct Caps {
    /// The first session with caps. 0: none.
    from: u32,
    open: u32,
    /// Credits minus debits.
    nets: BTreeMap<Place, i128>,
    /// Those that have changed since the last checkpoint began.
    changed: BTreeSet<Place>,
}

const fn debit_of(net: i128) -> i128 {
    if net < 0 { net.saturating_neg() } else { 0 }
}

/// The part of a balance that is from the sessions without caps.
fn earlier(totals: Totals, terms: &Terms) -> i128 {
    totals.balance() - terms.unsettled().balance()
}

/// The net debits of all sessions that are not settled.
fn debts(totals: Totals, terms: &Terms) -> i128 {
    debit_of(earlier(totals, terms)) + signed(terms.unsettled().debits)
}

impl Caps {
    const fn covers(&self, session: u32) -> bool {
        self.from > 0 && session >= self.from
    }

    /// The open session, if it has caps.
    pub(super) fn open(&self) -> Option<u32> {
        self.covers(self.open).then_some(self.open)
    }

    fn net(&self, place: Place) -> i128 {
        self.nets.get(&place).copied().unwrap_or(0)
    }

    /// A balance without the credits of other sessions than `open`. None: session caps do not concern it.
    pub(super) fn capped(&self, balance: u32, slot: &Slot, open: Option<u32>) -> Option<Capped> {
        let (open, terms) = (open?, slot.terms.as_ref().filter(|terms| terms.participant > 0)?);
        let debts = debts(slot.totals, terms);
        Some(Capped { spendable: self.net((open, balance)).max(0) - debts, debts: Some(debts) })
    }

    /// By how much a change in `session` would make an account owe more than its cap. None: it may happen.
    pub(super) fn beyond(
        &self,
        (balance, terms): (u32, &Terms),
        (totals, change): (Totals, Totals),
        is_hold: bool,
        (date, session): (BusinessDate, u32),
    ) -> Option<u64> {
        let is_capped = self.open().is_some() && terms.participant > 0;
        let floor = terms.limit.floor.filter(|_| is_capped)?;
        let room = room_below_cap(debts(totals, terms), terms.held(date), floor);
        // Without a debit it owes no more than before.
        let more = if is_hold || change.debits == 0 {
            signed(change.debits)
        } else {
            let net =
                if self.covers(session) { self.net((session, balance)) } else { earlier(totals, terms) };
            debit_of(net + change.balance()) - debit_of(net)
        };
        (more > 0 && more > room).then(|| u64::try_from(more - room).unwrap_or(u64::MAX))
    }

    /// Changes a net, and keeps the sums in the terms of its balance.
    fn change(&mut self, place: Place, terms: &mut Terms, change: impl FnOnce(i128) -> i128) {
        let kept = self.nets.entry(place).or_default();
        let (before, net) = (*kept, change(*kept));
        *kept = net;
        if net == 0 {
            self.nets.remove(&place);
        }
        let Totals { debits, credits } = &mut terms.open_mut().unsettled;
        *debits = debits.saturating_add_signed(debit_of(net) - debit_of(before));
        *credits = credits.saturating_add_signed(net.max(0) - before.max(0));
    }
}

impl Balances {
    /// `from`: the first session with caps, or 0. `open`: the open session.
    pub(crate) const fn set_caps(&mut self, from: u32, open: u32) {
        (self.caps.from, self.caps.open) = (from, open);
    }

    /// Adds a posting that was just booked to its session's net, or takes it back.
    #[inline]
    pub(crate) fn add_net(&mut self, session: u32, line: &Line, is_taken_back: bool) {
        if !self.caps.covers(session) {
            return;
        }
        let terms = self.table.value_mut(line.balance as usize).terms.as_mut();
        if let Some(terms) = terms.filter(|terms| terms.participant > 0) {
            let (place, amount) = ((session, line.balance), i128::from(line.amount));
            let change = if line.is_debit == is_taken_back { amount } else { -amount };
            self.caps.change(place, terms, |net| net.saturating_add(change));
        }
    }

    /// The request of this posting to a participant's position is accepted: the next checkpoint takes its net.
    #[inline]
    pub(crate) fn keep_net(&mut self, session: u32, line: &Line) {
        if self.caps.covers(session) {
            self.caps.changed.insert((session, line.balance));
        }
    }

    /// The nets of a session that is not settled in a currency, by account. None: the session has no caps, so they are not known.
    pub(crate) fn nets_in(
        &self,
        session: u32,
        currency: [u8; 3],
    ) -> Option<impl Iterator<Item = (&str, i128)>> {
        let nets = self.caps.nets.range((session, 0)..=(session, u32::MAX));
        let named = nets.map(|((_, balance), net)| (self.name(*balance), *net));
        let own = named
            .filter(move |((_, code), _)| code.as_bytes() == currency)
            .map(|((account, _), net)| (account, net));
        self.caps.covers(session).then_some(own)
    }

    /// A session is settled in a currency: its nets count no more.
    pub(crate) fn release_nets(&mut self, session: u32, currency: [u8; 3]) {
        let places = self.caps.nets.range((session, 0)..=(session, u32::MAX)).map(|(place, _)| *place);
        let places: Vec<Place> =
            places.filter(|(_, balance)| self.name(*balance).1.as_bytes() == currency).collect();
        for place @ (_, balance) in places {
            self.touch(balance);
            let terms = self.table.value_mut(balance as usize).terms.get_or_insert_default();
            self.caps.change(place, terms, |_| 0);
            self.caps.changed.insert(place);
        }
    }

    /// A settlement is retracted: one of its postings to a POSITION account counts in the session's net again.
    pub(crate) fn restore_net(&mut self, session: u32, account: &str, currency: [u8; 3], credit: i128) {
        let Some(balance) = self.find(account, currency).filter(|_| self.caps.covers(session)) else {
            return;
        };
        self.touch(balance);
        let (place, terms) =
            ((session, balance), self.table.value_mut(balance as usize).terms.get_or_insert_default());
        self.caps.change(place, terms, |net| net.saturating_add(credit));
        self.caps.changed.insert(place);
    }

    fn net_key(&self, (session, balance): Place) -> Vec<u8> {
        [&session.to_be_bytes(), self.table.key(balance as usize)].concat()
    }

    /// All nets, as the index has them.
    pub(crate) fn nets(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        self.caps.nets.iter().map(|(place, net)| (self.net_key(*place), net.to_le_bytes().to_vec()))
    }

    /// The nets that have changed since the last call. None: it is gone.
    pub(crate) fn take_changed_nets(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let changed = std::mem::take(&mut self.caps.changed).into_iter();
        let value = |place| self.caps.nets.get(&place).map(|net| net.to_le_bytes().to_vec());
        changed.map(|place| (self.net_key(place), value(place))).collect()
    }

    /// Loads one of [`Balances::nets`]. None: it is malformed.
    pub(crate) fn load_net(&mut self, key: &[u8], value: &[u8]) -> Option<()> {
        let (session, key) = key.split_first_chunk()?;
        let (balance, net) = (self.find_key(key)?, i128::from_le_bytes(value.try_into().ok()?));
        let terms = self.table.value_mut(balance as usize).terms.as_mut()?;
        self.caps.change((u32::from_be_bytes(*session), balance), terms, |_| net);
        Some(())
    }
}
