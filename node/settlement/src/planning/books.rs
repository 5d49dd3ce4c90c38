//! Reads what a settlement needs to know of a journal.
//!
//! Invariant: the nets of a participant's accounts add up to its position, as the cluster states it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use futures::{StreamExt, TryStreamExt};
use tercet_ledger::access::Table;
use tercet_proto::canonical::{Hash, sha256};
use tercet_proto::client::ClientError;
use tercet_proto::money::format_amount;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::settlement::Stage;
use tokio::sync::OnceCell;

use super::order::{Decisions, Order};
use super::plan::{MAX_ENTRIES, MAX_PARTS, Nets, Subject, count_parts, credit_of};
use crate::amounts::{digits_of, minor_units};
use crate::context::{Context, Host, Journals, Reads};
use crate::failure::{Failure, FailureKind};
use crate::house::{DEFAULT_HOUSE, house_name};
use crate::once;
use crate::overrides::Overrides;
use crate::participants::{Banks, bank_name};
use crate::reservations::{Reservations, Reserved};

/// A session is read backwards, so many entries at a time.
const READ_STEP: u64 = 10_000;
/// So many sessions are asked for at a time.
pub(super) const SESSIONS_AT_ONCE: usize = 32;

/// A journal and one of its closed sessions.
pub struct Books<'a> {
    pub client: &'a dyn Reads,
    /// The same cluster, for a command that may append. None in a node, which only plans.
    writer: Option<&'a dyn Journals>,
    pub host: &'a dyn Host,
    pub journal: v1::Journal,
    pub session: v1::Session,
    creation_hash: Hash,
    pub positions: Vec<v1::Position>,
    /// The POSITION accounts by name, each with its participant.
    pub banks: BTreeMap<String, v1::Account>,
    owners: OnceLock<Owners>,
    /// The SETTLEMENT accounts, in the order in which they were declared.
    pub houses: Vec<v1::Account>,
    /// The INTERNAL accounts by name.
    pub internal: BTreeMap<String, v1::Account>,
    /// The TRANSIT accounts, from which deposits come, each with whether only clearing operators may post to it.
    pub transit: BTreeMap<String, bool>,
    /// By currency: what wallets have paid to other accounts than wallets and their pools, such as fees. No bank has paid that in.
    pub from_wallets: BTreeMap<String, i128>,
    /// The last entry that a restore has kept. None: the journal was never restored.
    pub restored_seq: Option<u64>,
    /// To which participant each name belongs.
    pub names: Banks,
    pub decisions: Decisions,
    pub overrides: Overrides,
    pub dry_run: bool,
    /// The access table, once it was needed. None: there is none.
    pub access: OnceCell<Option<Table>>,
}

/// The participants that have POSITION accounts.
#[derive(Default)]
struct Owners {
    /// By the name that they are declared with: the names of their accounts.
    accounts: BTreeMap<String, Vec<String>>,
    /// By the usual spelling: that name.
    spellings: BTreeMap<String, String>,
}

pub fn refused(reason: Reason, why: String) -> Failure {
    Failure::refused(Refusal::new(reason, "", why))
}

pub fn name_of(account: &v1::Account) -> &str {
    account.rule.as_ref().map_or("", |rule| &rule.account)
}

pub fn participant_of(account: &v1::Account) -> &str {
    account.rule.as_ref().map_or("", |rule| &rule.participant)
}

pub fn balance_of<'a>(account: &'a v1::Account, currency: &str) -> Option<&'a v1::Balance> {
    account.balances.iter().find(|balance| balance.currency == currency)
}

/// The floor that somebody has set. It may be `NO_FLOOR`.
pub fn stated_floor(account: &v1::Account, currency: &str) -> Option<i64> {
    account.rule.as_ref()?.limits.iter().find(|limit| limit.currency == currency)?.floor
}

/// Whether an account's status refuses debits, although it is not closed.
pub(super) fn is_stopped(account: &v1::Account) -> bool {
    account.rule.as_ref().is_some_and(|rule| matches!(rule.status(), Status::Frozen | Status::NoDebit))
}

/// How far a session is in a currency, if it has reached a stage.
pub fn settlement_in<'a>(session: &'a v1::Session, currency: &str) -> Option<&'a v1::SessionSettlement> {
    session.settlements.iter().find(|settlement| settlement.currency == currency)
}

pub fn stage_in(session: &v1::Session, currency: &str) -> Stage {
    settlement_in(session, currency).map_or(Stage::Unspecified, v1::SessionSettlement::stage)
}

pub fn by_participant(positions: &[v1::Position], currency: &str) -> Result<Nets, Failure> {
    let mut nets = Nets::new();
    for row in positions.iter().filter(|row| row.currency == currency && !row.participant.is_empty()) {
        nets.insert(row.participant.clone(), minor_units(&row.position)?);
    }
    nets.retain(|_, net| *net != 0);
    Ok(nets)
}

impl<'a> Books<'a> {
    /// Refuses a session that is open.
    pub async fn load(context: Context<'a>, order: &Order) -> Result<Self, Failure> {
        let books = Self::load_for_plan(context.journals, context.host, order).await?;
        Ok(Self { writer: Some(context.journals), ..books })
    }

    /// The same for a caller that appends nothing.
    pub(super) async fn load_for_plan(
        client: &'a dyn Reads,
        host: &'a dyn Host,
        order: &Order,
    ) -> Result<Self, Failure> {
        let (journal, number) = (&order.journal, order.session);
        // The positions are asked for once the session is known to be closed, so all their pages agree.
        let session = client.session(journal, number).await?;
        if !session.closed {
            let number = session.number;
            let refusal = Refusal::new(Reason::SessionOpen, "", format!("session {number} is open"));
            return Err(Failure::refused(
                refusal
                    .because(Cause::SessionOpen)
                    .with("journal", journal)
                    .with("session", number.to_string()),
            ));
        }
        Self::read(client, host, order).await
    }

    /// Like [`Books::load`], for any session. 0: the open one.
    pub(super) async fn load_any(context: Context<'a>, order: &Order) -> Result<Self, Failure> {
        let books = Self::read(context.journals, context.host, order).await?;
        Ok(Self { writer: Some(context.journals), ..books })
    }

    async fn read(client: &'a dyn Reads, host: &'a dyn Host, order: &Order) -> Result<Self, Failure> {
        let (journal, number) = (&order.journal, order.session);
        let v1::GetPositionsResponse { session, positions, restored_seq, .. } =
            client.positions(journal, number).await?;
        let session = session.unwrap_or_default();
        let (mut banks, mut houses, mut internal) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        let accounts = client.accounts(journal).await?;
        let names = Banks::new(&accounts, house_name(&accounts));
        let journal = client.get_journal(journal).await?;
        let reservations = Reservations::new(&accounts);
        let is_transit =
            |account: &&v1::Account| account.rule.as_ref().is_some_and(|it| it.role() == Role::Transit);
        let is_reserved = |account| {
            matches!(reservations.reserved(&journal, account), Reserved::ByDefault | Reserved::Explicitly)
        };
        let transit =
            accounts.iter().filter(is_transit).map(|it| (name_of(it).to_owned(), is_reserved(it))).collect();
        let mut from_wallets = BTreeMap::<String, i128>::new();
        let is_of_wallets = |account: &&v1::Account| {
            account.rule.as_ref().is_some_and(|it| it.role() == Role::Customer)
                || reservations.reserved(&journal, account) == Reserved::Pool
        };
        for balance in accounts.iter().filter(is_of_wallets).flat_map(|account| &account.balances) {
            *from_wallets.entry(balance.currency.clone()).or_default() -= minor_units(&balance.balance)?;
        }
        for account in accounts {
            match account.rule.as_ref().map(v1::AccountRule::role) {
                Some(Role::Position) => drop(banks.insert(name_of(&account).to_owned(), account)),
                Some(Role::Settlement) => houses.push(account),
                Some(Role::Internal) => drop(internal.insert(name_of(&account).to_owned(), account)),
                _ => {}
            }
        }
        houses.sort_by_key(|account| account.declared_seq);
        let creation_hash = sha256(&journal.creation_record);
        Ok(Self {
            client,
            writer: None,
            host,
            journal,
            session,
            creation_hash,
            positions,
            banks,
            owners: OnceLock::new(),
            houses,
            internal,
            transit,
            from_wallets,
            restored_seq,
            names,
            decisions: order.decisions.clone(),
            overrides: order.overrides.clone(),
            dry_run: order.dry_run,
            access: OnceCell::new(),
        })
    }

    /// The cluster, to append to it. Fails for books that were loaded for a plan.
    pub fn writer(&self) -> Result<&'a dyn Journals, Failure> {
        self.writer.ok_or_else(|| Failure::failed("a plan must not append"))
    }

    pub fn context(&self) -> Result<Context<'a>, Failure> {
        Ok(Context { journals: self.writer()?, host: self.host })
    }

    /// All sessions of the journal, by number.
    pub async fn sessions(&self) -> Result<Vec<v1::Session>, Failure> {
        let (client, journal) = (self.client, self.journal.name.as_str());
        // A late session has the number after the open one.
        let last = client.session(journal, 0).await?.number.saturating_add(1);
        let ask = |number| async move {
            match client.session(journal, number).await {
                Err(ClientError::Refused(refusal)) if refusal.reason == Reason::SessionNotFound => Ok(None),
                answer => answer.map(Some),
            }
        };
        let found: Vec<_> =
            futures::stream::iter((1..=last).map(ask)).buffered(SESSIONS_AT_ONCE).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// An amount with its currency, for people.
    pub fn money(&self, minor: impl Into<i128>, currency: &str) -> String {
        format!("{} {currency}", format_amount(minor.into(), digits_of(&self.journal, currency)))
    }

    fn owners(&self) -> &Owners {
        self.owners.get_or_init(|| {
            let mut owners = Owners::default();
            for (name, account) in &self.banks {
                let participant = participant_of(account);
                owners.accounts.entry(participant.to_owned()).or_default().push(name.clone());
                owners
                    .spellings
                    .entry(bank_name(participant).into_owned())
                    .or_insert_with(|| participant.to_owned());
            }
            owners
        })
    }

    /// The POSITION accounts of a participant.
    pub fn accounts_of<'b>(&'b self, participant: &'b str) -> impl Iterator<Item = &'b v1::Account> {
        self.owners().accounts.get(participant).into_iter().flatten().filter_map(|name| self.banks.get(name))
    }

    /// The name under which a bank has its accounts. A name that has accounts of its own stays as it is.
    pub fn participant_named(&self, name: &str) -> String {
        let Owners { accounts, spellings } = self.owners();
        let other = spellings.get(&*self.names.participant(name)).filter(|_| !accounts.contains_key(name));
        other.map_or(name, String::as_str).to_owned()
    }

    /// Whether two names belong to one participant.
    pub fn is_same_bank(&self, one: &str, other: &str) -> bool {
        self.names.participant(one) == self.names.participant(other)
    }

    /// Whether a participant has left: all its POSITION accounts are closed.
    pub fn has_left(&self, participant: &str) -> bool {
        self.accounts_of(participant)
            .filter_map(|account| account.rule.as_ref())
            .all(|rule| rule.status() == Status::Closed)
    }

    /// The participants with an account that is frozen, or takes no debits.
    pub fn stopped(&self) -> BTreeSet<&str> {
        self.banks.values().filter(|account| is_stopped(account)).map(participant_of).collect()
    }

    /// The one currency that a command is about.
    pub fn currency(&self, asked: Option<&String>) -> Result<String, Failure> {
        match self.currencies(asked.map_or(&[], std::slice::from_ref))?.as_slice() {
            [only] => Ok(only.clone()),
            all => {
                let message = format!(
                    "session {} has {}, and no currency is chosen",
                    self.session.number,
                    all.join(", ")
                );
                let refusal =
                    Refusal::new(Reason::RequestMalformed, "", &*message).because(Cause::SeveralCurrencies);
                Err(Failure { refusal: Some(Box::new(refusal)), ..Failure::input(message) })
            }
        }
    }

    pub fn subject<'b>(&'b self, currency: &'b str) -> Subject<'b> {
        let (session, date) = (self.session.number, &self.session.business_date);
        Subject { creation_hash: &self.creation_hash, session, date, currency }
    }

    /// Those that are `asked` for; else those in which participants have paid or a stage is reached; else all of the journal.
    pub fn currencies(&self, asked: &[String]) -> Result<Vec<String>, Failure> {
        let known: BTreeSet<&String> =
            self.journal.currencies.iter().map(|currency| &currency.code).collect();
        if let Some(unknown) = asked.iter().find(|code| !known.contains(code)) {
            let why = format!("{} is not a currency of journal {}", quote(unknown), self.journal.name);
            return Err(Failure::refused(
                Refusal::new(Reason::CurrencyUnknown, "", why).with("currency", unknown),
            ));
        }
        let has_moved =
            |row: &&v1::Position| !row.participant.is_empty() && (row.debits != "0" || row.credits != "0");
        let moved = self.positions.iter().filter(has_moved).map(|row| &row.currency);
        let own =
            moved.chain(self.session.settlements.iter().map(|settlement| &settlement.currency)).collect();
        let chosen =
            [asked.iter().collect(), own, known].into_iter().find(|codes: &BTreeSet<_>| !codes.is_empty());
        Ok(chosen.into_iter().flatten().cloned().collect())
    }

    pub fn by_participant(&self, currency: &str) -> Result<Nets, Failure> {
        by_participant(&self.positions, currency)
    }

    /// The name of the clearing house in messages.
    pub fn house(&self) -> &str {
        house_name(&self.houses)
    }

    /// What FINAL has to cancel, by account. Refuses what it could not book, so that no instruction goes out for that.
    pub async fn to_cancel(&self, currency: &str) -> Result<Nets, Failure> {
        let nets = self.by_account(&self.session, &self.positions, currency).await?;
        if self.houses.is_empty() && !nets.is_empty() {
            let name = &self.journal.name;
            let refusal =
                Refusal::new(Reason::AccountUnknown, "", format!("journal {name} has no SETTLEMENT account"));
            return Err(Failure::refused(
                refusal
                    .because(Cause::NoSettlementAccount)
                    .with("journal", name)
                    .with("participant", DEFAULT_HOUSE),
            ));
        }
        if count_parts(&nets) > MAX_PARTS
            || self.subject(currency).final_entries(&nets, "", ("", 0)).len() > MAX_ENTRIES
        {
            let why = format!(
                "the positions in {currency} need more than the {MAX_PARTS} postings or {MAX_ENTRIES} entries of one settlement"
            );
            return Err(Failure::new(FailureKind::Refused, why));
        }
        Ok(nets)
    }

    /// The nets of a closed session by account. Its entries are read only if a participant in it has several accounts.
    pub(super) async fn by_account(
        &self,
        session: &v1::Session,
        positions: &[v1::Position],
        currency: &str,
    ) -> Result<Nets, Failure> {
        let has_postings = |balance: &v1::Balance| balance.currency == currency;
        let mut used: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, account) in
            self.banks.iter().filter(|(_, account)| account.balances.iter().any(has_postings))
        {
            used.entry(participant_of(account)).or_default().push(name);
        }
        let accounts_of = |participant: &str| used.get(participant).map_or(&[][..], Vec::as_slice);
        let stated = by_participant(positions, currency)?;
        let mut rows = positions.iter().filter(|row| row.currency == currency);
        let nets: Nets = if rows.any(|row| accounts_of(&row.participant).len() > 1) {
            self.sum_entries(session, currency, |_, account| self.banks.contains_key(account)).await?
        } else {
            let of_account = |(participant, net): (&String, &i128)| {
                Some(((*accounts_of(participant).first()?).to_owned(), *net))
            };
            stated.iter().filter_map(of_account).collect()
        };
        let mut summed = Nets::new();
        for (account, net) in &nets {
            *summed.entry(self.banks.get(account).map_or("", participant_of).to_owned()).or_default() += net;
        }
        summed.retain(|_, net| *net != 0);
        if summed != stated {
            let why = format!(
                "the entries of session {} do not add up to its positions in {currency}",
                session.number
            );
            return Err(Failure::new(FailureKind::Verification, why));
        }
        Ok(nets)
    }

    /// The nets of the wanted postings by account, from the entries of a closed session.
    pub(super) async fn sum_entries(
        &self,
        session: &v1::Session,
        currency: &str,
        is_wanted: impl Fn(&v1::Entry, &str) -> bool,
    ) -> Result<Nets, Failure> {
        let (mut to_seq, mut seen, mut nets) = (self.seq_behind(session).await?, 0, Nets::new());
        while to_seq > 0 && seen < session.entries {
            let from_seq = to_seq.saturating_sub(READ_STEP) + 1;
            let request = v1::ReadRequest {
                journal: self.journal.name.clone(),
                from_seq,
                to_seq,
                ..Default::default()
            };
            let mut entries = self.client.read(request);
            while let Some(stored) = entries.try_next().await? {
                let Some(entry) = stored.entry.filter(|_| stored.session == session.number) else { continue };
                seen += 1;
                let counts = stored.refused.is_none()
                    && entry.kind().moves_balances()
                    && entry.kind() != Kind::Settlement;
                for posting in &entry.postings {
                    if counts && posting.currency == currency && is_wanted(&entry, &posting.account) {
                        *nets.entry(posting.account.clone()).or_default() += credit_of(posting);
                    }
                }
            }
            to_seq = from_seq - 1;
        }
        nets.retain(|_, net| *net != 0);
        Ok(nets)
    }

    /// A seq at or behind a closed session's last entry, by at most two business dates.
    async fn seq_behind(&self, session: &v1::Session) -> Result<u64, Failure> {
        let name = &self.journal.name;
        // A late session runs beside the next date, whose first session has the number before it.
        let date = match session.round {
            0 => self.client.session(name, session.number - 1).await?.business_date,
            _ => session.business_date.clone(),
        };
        // An entry of a later date lies behind this date's cut-off.
        let head = self.client.get_journal(name).await?.head;
        let (mut low, mut high) = (0, head.map_or(0, |head| head.seq));
        while high - low > 1 {
            let middle = low + (high - low) / 2;
            if once::get(self.client, name, By::Seq(middle)).await?.accounting_date > date {
                high = middle;
            } else {
                low = middle;
            }
        }
        Ok(high)
    }

    /// The entries of a stage with postings, from its first on. They are of one request, which has only other settlements between them.
    pub async fn entries_of(
        &self,
        currency: &str,
        stage: Stage,
        from_seq: u64,
    ) -> Result<Vec<v1::StoredEntry>, Failure> {
        let journal = self.journal.name.clone();
        let mut entries = self.client.read(v1::ReadRequest { journal, from_seq, ..Default::default() });
        let mut found = Vec::new();
        while let Some(stored) = entries.try_next().await? {
            let Some(Body::Settlement(body)) = stored.entry.as_ref().and_then(|entry| entry.body.as_ref())
            else {
                break;
            };
            let is_own = (body.session, body.currency.as_str()) == (self.session.number, currency);
            match body.stage() {
                own if is_own && own == stage => found.push(stored),
                Stage::Final | Stage::Retracted if is_own => break,
                _ => {}
            }
        }
        Ok(found)
    }
}

#[doc(hidden)]
impl Books<'static> {
    /// Session 2 of journal `j`, a day later, without accounts. Its client is never called.
    pub fn example(positions: Vec<v1::Position>) -> Self {
        let client =
            tercet_proto::client::Client::connect(vec!["unused.invalid:1".into()], Default::default())
                .expect("a well-formed endpoint");
        let currencies =
            ["CNY", "USD"].map(|code| v1::Currency { code: code.into(), digits: Some(2) }).into();
        let (name, business_date) = ("j".into(), "2026-01-06".into());
        let client = &*Box::leak(Box::new(client));
        Self {
            client,
            writer: Some(client),
            host: &crate::context::Quiet,
            journal: v1::Journal { name, business_date, currencies, ..Default::default() },
            session: super::examples::session(2, &[]),
            creation_hash: [7; 32],
            positions,
            banks: BTreeMap::new(),
            owners: OnceLock::new(),
            houses: Vec::new(),
            internal: BTreeMap::new(),
            transit: BTreeMap::new(),
            from_wallets: BTreeMap::new(),
            restored_seq: None,
            names: Banks::default(),
            decisions: Decisions::default(),
            overrides: Overrides::default(),
            dry_run: false,
            access: OnceCell::new(),
        }
    }
}
