//! What a new entry does to its journal: judged by the rules, carried out, and taken back if its request is refused after all.
//!
//! Invariants: an entry is judged by the state that the entries before it have left, those of the same request included; a refused entry
//! changes nothing; rules are applied in a fixed order (date and session, accounts, wallets, status, target, limits), and then the first posting
//! counts, so every replica finds the same reason. With net limits, payments are judged by all other rules first, and then limits once, for
//! all their postings together.

mod explain;

use smallvec::SmallVec;
use tercet_proto::canonical::{BodyView, BusinessDate, EntryView, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::link::Relation;

use crate::ledger::journal::Journal;
use crate::ledger::journal::accounts::Account;
use crate::ledger::journal::balances::{Line, Mark, OpeningsVersion, SinceCutoff};
use crate::ledger::journal::days::{Booking, Counts, DayChange};
use crate::ledger::journal::fates::{Fate, VoidDetails};
use crate::ledger::journal::holds::Hold;
use crate::ledger::journal::reversals::{Undone, reverse};
use crate::placement::Cost;
use crate::records::BIC_WITH_BRANCH_BYTES;

/// The entry that another one is about.
pub(crate) struct Target<'w> {
    pub(crate) seq: u64,
    pub(crate) relation: Relation,
    /// The entry, without its payload.
    pub(crate) entry: EntryView<'w>,
    /// What earlier entries have undone of it.
    pub(crate) undone: Option<Undone>,
    /// The business date in which it lies. Only for a reversal that asks for the late session.
    pub(crate) date: Option<BusinessDate>,
}

/// The position to which a posting was added.
struct Position {
    participant: u32,
    booking: Booking,
}

/// Another change, with what it takes to undo it.
enum Change {
    Held { line: Line, expires_on: Option<BusinessDate>, is_freed: bool },
    Hold { seq: u64, before: Option<Hold> },
    Undone { target: u64, before: Option<Undone> },
    Account { name: Box<str>, before: Option<Account> },
}

type Lines = SmallVec<Line, 2>;

/// What the entries of a request have done so far. The lists of one entry with two postings need no allocation.
pub(crate) struct Effects {
    balances: Mark,
    participants: usize,
    /// The postings of the entry that is being judged.
    lines: Lines,
    /// With net limits: the postings that wait for [`Journal::book_net`].
    netted: Option<Vec<Line>>,
    posted: Lines,
    /// One for each of them, if the journal has sessions.
    positions: SmallVec<Position, 2>,
    /// The postings of settlements, which count in no position.
    settled: Vec<Line>,
    changes: SmallVec<Change, 3>,
    /// The holds that have ended.
    fates: SmallVec<(u64, Fate), 1>,
    counts: Counts,
    day: Option<DayChange>,
    /// Whether the request's author is no clearing operator. Only a request with ACCOUNT entries says so.
    pub(crate) is_by_writer: bool,
}

/// What an entry does beside booking its postings.
enum Effect<'e> {
    Book,
    /// Its postings wait for the rest of the request.
    Net,
    Hold {
        expires_on: Option<BusinessDate>,
    },
    Post {
        seq: u64,
        expires_on: Option<BusinessDate>,
        /// The hold as it is afterwards. None: nothing is left of it.
        rest: Option<Hold>,
    },
    Void {
        seq: u64,
        hold: Hold,
        details: VoidDetails,
    },
    Reverse {
        target: u64,
        undone: Undone,
    },
    Declare {
        name: &'e str,
        account: Account,
    },
}

impl Effects {
    /// For a request with about `entries` entries.
    pub(crate) fn new(journal: &Journal, entries: usize, has_net_limits: bool) -> Self {
        Self {
            balances: journal.balances.mark(),
            participants: journal.accounts.participant_count(),
            lines: Lines::new(),
            netted: has_net_limits.then(Vec::new),
            posted: Lines::with_capacity(2 * entries),
            positions: SmallVec::new(),
            settled: Vec::new(),
            changes: SmallVec::new(),
            fates: SmallVec::new(),
            counts: Counts::default(),
            day: None,
            is_by_writer: false,
        }
    }

    /// Adds what the postings cost a budget, for `entries` entries.
    pub(crate) fn charge(&self, journal: &Journal, entries: u64, cost: &mut Cost) {
        cost.entries = cost.entries.saturating_add(entries);
        for line in self.posted.iter().chain(&self.settled).filter(|line| line.is_debit) {
            let currency = journal.currencies()[usize::from(line.currency)].code;
            let sum = cost.amounts.entry(currency).or_default();
            *sum = sum.saturating_add(u128::from(line.amount));
        }
    }

    /// Counts an entry that is recorded as refused.
    pub(crate) fn count_refused(&mut self, booking: &Booking) {
        self.counts.count(booking, true);
    }
}

impl Journal {
    /// Books a new entry with number `seq`, or says why it is refused. `hashes` are those of its postings' balances, and `target` is what
    /// its link leads to.
    pub(crate) fn book(
        &mut self,
        seq: u64,
        (entry, hashes): (&EntryView<'_>, &[u64]),
        target: Result<Option<Target<'_>>, Refused>,
        effects: &mut Effects,
    ) -> Result<Booking, Refused> {
        let new = (self.balances.mark(), self.accounts.participant_count());
        match self.judge(seq, (entry, hashes), target, effects) {
            Ok((booking, effect)) => {
                self.carry_out(seq, entry, booking, effect, effects);
                effects.counts.count(&booking, false);
                Ok(booking)
            }
            Err(refused) => {
                self.accounts.forget_participants(new.1);
                self.balances.take_back(new.0);
                Err(refused)
            }
        }
    }

    /// Books an entry of level 2 that `clearing` has accepted. Neither dates, limits nor status refuse it.
    pub(crate) fn book_accepted(
        &mut self,
        (entry, hashes): (&EntryView<'_>, &[u64]),
        effects: &mut Effects,
    ) -> Result<(), Refused> {
        let (booking, mut lines) = (self.days.open_booking(), Lines::new());
        self.find_lines((entry, hashes), &mut lines)?;
        lines.iter().for_each(|line| self.balances.add(line));
        effects.settled.extend(lines);
        effects.counts.count(&booking, false);
        Ok(())
    }

    fn judge<'e>(
        &mut self,
        seq: u64,
        (entry, hashes): (&EntryView<'e>, &[u64]),
        target: Result<Option<Target<'_>>, Refused>,
        effects: &mut Effects,
    ) -> Result<(Booking, Effect<'e>), Refused> {
        let (mut booking, day) = self.days.judge(entry)?;
        effects.day = day;
        if let Ok(Some(target)) = &target {
            booking = self.days.not_before(target.date, booking)?;
        }
        if self.options.unique_references.is_some() {
            self.ensure_no_alias(entry)?;
        }
        self.find_lines((entry, hashes), &mut effects.lines)?;
        if self.account_count() > self.accounts_max {
            return Err(Refused::new(Reason::AccountsFull));
        }
        let (lines, date) = (&effects.lines, self.days.date());
        if self.is_wallet_unfunded(lines, target.as_ref().ok().and_then(Option::as_ref)) {
            return Err(Refused::new(Reason::Unbalanced));
        }
        if effects.netted.is_some() && entry.kind() == Kind::Payment {
            return self.balances.refused_by_status(lines).map_or(Ok((booking, Effect::Net)), Err);
        }
        // Most accounts are free.
        let is_free = lines.iter().all(|line| self.balances.terms(line.balance).is_none());
        if is_free && matches!(entry.kind(), Kind::Payment | Kind::Adjustment | Kind::Note) {
            return Ok((booking, Effect::Book));
        }
        if let Some(refused) = self.balances.refused_by_status(lines) {
            return Err(refused);
        }
        let effect = match (entry.kind(), target?) {
            (Kind::Reversal, Some(target)) => self.reversal(seq, entry, target)?,
            (Kind::Post | Kind::Void, Some(target)) => {
                return Ok((booking, self.resolve(entry, &target, lines)?));
            }
            (Kind::Account, _) => self.declaration(seq, entry, effects.is_by_writer)?,
            (Kind::Hold, _) => {
                let expires_on = entry.extras().expires_on;
                if expires_on.is_some_and(|expires_on| expires_on < date) {
                    return Err(Refused::new(Reason::HoldExpired));
                }
                let swept =
                    |seq, hold: &Hold| _ = Fate::at_expiry(hold).map(|fate| self.fates.set(seq, fate));
                if !self.holds.make_room(lines.len(), date, swept) {
                    return Err(Refused::new(Reason::HoldsFull));
                }
                Effect::Hold { expires_on }
            }
            _ => Effect::Book,
        };
        let is_hold = matches!(effect, Effect::Hold { .. });
        match self.balances.beyond_limit(lines, is_hold, date, booking.session) {
            Some((at, short_by)) => Err(Refused::at(Reason::LimitExceeded, at).with(short_by)),
            None => Ok((booking, effect)),
        }
    }

    /// An alias has no cap. What was booked under it before can still be posted, reversed and settled.
    fn ensure_no_alias(&self, entry: &EntryView<'_>) -> Result<(), Refused> {
        let is_new_money = matches!(entry.kind(), Kind::Payment | Kind::Hold | Kind::Adjustment);
        let has_aliases = !self.accounts.aliases().is_empty();
        let is_alias = |account: &[u8]| {
            (has_aliases || account.len() == BIC_WITH_BRANCH_BYTES)
                && str::from_utf8(account).is_ok_and(|name| self.alias_target(name).is_some())
        };
        let at = entry.raw_postings().position(|posting| is_new_money && is_alias(posting.account));
        at.map_or(Ok(()), |at| Err(Refused::at(Reason::AccountUnknown, at)))
    }

    /// The participant of which an account's name, or the participant that it is declared for, is an alias. A branch of a participant that
    /// is not declared counts as an alias, as it does for import.
    fn alias_target<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        let accounts = &self.accounts;
        let target = |name| accounts.aliases().target(name);
        let head_office = || {
            let head = crate::records::without_branch(name).filter(|_| accounts.get(name).is_none())?;
            target(head).or_else(|| accounts.has_participant(head).then_some(head))
        };
        let position = || accounts.get(name).filter(|account| account.role() == Role::Position);
        let declared = || target(position().map_or(name, |account| accounts.participant_of(account)));
        (!accounts.aliases().is_empty()).then(declared).flatten().or_else(head_office)
    }

    /// Books the payments of a request with net limits, which all lie in the open session. Otherwise returns the first of their postings
    /// whose account would end beyond its limit, and by how much.
    pub(crate) fn book_net(&mut self, effects: &mut Effects) -> Result<(), (usize, u64)> {
        let Some(lines) = effects.netted.take() else { return Ok(()) };
        let booking = self.days.open_booking();
        self.balances.beyond_limit(&lines, false, self.days.date(), booking.session).map_or(Ok(()), Err)?;
        self.post(&lines, booking, effects);
        Ok(())
    }

    /// Finds the balances of an entry's postings. Those that are new are opened.
    #[inline]
    fn find_lines(
        &mut self,
        (entry, hashes): (&EntryView<'_>, &[u64]),
        lines: &mut Lines,
    ) -> Result<(), Refused> {
        lines.clear();
        let is_declared = self.creation.settings.rules.declared_accounts || self.has_all_rules();
        for (at, posting) in entry.raw_postings().enumerate() {
            let currency = self.options.currencies.iter().position(|known| known.code == posting.currency);
            // A journal has at most 16.
            let currency = currency.and_then(|at| u8::try_from(at).ok());
            let currency = currency.ok_or_else(|| Refused::at(Reason::CurrencyUnknown, at))?;
            let accounts = &self.accounts;
            let terms = |name: &str| match accounts.terms(name, posting.currency) {
                None if is_declared => Err(Reason::AccountUnknown),
                terms => Ok(terms),
            };
            let line = self.balances.line((&posting, hashes[at]), currency, terms);
            lines.push(line.map_err(|reason| Refused::at(reason, at))?);
        }
        Ok(())
    }

    fn reversal(
        &self,
        seq: u64,
        entry: &EntryView<'_>,
        target: Target<'_>,
    ) -> Result<Effect<'static>, Refused> {
        if !matches!(target.entry.kind(), Kind::Payment | Kind::Adjustment | Kind::Post) {
            return Err(Refused::new(Reason::TargetKind));
        }
        let undone = reverse(target.relation, seq, entry, &target.entry, target.undone)?;
        Ok(Effect::Reverse { target: target.seq, undone })
    }

    /// A POST or VOID entry.
    fn resolve(
        &self,
        entry: &EntryView<'_>,
        target: &Target<'_>,
        lines: &[Line],
    ) -> Result<Effect<'static>, Refused> {
        if target.entry.kind() != Kind::Hold {
            return Err(Refused::new(Reason::TargetKind));
        }
        let date = self.days.date();
        if target.entry.extras().expires_on.is_some_and(|expires_on| expires_on < date) {
            return Err(Refused::new(Reason::HoldExpired));
        }
        let seq = target.seq;
        let hold = self.holds.get(seq).ok_or(Refused::new(Reason::HoldResolved))?;
        if target.relation == Relation::Voids {
            return Ok(Effect::Void {
                seq,
                details: VoidDetails::of_void(entry, &target.entry, hold),
                hold: hold.clone(),
            });
        }
        let left =
            hold.left_after(lines).map_err(|(at, left)| Refused::at(Reason::HoldExceeded, at).with(left))?;
        let is_open = left.iter().any(|line| line.amount > 0);
        let rest = is_open.then(|| Hold { key: hold.key.clone(), lines: left.as_slice().into(), ..*hold });
        Ok(Effect::Post { seq, expires_on: hold.expires_on, rest })
    }

    fn declaration<'e>(
        &mut self,
        seq: u64,
        entry: &EntryView<'e>,
        is_by_writer: bool,
    ) -> Result<Effect<'e>, Refused> {
        // Parsing has made sure of the body.
        let Some(BodyView::Account(rule)) = entry.extras().body else { return Ok(Effect::Book) };
        let gets_role = |known: &Account| known.role() == Role::Unspecified && rule.role != Role::Unspecified;
        if self.accounts.get(rule.account).is_none_or(gets_role) && self.account_count() >= self.accounts_max
        {
            return Err(Refused::new(Reason::AccountsFull));
        }
        let is_counted = self.is_counted(rule.account);
        let account =
            self.accounts.declare(&rule, &self.options.currencies, seq, is_counted, is_by_writer)?;
        let date = self.days.date();
        let is_empty = |balance| self.balances.is_empty(balance, date);
        if account.is_closed() && !self.balances_of(rule.account).map(|(balance, _)| balance).all(is_empty) {
            return Err(Refused::new(Reason::AccountNotEmpty));
        }
        Ok(Effect::Declare { name: rule.account, account })
    }

    /// Whether positions already count an account's postings, as those of nobody.
    fn is_counted(&self, account: &str) -> bool {
        self.days.has_sessions()
            && self.balances_of(account).any(|(balance, _)| self.balances.has_postings(balance))
    }

    /// The balances of an account that there are, with their currencies.
    pub(crate) fn balances_of<'a>(&'a self, account: &'a str) -> impl Iterator<Item = (u32, [u8; 3])> + 'a {
        let currencies = self.currencies().iter().map(|currency| currency.code);
        currencies.filter_map(|currency| Some((self.balances.find(account, currency)?, currency)))
    }

    #[inline]
    fn carry_out(
        &mut self,
        seq: u64,
        entry: &EntryView<'_>,
        booking: Booking,
        effect: Effect<'_>,
        effects: &mut Effects,
    ) {
        let lines = std::mem::take(&mut effects.lines);
        match effect {
            Effect::Book => self.post(&lines, booking, effects),
            Effect::Net => effects.netted.get_or_insert_default().extend_from_slice(&lines),
            Effect::Reverse { target, undone } => {
                self.post(&lines, booking, effects);
                let before = self.reversals.set(target, undone);
                effects.changes.push(Change::Undone { target, before });
            }
            Effect::Hold { expires_on } => {
                self.reserve(&lines, expires_on, false, effects);
                let timeout_seconds = entry.extras().timeout_seconds();
                let hold = Hold {
                    key: entry.key().into(),
                    expires_on,
                    timeout_seconds,
                    lines: lines.as_slice().into(),
                };
                self.set_hold(seq, Some(hold), effects);
            }
            Effect::Post { seq: target, expires_on, rest } => {
                effects.fates.extend(rest.is_none().then_some((target, Fate::Posted(seq))));
                self.reserve(&lines, expires_on, true, effects);
                self.post(&lines, booking, effects);
                self.set_hold(target, rest, effects);
            }
            Effect::Void { seq: target, hold, details } => {
                effects.fates.push((target, Fate::Voided(seq, Some(details))));
                self.reserve(&hold.lines, hold.expires_on, true, effects);
                self.set_hold(target, None, effects);
            }
            Effect::Declare { name, account } => {
                let before = self.set_account(name, Some(account));
                effects.changes.push(Change::Account { name: name.into(), before });
            }
        }
        effects.lines = lines;
    }

    #[inline]
    fn post(&mut self, lines: &[Line], booking: Booking, effects: &mut Effects) {
        lines.iter().for_each(|line| self.balances.add(line));
        effects.posted.extend_from_slice_copy(lines);
        if self.days.has_sessions() {
            for line in lines {
                let participant = self.balances.terms(line.balance).map_or(0, |terms| terms.participant);
                self.days.post(&booking, participant, line, false);
                self.balances.add_net(booking.session, line, false);
                effects.positions.push(Position { participant, booking });
            }
        }
    }

    /// Reserves postings, or frees them.
    fn reserve(
        &mut self,
        lines: &[Line],
        expires_on: Option<BusinessDate>,
        is_freed: bool,
        effects: &mut Effects,
    ) {
        for line in lines.iter().filter(|line| line.amount > 0) {
            self.hold_or_free(line, expires_on, is_freed);
            effects.changes.push(Change::Held { line: *line, expires_on, is_freed });
        }
    }

    fn hold_or_free(&mut self, line: &Line, expires_on: Option<BusinessDate>, is_freed: bool) {
        if is_freed {
            self.balances.free(line, expires_on);
        } else {
            self.balances.hold(line, expires_on);
        }
    }

    fn set_hold(&mut self, seq: u64, hold: Option<Hold>, effects: &mut Effects) {
        let before = self.holds.set(seq, hold);
        effects.changes.push(Change::Hold { seq, before });
    }

    /// Sets or removes a declared account, and what restricts its balances. Returns what it was before.
    fn set_account(&mut self, name: &str, account: Option<Account>) -> Option<Account> {
        let balances: Vec<(u32, [u8; 3])> = self.balances_of(name).collect();
        for (balance, currency) in balances {
            let terms = self.balances.terms_mut(balance);
            match &account {
                Some(account) => self.accounts.renew(terms, name, account, currency),
                None => terms.clear_rule(),
            }
        }
        self.accounts.set(name, account)
    }

    /// Makes the effects of a request final.
    pub(crate) fn settle(&mut self, effects: &Effects, log_index: u64) {
        self.days.count(effects.counts);
        for (line, position) in
            effects.posted.iter().zip(&effects.positions).filter(|(_, it)| it.participant > 0)
        {
            self.balances.keep_net(position.booking.session, line);
        }
        if let Some(since) = &mut self.since_cutoff {
            for (line, position) in effects.posted.iter().zip(&effects.positions) {
                since.add(line, position.booking.is_late, log_index);
            }
            effects.settled.iter().for_each(|line| since.add(line, false, log_index));
        }
        for &(hold, fate) in &effects.fates {
            self.fates.set(hold, fate);
        }
        if let Some(change) = effects.day {
            let names = self.names();
            self.days.change(change, log_index, &names);
            self.renew_caps();
            if matches!(change, DayChange::Cut { .. }) && self.days.has_sessions() {
                let version = OpeningsVersion { date: self.days.date().number(), changed_index: log_index };
                self.since_cutoff = Some(SinceCutoff::new(version));
            }
        }
    }

    /// Takes the effects of a refused request back.
    pub(crate) fn take_back(&mut self, effects: &mut Effects) {
        // First: it looks at the accounts' rules, which may be taken back, too.
        for (line, Position { participant, booking }) in effects.posted.iter().zip(&effects.positions) {
            self.days.post(booking, *participant, line, true);
            self.balances.add_net(booking.session, line, true);
        }
        for change in effects.changes.drain(..).rev() {
            match change {
                Change::Held { line, expires_on, is_freed } => {
                    self.hold_or_free(&line, expires_on, !is_freed)
                }
                Change::Hold { seq, before } => drop(self.holds.set(seq, before)),
                Change::Undone { target, before } => self.reversals.put_back(target, before),
                Change::Account { name, before } => drop(self.set_account(&name, before)),
            }
        }
        effects.posted.iter().chain(&effects.settled).for_each(|line| self.balances.subtract(line));
        self.accounts.forget_participants(effects.participants);
        self.balances.take_back(effects.balances);
    }
}
