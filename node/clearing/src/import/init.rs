//! `tercet import --init`: makes what the files need and the journal lacks.
//!
//! Invariants: each step asks the journal what is missing, so a run that was killed is continued by the next;
//! only transactions without a fault count, because nothing of this can be undone.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tercet_iso20022::message::MessageType;
use tercet_iso20022::write::derived_id;
use tercet_proto::canonical::{BusinessDate, CurrencySpec};
use tercet_proto::limits::{MAX_CURRENCIES, MAX_PARTICIPANTS};
use tercet_proto::money::format_count;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::{AccountsRule, DaysRule};

use super::Order;
use super::books::Books;
use super::calendar::outlying;
use super::files::InputFile;
use super::input::Reader;
use super::names::{Doubt, doubts, is_placeholder};
use super::production::is_overridden;
use super::relays::Relays;
use crate::context::{Host, Work};
use crate::failure::Failure;
use crate::house::DEFAULT_HOUSE;
use crate::once::{append, append_named, is_key_used, is_refused_as};
use crate::participants::{Banks, bank_name, head_office};

/// So many accounts are declared in one request.
const DECLARATIONS: usize = 1_000;
/// So many new banks are named.
const BANKS_SHOWN: usize = 20;

/// What the files use.
#[derive(Debug, Default)]
struct Survey {
    /// The numbers of payments and of returns, by date.
    payments: BTreeMap<BusinessDate, u64>,
    returns: BTreeMap<BusinessDate, u64>,
    /// With the number of their transactions.
    currencies: BTreeMap<CurrencySpec, u64>,
    banks: BTreeSet<String>,
    relays: Relays,
}

impl Survey {
    /// The files are read from the last to the first, which the import then need not read again.
    fn of<'f>(host: &dyn Host, files: &'f [InputFile], reader: &mut Reader<'f>) -> Self {
        let progress = host.begin(Work::Reading(files.iter().map(|file| file.bytes).sum()));
        let mut survey = Self::default();
        for file in files.iter().rev() {
            // The import says what is wrong with a file.
            let parts = reader.read(file);
            for part in parts.iter().filter(|part| part.kind.moves_money()) {
                if !part.doubts.iter().all(|it| is_overridden(&part.rules.order, file, it.doubt)) {
                    continue;
                }
                for it in part.transactions().filter(|it| it.fault.is_none() && it.objection.is_none()) {
                    let is_return = part.kind == MessageType::Pacs004;
                    let dates = if is_return { &mut survey.returns } else { &mut survey.payments };
                    it.date.into_iter().for_each(|date| *dates.entry(date).or_default() += 1);
                    if !is_return {
                        survey.relays.add(&it);
                    }
                    if let Some(amount) = it.amount {
                        *survey.currencies.entry(amount.currency).or_default() += 1;
                    }
                    [it.debited_agent, it.credited_agent].into_iter().for_each(|bank| survey.add_bank(bank));
                }
            }
            reader.keep(parts);
            progress(file.bytes);
        }
        survey
    }

    /// Beyond twice the limit the files are refused in any case, and no memory is spent on more names.
    fn add_bank(&mut self, bank: &str) {
        let bank = bank_name(bank);
        if !bank.is_empty() && !self.banks.contains(&*bank) && self.banks.len() <= 2 * MAX_PARTICIPANTS {
            self.banks.insert(bank.into_owned());
        }
    }

    /// The currencies that a journal lacks, the most used first: those that it has room for, and the others.
    fn new_currencies(&self, known: &[CurrencySpec]) -> (Vec<CurrencySpec>, Vec<CurrencySpec>) {
        let is_new = |currency: &&CurrencySpec| known.iter().all(|known| known.code != currency.code);
        let mut new: Vec<CurrencySpec> = self.currencies.keys().filter(is_new).copied().collect();
        new.sort_by_key(|currency| Reverse(self.currencies.get(currency)));
        let others = new.split_off(new.len().min(MAX_CURRENCIES.saturating_sub(known.len())));
        (new, others)
    }

    /// The banks that need an account. A branch gets that of its head office, even before a file names that, so the order of the files does not
    /// matter. Only a journal that keeps another branch of it apart keeps this one apart, too. The clearing house is no bank.
    fn new_banks(&self, known: &Banks) -> Vec<&str> {
        let is_new = |bank: &&str| known.account(bank).is_none() && !known.is_house(bank);
        let banks = self.banks.iter().map(String::as_str).filter(is_new);
        let head =
            |bank| head_office(bank).filter(|it| known.branch_of(it).is_none() && !is_placeholder(bank));
        Vec::from_iter(BTreeSet::from_iter(banks.map(|bank| head(bank).unwrap_or(bank))))
    }
}

/// Makes or completes the journal. If the files have nothing to book, a missing journal stays so.
pub(super) async fn init<'f>(
    books: &Books<'_>,
    order: &Order,
    files: &'f [InputFile],
    reader: &mut Reader<'f>,
) -> Result<(), Failure> {
    books.found.iter().try_for_each(ensure_sessions)?;
    reader.follow(&books.banks, &books.currencies);
    let survey = Survey::of(books.host, files, reader);
    let mut banks = survey.new_banks(&books.banks);
    if books.banks.len() + banks.len() >= MAX_PARTICIPANTS || survey.banks.len() > 2 * MAX_PARTICIPANTS {
        let limit = format_count(MAX_PARTICIPANTS as u64);
        return Err(Failure::input(format!(
            "--init: the banks are too many for a journal's {limit} participants"
        )));
    }
    let (currencies, others) = survey.new_currencies(&books.currencies);
    let mut doubts = doubts(&banks, books.banks.declared());
    doubts.extend(
        banks.iter().filter_map(|bank| Some((*bank, Doubt::LooksLike(books.banks.branch_of(bank)?)))),
    );
    let is_house_unnamed = order.system.is_none() && books.system == DEFAULT_HOUSE;
    for bank in banks.iter().filter(|bank| is_house_unnamed && survey.relays.looks_like_house(bank)) {
        if !books.has_settlement_account {
            return Err(Failure::input(format!(
                "--init: {} is addressed with bulks for several other banks, as a clearing house is. Nothing was made. If it is the house, \
                 name it with --system. If it is a bank that is paid for them, name the house all the same: --system {DEFAULT_HOUSE}",
                quote(bank)
            )));
        }
        doubts.insert(bank, Doubt::House);
    }
    banks.retain(|bank| !doubts.contains_key(bank));
    let dates = if survey.payments.is_empty() { &survey.returns } else { &survey.payments };
    let journal = match (books.found.clone(), dates.keys().next()) {
        (Some(journal), _) => journal,
        (None, Some(first)) => {
            if let Some([early, next]) = outlying(dates) {
                return Err(Failure::input(format!(
                    "--init: the journal would begin on {first}, but most payments are of {next} or later, and none lies between {early} \
                     and that. Nothing was made. Correct the early dates, or choose the first one with `tercet journal create --sessions \
                     --declared-accounts --business-date`"
                )));
            }
            create(books, &currencies, *first, order.roll_late).await?
        }
        (None, None) => {
            books.host.warn(&format!(
                "--init: the files have nothing to book, so the journal {} is not made",
                books.journal
            ));
            return Ok(());
        }
    };
    amend(books, &journal, &currencies).await?;
    if !others.is_empty() {
        books.host.warn(&format!(
            "--init: a journal has {MAX_CURRENCIES} currencies at most, and none is left for {}",
            codes(&others)
        ));
    }
    if journal.production && !banks.is_empty() {
        books.host.warn(&format!(
            "--init declares no bank in a production journal; use `tercet account declare` for {}",
            listed(&banks)
        ));
        banks.clear();
    }
    let settlement = (!books.has_settlement_account).then_some((books.system.as_str(), Role::Settlement));
    let accounts: Vec<_> =
        settlement.into_iter().chain(banks.iter().map(|bank| (*bank, Role::Position))).collect();
    for accounts in accounts.chunks(DECLARATIONS) {
        declare(books, &journal, accounts.to_vec()).await?;
    }
    tell_what_is_new(books, &journal, &currencies, &banks);
    tell_doubts(books, &doubts);
    for bank in banks.iter().filter(|bank| is_house_unnamed && survey.relays.relays(bank)) {
        books.host.warn(&format!(
            "--init: {} is credited with payments for another bank. If it is the clearing house, the journal needed --system",
            quote(bank)
        ));
    }
    Ok(())
}

/// None of it can be undone, and a mistyped name or date shows nowhere else.
fn tell_what_is_new(books: &Books<'_>, journal: &v1::Journal, currencies: &[CurrencySpec], banks: &[&str]) {
    if books.calendar.today.is_none() {
        books.host.warn(&format!("--init: journal {} begins on {}", journal.name, journal.business_date));
    } else if !currencies.is_empty() && journal.production {
        books.host.warn(&format!("--init: every bank has the floor 0 in the new {}", codes(currencies)));
    } else if !currencies.is_empty() {
        books.host.warn(&format!("--init: no bank has a cap yet in the new {}", codes(currencies)));
    }
    if !banks.is_empty() {
        books.host.warn(&format!("--init: new banks, without a cap: {}", listed(banks)));
    }
}

fn listed(banks: &[&str]) -> String {
    let shown: Vec<String> = banks.iter().take(BANKS_SHOWN).map(|bank| quote(bank)).collect();
    let others = banks.len() - shown.len();
    let more = if others > 0 { format!(" and {others} more") } else { String::new() };
    format!("{}{more}", shown.join(", "))
}

fn tell_doubts(books: &Books<'_>, doubts: &BTreeMap<&str, Doubt<'_>>) {
    for (bank, doubt) in doubts.iter().take(BANKS_SHOWN) {
        let why = match doubt {
            Doubt::Placeholder => "it is no bank's name".to_owned(),
            Doubt::House => format!(
                "it is addressed as a clearing house is. If it is the house, use `tercet account alias --participant {DEFAULT_HOUSE}`, \
                 and otherwise `tercet account declare`"
            ),
            Doubt::LooksLike(other) => {
                format!(
                    "it looks like {}. Correct it, or use `tercet account alias` or `tercet account declare`",
                    quote(other)
                )
            }
        };
        books.host.warn(&format!("--init: {} gets no account: {why}", quote(bank)));
    }
}

/// Payments in a journal without sessions could never be settled.
fn ensure_sessions(journal: &v1::Journal) -> Result<(), Failure> {
    if journal.days() == DaysRule::Sessions {
        return Ok(());
    }
    let why = "the journal exists without sessions: name another one, or declare the banks and import without --init";
    Err(Failure::refused(Refusal::new(Reason::JournalExists, "--init", why)))
}

fn codes(currencies: &[CurrencySpec]) -> String {
    currencies.iter().map(CurrencySpec::code_text).collect::<Vec<_>>().join(", ")
}

async fn create(
    books: &Books<'_>,
    currencies: &[CurrencySpec],
    date: BusinessDate,
    rolls_late: bool,
) -> Result<v1::Journal, Failure> {
    let request = v1::CreateJournalRequest {
        name: books.journal.clone(),
        currencies: currencies.iter().map(CurrencySpec::to_proto).collect(),
        business_date: date.to_string(),
        accounts: AccountsRule::Declared.into(),
        days: DaysRule::Sessions.into(),
        late: if rolls_late { v1::LateRule::Roll } else { v1::LateRule::default() }.into(),
        ..Default::default()
    };
    let journal = match books.client.create_journal(request).await {
        // Another import has been quicker.
        Err(error) if is_refused_as(&error, Reason::JournalExists) => {
            books.client.get_journal(&books.journal).await?
        }
        created => created?,
    };
    ensure_sessions(&journal).map(|()| journal)
}

/// Adds the currencies that are still missing. Only a journal without entries gets session caps: others keep the rule that they were used with.
async fn amend(books: &Books<'_>, journal: &v1::Journal, currencies: &[CurrencySpec]) -> Result<(), Failure> {
    let is_missing =
        |currency: &CurrencySpec| journal.currencies.iter().all(|it| it.code.as_bytes() != currency.code);
    let missing: Vec<CurrencySpec> = currencies.iter().copied().filter(is_missing).collect();
    let lacks_caps = journal.session_caps_from == 0;
    let session_caps = lacks_caps && journal.head.as_ref().is_none_or(|head| head.seq == 0);
    if lacks_caps && !session_caps {
        books.host.warn(
            "--init: the journal has no session caps, and stays so; `tercet journal amend --session-caps` turns them on",
        );
    }
    if session_caps || !missing.is_empty() {
        let amendment = v1::Amendment {
            add_currencies: missing.iter().map(CurrencySpec::to_proto).collect(),
            session_caps,
            ..Default::default()
        };
        let id = derived_id(&[codes(&missing).as_bytes(), &[session_caps.into()]]);
        let entry = entry(journal, &id, Kind::Amendment, Body::Amendment(amendment.into()));
        append_named(books.client, entry, |entry| append(books.client, &journal.name, entry)).await?;
    }
    Ok(())
}

/// Declares accounts with the names of their participants. A bank that the journal refuses stays unknown, and its payments pending.
async fn declare(
    books: &Books<'_>,
    journal: &v1::Journal,
    mut accounts: Vec<(&str, Role)>,
) -> Result<(), Failure> {
    let declaration = |(name, role): &(&str, Role)| {
        let (account, participant) = ((*name).to_owned(), (*name).to_owned());
        let rule = v1::AccountRule { account, participant, role: (*role).into(), ..Default::default() };
        let id = derived_id(&[name.as_bytes(), role.as_str_name().as_bytes()]);
        entry(journal, &id, Kind::Account, Body::Account(Box::new(rule)))
    };
    let mut salt = None;
    while !accounts.is_empty() {
        let salted = |entry: v1::Entry| match salt {
            Some(salt) => v1::Entry { key: format!("{:.47}-{salt:016x}", entry.key), ..entry },
            None => entry,
        };
        let entries = accounts.iter().map(declaration).map(salted).collect();
        let request = v1::AppendRequest { journal: journal.name.clone(), entries, ..Default::default() };
        let Err(error) = books.client.append(request).await else { return Ok(()) };
        // A writer may have used one of these keys for something else.
        if is_key_used(&error) && salt.is_none() {
            salt = Some(books.client.nonce());
            continue;
        }
        let refused = error.refusal().filter(|refusal| refusal.reason != Reason::PermissionDenied);
        let at = refused.and_then(Refusal::entry).filter(|at| *at < accounts.len());
        let Some((Refusal { reason, message, .. }, at)) = refused.zip(at) else { return Err(error.into()) };
        let (name, role) = accounts.remove(at);
        if role != Role::Position {
            return Err(Failure::from(error).while_doing(format!("the SETTLEMENT account {}", quote(name))));
        }
        books.host.warn(&format!("--init: {} gets no account: {reason}: {message}", quote(name)));
    }
    Ok(())
}

/// Two imports that make the same at the same time make one entry.
fn entry(journal: &v1::Journal, id: &str, kind: Kind, body: Body) -> v1::Entry {
    v1::Entry {
        key: format!("{}-{}-{id}", crate::records::IMPORT_INIT, journal.business_date),
        kind: kind.into(),
        business_date: journal.business_date.clone(),
        body: Some(body),
        ..v1::Entry::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_is_declared_as_its_head_office() {
        let mut survey = Survey::default();
        for bank in ["AAAACNBJ001", "AAAACNBJXXX", "BBBBCNSH001", "TERCET", "", "BANK\u{a0}A", "BANK A"] {
            survey.add_bank(bank);
        }
        assert_eq!(survey.new_banks(&Banks::new(&[], "TERCET")), ["AAAACNBJ", "BANK A", "BBBBCNSH"]);
    }

    #[test]
    fn the_most_used_currencies_get_the_room_that_is_left() {
        let spec = |letter| CurrencySpec { code: [letter; 3], digits: 2 };
        let currencies = BTreeMap::from([(spec(b'A'), 9), (spec(b'X'), 1), (spec(b'Y'), 2)]);
        let known: Vec<CurrencySpec> = (b'A'..).take(MAX_CURRENCIES - 1).map(spec).collect();
        let survey = Survey { currencies, ..Survey::default() };
        assert_eq!(survey.new_currencies(&known), (vec![spec(b'Y')], vec![spec(b'X')]));
    }
}
