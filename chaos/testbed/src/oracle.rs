//! A naive model of a journal's rules: what becomes of a new entry, from plain maps and the entries' own texts.
//!
//! The ledger decides the same with numbered balances, checkpoints and changes that can be taken back. Tests and the checker compare the two.
//!
//! Invariants: nothing here shares code with the ledger but the data model; a refused entry leaves everything as it was. To refuse a whole
//! request, go back to a clone. A request with SETTLEMENT entries ends with [`Oracle::end_request`].

mod affected;
mod amendments;
mod caps;
mod limits;
mod links;
mod net;
mod seals;
mod settlement;
mod wallets;

use std::collections::BTreeMap;

use tercet_proto::canonical::{BusinessDate, JournalSettings, Refused};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, DaySeal, Entry, Fate, Limit, Posting, SessionSettlement};

/// Account and currency.
type Account = (String, String);

/// The expiry date of a hold, and what is left of it.
type Hold = (String, Vec<Posting>);

/// Amounts by account and side.
type Sums = BTreeMap<(Account, Side), i128>;

/// Session, participant and currency.
type Place = (u32, String, String);

/// What became of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is booked in this session, with this accounting date; a journal without sessions has none.
    Booked(u32, Option<BusinessDate>),
    /// It has no effect.
    Refused(Refused),
    /// It is about an entry whose content did not come with it.
    Unwitnessed,
}

#[derive(Debug, Clone)]
struct Known {
    seq: u64,
    entry: Entry,
    /// None: it is refused.
    session: Option<u32>,
}

#[derive(Debug, Clone)]
struct Session {
    date: BusinessDate,
    is_late: bool,
    is_closed: bool,
}

/// See the module's description.
#[derive(Debug, Clone)]
pub struct Oracle {
    /// With the currencies that amendments have added.
    settings: JournalSettings,
    date: BusinessDate,
    known: BTreeMap<String, Known>,
    balances: BTreeMap<Account, i128>,
    accounts: BTreeMap<String, AccountRule>,
    /// By key: the expiry date of a hold, and what is left of it. Those that have expired are gone.
    holds: BTreeMap<String, Hold>,
    /// What they reserve together: debits and credits. Looking at all holds for each entry would take minutes for a large log.
    held: BTreeMap<Account, (i128, i128)>,
    /// By key: the last entry that has undone a part, and how much was undone by account and side.
    undone: BTreeMap<String, (u64, Sums)>,
    /// Session 1 is the first.
    sessions: Vec<Session>,
    positions: BTreeMap<Place, i128>,
    /// By key: the holds that an entry has ended.
    fates: BTreeMap<String, Fate>,
    /// Credits less debits of each account, by session. Settlements do not count.
    nets: BTreeMap<Account, BTreeMap<u32, i128>>,
    /// The first session with session caps.
    caps_from: Option<u32>,
    /// The nets when they were turned on. A late session has a higher number than the open one, and may have had postings by then.
    nets_before_caps: BTreeMap<Account, BTreeMap<u32, i128>>,
    /// By session and currency, as of the end of the last request.
    settlements: BTreeMap<(u32, String), SessionSettlement>,
    /// The SETTLEMENT entries of the request that has not ended, with their seqs.
    settling: Vec<(u64, Entry)>,
    last_seal: Option<DaySeal>,
    /// The request with net limits that has not ended.
    net: Option<net::Net>,
    /// Whether an amendment has given POSITION accounts the floor 0.
    is_production: bool,
    /// Whether one has given the journal every rule.
    has_all_rules: bool,
}

fn account(posting: &Posting) -> Account {
    (posting.account.clone(), posting.currency.clone())
}

/// Credits less debits.
fn net(posting: &Posting) -> i128 {
    if posting.side() == Side::Debit { -i128::from(posting.amount) } else { i128::from(posting.amount) }
}

fn is_expired(expires_on: &str, date: BusinessDate) -> bool {
    BusinessDate::parse(expires_on).is_some_and(|expires_on| expires_on < date)
}

/// The number of the session at a position.
fn number(position: usize) -> u32 {
    u32::try_from(position + 1).unwrap_or(u32::MAX)
}

fn left(amount: i128) -> u64 {
    u64::try_from(amount).unwrap_or(u64::MAX)
}

impl Oracle {
    /// A journal without entries.
    #[must_use]
    pub fn new(settings: JournalSettings) -> Self {
        let date = settings.business_date;
        Self {
            settings,
            date,
            known: BTreeMap::new(),
            balances: BTreeMap::new(),
            accounts: BTreeMap::new(),
            holds: BTreeMap::new(),
            held: BTreeMap::new(),
            undone: BTreeMap::new(),
            sessions: vec![Session { date, is_late: false, is_closed: false }],
            positions: BTreeMap::new(),
            fates: BTreeMap::new(),
            nets: BTreeMap::new(),
            caps_from: None,
            nets_before_caps: BTreeMap::new(),
            settlements: BTreeMap::new(),
            settling: Vec::new(),
            last_seal: None,
            net: None,
            is_production: false,
            has_all_rules: false,
        }
    }

    /// Takes a new entry with number `seq`. `head` is the newest entry before its request, and `witnessed` tells whether the content of the
    /// entry with a key came with the request.
    pub fn take(&mut self, seq: u64, entry: &Entry, head: u64, witnessed: impl Fn(&str) -> bool) -> Verdict {
        let open = self.open();
        let in_open = |judged: Result<(), Reason>| {
            judged.map(|()| open).map_err(|reason| Verdict::Refused(Refused::new(reason)))
        };
        // The first three lie in the open session, whatever their date.
        let judged = match &entry.body {
            Some(Body::Settlement(body)) => in_open(self.settle(seq, entry, body)),
            Some(Body::DaySeal(body)) => in_open(self.seal(body)),
            Some(Body::Amendment(body)) => in_open(self.amend(body)),
            _ => self.judge(seq, entry, head, witnessed),
        };
        let verdict = match judged {
            Ok((session, date)) => Verdict::Booked(session, date),
            Err(verdict) => verdict,
        };
        let session = match verdict {
            Verdict::Booked(session, _) => Some(session),
            Verdict::Refused(_) | Verdict::Unwitnessed => None,
        };
        self.known.insert(entry.key.clone(), Known { seq, entry: entry.clone(), session });
        verdict
    }

    /// Credits less debits by account and currency; only those that an entry has touched.
    #[must_use]
    pub fn balances(&self) -> &BTreeMap<Account, i128> {
        &self.balances
    }

    /// Positions by session, participant and currency.
    #[must_use]
    pub fn positions(&self) -> &BTreeMap<Place, i128> {
        &self.positions
    }

    /// Whether an entry has declared this account.
    #[must_use]
    pub fn is_declared(&self, account: &str) -> bool {
        self.accounts.contains_key(account)
    }

    /// The business date that is open.
    #[must_use]
    pub fn date(&self) -> BusinessDate {
        self.date
    }

    /// The open session with its date, where entries that are refused lie.
    #[must_use]
    pub fn open(&self) -> (u32, Option<BusinessDate>) {
        let open = self.sessions.iter().rposition(|session| !session.is_late && !session.is_closed);
        let has_sessions = self.settings.rules.has_sessions;
        (if has_sessions { number(open.unwrap_or(0)) } else { 1 }, has_sessions.then_some(self.date))
    }

    /// The number of the newest session.
    #[must_use]
    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    fn judge(
        &mut self,
        seq: u64,
        entry: &Entry,
        head: u64,
        witnessed: impl Fn(&str) -> bool,
    ) -> Result<(u32, Option<BusinessDate>), Verdict> {
        let refuse = |refused: Refused| Err(Verdict::Refused(refused));
        // Whatever else is wrong: the leader looks again first.
        let target = self.target(entry, head);
        let is_missing = |verdict: &Verdict| {
            let reasons = [Reason::TargetNotFound, Reason::TargetMismatch];
            matches!(verdict, Verdict::Refused(refused) if reasons.contains(&refused.reason))
        };
        let is_there = !target.as_ref().is_err_and(is_missing);
        if entry.link.as_ref().is_some_and(|link| is_there && !witnessed(&link.key)) {
            return Err(Verdict::Unwitnessed);
        }
        let session = self.session_of(entry).and_then(|session| match &target {
            Ok(target) => self.not_before(target, session),
            Err(_) => Ok(session),
        });
        let session = session.map_err(Verdict::Refused)?;
        for (at, posting) in entry.postings.iter().enumerate() {
            if !self.settings.currencies.iter().any(|known| known.code_text() == posting.currency) {
                return refuse(Refused::at(Reason::CurrencyUnknown, at));
            }
            if self.settings.rules.declared_accounts && !self.accounts.contains_key(&posting.account) {
                return refuse(Refused::at(Reason::AccountUnknown, at));
            }
        }
        if self.is_unfunded(entry) {
            return refuse(Refused::new(Reason::Unbalanced));
        }
        for (at, posting) in entry.postings.iter().enumerate() {
            let status = self.accounts.get(&posting.account).map_or(Status::Open, |rule| rule.status());
            match (status, posting.side()) {
                (Status::Closed, _) => return refuse(Refused::at(Reason::AccountClosed, at)),
                (Status::Frozen, _) | (Status::NoDebit, Side::Debit) | (Status::NoCredit, Side::Credit) => {
                    return refuse(Refused::at(Reason::AccountFrozen, at));
                }
                _ => {}
            }
        }
        let (before, ranges) = (self.affected(entry, session), self.ranges(entry));
        let excesses = self.excesses(entry);
        let changed = match entry.kind() {
            Kind::Account => self.declare(entry),
            Kind::Hold if self.is_expired(&entry.expires_on) => {
                Err(Verdict::Refused(Refused::new(Reason::HoldExpired)))
            }
            Kind::Hold => {
                self.set_hold(entry.key.clone(), Some((entry.expires_on.clone(), entry.postings.clone())));
                Ok(())
            }
            Kind::Reversal | Kind::Post | Kind::Void => {
                target.and_then(|target| self.resolve(seq, entry, &target))
            }
            _ => Ok(()),
        };
        if let Err(verdict) = changed {
            self.restore(before);
            return Err(verdict);
        }
        if entry.kind() != Kind::Hold {
            self.book(entry, session);
        }
        if let Some(net) = self.net.as_mut().filter(|_| entry.kind() == Kind::Payment) {
            net.add(entry, &ranges, &excesses);
        } else if let Some(refused) = self.beyond(entry, &ranges, &excesses) {
            // What a POST books was held before, so it never moves an account towards a limit.
            self.restore(before);
            return refuse(refused);
        }
        let date = self.settings.rules.has_sessions.then(|| self.sessions[session as usize - 1].date);
        self.end_sessions(entry);
        Ok((session, date))
    }

    /// Where the entry lies.
    fn session_of(&self, entry: &Entry) -> Result<u32, Refused> {
        let has_sessions = self.settings.rules.has_sessions;
        let date = BusinessDate::parse(&entry.business_date).unwrap_or(self.date);
        let find = |is_late: bool| {
            let session = self.sessions.iter().rposition(|one| one.is_late == is_late && !one.is_closed);
            session.map(number)
        };
        let open = if has_sessions { find(false).unwrap_or(0) } else { 1 };
        let late = find(true).filter(|late| has_sessions && self.sessions[*late as usize - 1].date == date);
        match &entry.body {
            Some(Body::Session(_)) if !has_sessions => return Err(Refused::new(Reason::SessionsUnused)),
            Some(Body::Session(ends)) => {
                let session =
                    self.sessions.get(ends.number as usize - 1).filter(|session| !session.is_closed);
                return session.map(|_| ends.number).ok_or(Refused::new(Reason::SessionClosed));
            }
            Some(Body::Cutoff(cutoff)) if date != self.date || ![0, open].contains(&cutoff.session) => {
                return Err(Refused::new(Reason::CutoffConflict));
            }
            _ => {}
        }
        if date == self.date || date > self.date && !has_sessions {
            return Ok(open);
        }
        if date > self.date {
            return Err(Refused::new(Reason::BusinessDateNotOpen));
        }
        match late {
            Some(late) if matches!(entry.kind(), Kind::Adjustment | Kind::Reversal) => Ok(late),
            Some(_) if self.settings.rules.rolls_late => Ok(open),
            _ => Err(Refused::new(Reason::BusinessDateClosed)),
        }
    }

    /// Where an entry lies that would lie in `session`: not in an earlier date than the one that it is about.
    fn not_before(&self, target: &Entry, session: u32) -> Result<u32, Refused> {
        let date = |session: u32| self.sessions[session as usize - 1].date;
        let known = self.known.get(&target.key).and_then(|known| known.session);
        if known.is_none_or(|known| date(known) <= date(session)) {
            return Ok(session);
        }
        if self.settings.rules.rolls_late {
            Ok(self.open().0)
        } else {
            Err(Refused::new(Reason::BusinessDateClosed))
        }
    }

    fn end_sessions(&mut self, entry: &Entry) {
        let new = |date, is_late| Session { date, is_late, is_closed: false };
        match &entry.body {
            Some(Body::Cutoff(cutoff)) => {
                let next = BusinessDate::parse(&cutoff.next).unwrap_or(self.date);
                self.sessions.iter_mut().for_each(|session| session.is_closed = true);
                self.sessions.extend([new(next, false), new(self.date, true)]);
                self.date = next;
                let date = self.date;
                let expired = self.holds.iter().filter(|(_, (expires_on, _))| is_expired(expires_on, date));
                let expired: Vec<String> = expired.map(|(key, _)| key.clone()).collect();
                expired.into_iter().for_each(|key| self.set_hold(key, None));
            }
            Some(Body::Session(ends)) => {
                let ended = &mut self.sessions[ends.number as usize - 1];
                ended.is_closed = true;
                if !ended.is_late {
                    let date = ended.date;
                    self.sessions.push(new(date, false));
                }
            }
            _ => {}
        }
    }

    fn declare(&mut self, entry: &Entry) -> Result<(), Verdict> {
        let refuse = |reason| Err(Verdict::Refused(Refused::new(reason)));
        let Some(Body::Account(rule)) = &entry.body else { return Ok(()) };
        let is_known =
            |limit: &Limit| self.settings.currencies.iter().any(|one| one.code_text() == limit.currency);
        if !rule.limits.iter().all(is_known) {
            return refuse(Reason::CurrencyUnknown);
        }
        // An entry with a role declares an account, one without changes it.
        let listed = self.accounts.get(&rule.account);
        let mut account = match listed {
            None if rule.role == 0 => return refuse(Reason::AccountUnknown),
            None => AccountRule {
                normal_side: if rule.normal_side == 0 { Side::Credit.into() } else { rule.normal_side },
                status: Status::Open.into(),
                limits: Vec::new(),
                ..(**rule).clone()
            },
            // It had postings when the journal was converted, and can still be declared.
            Some(known) if known.role == 0 && rule.role != 0 => AccountRule {
                normal_side: if rule.normal_side == 0 { Side::Credit.into() } else { rule.normal_side },
                participant: rule.participant.clone(),
                role: rule.role,
                limits: known.limits.iter().map(limits::without_lifted_floor).collect(),
                ..known.clone()
            },
            Some(_) if rule.role != 0 => return refuse(Reason::AccountConflict),
            Some(known) => known.clone(),
        };
        let differs = rule.normal_side != 0 && rule.normal_side != account.normal_side
            || !rule.participant.is_empty() && rule.participant != account.participant;
        // Its earlier postings are in the positions of nobody.
        let is_counted = self.settings.rules.has_sessions
            && rule.role() == Role::Position
            && self.balances.keys().any(|(name, _)| *name == rule.account);
        let is_unfit = listed.is_some_and(|known| rule.limits.iter().any(|limit| !self.fits(known, limit)));
        if differs
            || is_counted
            || is_unfit
            || account.role() == Role::Position && account.participant.is_empty()
        {
            return refuse(Reason::AccountConflict);
        }
        if rule.status != 0 {
            account.status = rule.status;
        }
        rule.limits.iter().for_each(|limit| self.change_limit(&mut account, limit));
        let is_empty = |place: &Account| self.balance(place) == 0 && self.held(place) == (0, 0);
        let mut places = self.settings.currencies.iter().map(|one| (rule.account.clone(), one.code_text()));
        if account.status() == Status::Closed && !places.all(|place| is_empty(&place)) {
            return refuse(Reason::AccountNotEmpty);
        }
        self.accounts.insert(rule.account.clone(), account);
        Ok(())
    }

    fn book(&mut self, entry: &Entry, session: u32) {
        for posting in &entry.postings {
            *self.balances.entry(account(posting)).or_default() += net(posting);
            let place = self.position(posting, session);
            *self.positions.entry(place).or_default() += net(posting);
            *self.nets.entry(account(posting)).or_default().entry(session).or_default() += net(posting);
        }
    }

    /// The position that a posting belongs to.
    fn position(&self, posting: &Posting, session: u32) -> Place {
        let rule = self.accounts.get(&posting.account).filter(|rule| rule.role() == Role::Position);
        let participant = rule.map(|rule| rule.participant.clone()).unwrap_or_default();
        (session, participant, posting.currency.clone())
    }

    /// For each posting, the balance of its account after all held debits, and after all held credits.
    fn ranges(&self, entry: &Entry) -> Vec<(i128, i128)> {
        let range = |posting: &Posting| {
            let place = account(posting);
            let (debits, credits) = self.held(&place);
            (self.balance(&place) - debits, self.balance(&place) + credits)
        };
        entry.postings.iter().map(range).collect()
    }

    fn balance(&self, place: &Account) -> i128 {
        self.balances.get(place).copied().unwrap_or(0)
    }

    fn is_expired(&self, expires_on: &str) -> bool {
        is_expired(expires_on, self.date)
    }

    /// The held debits and credits of an account.
    #[must_use]
    pub fn held(&self, place: &Account) -> (i128, i128) {
        self.held.get(place).copied().unwrap_or_default()
    }

    /// Sets or removes a hold.
    fn set_hold(&mut self, key: String, hold: Option<Hold>) {
        let before = match &hold {
            Some(hold) => self.holds.insert(key, hold.clone()),
            None => self.holds.remove(&key),
        };
        for (sign, (_, postings)) in
            before.map(|before| (-1, before)).into_iter().chain(hold.map(|hold| (1, hold)))
        {
            for posting in &postings {
                let (debits, credits) = self.held.entry(account(posting)).or_default();
                let sum = if posting.side() == Side::Debit { debits } else { credits };
                *sum += sign * i128::from(posting.amount);
            }
        }
    }

    /// The first posting whose account an entry has moved beyond its limit. `before` are the ranges before it, and `excesses` what
    /// was owed beyond the session caps.
    fn beyond(&self, entry: &Entry, before: &[(i128, i128)], excesses: &[Option<i128>]) -> Option<Refused> {
        let (after, excesses_after) = (self.ranges(entry), self.excesses(entry));
        entry.postings.iter().enumerate().find_map(|(at, posting)| {
            let place = account(posting);
            let ((lowest, highest), (lower, higher)) = (before[at], after[at]);
            let under = self.floor(&place).filter(|floor| lower < lowest && lower < *floor);
            let over = self.ceiling(&place).filter(|ceiling| higher > highest && higher > *ceiling);
            let short_by = under.map(|floor| floor - lower).or(over.map(|ceiling| higher - ceiling));
            let excess = excesses_after[at].filter(|excess| *excess > 0 && Some(*excess) > excesses[at]);
            let short_by = short_by.max(excess)?;
            Some(Refused::at(Reason::LimitExceeded, at).with(left(short_by)))
        })
    }
}
