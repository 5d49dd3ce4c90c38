//! Recomputes a journal from its creation record, entry by entry, using only what any reader gets (G4).
//!
//! Invariant: everything that is checked is recomputed here from the entries' content; no hash and no balance that a replica states
//! is used to compute another one. `start` begins later, and `gaps` passes lost entries. Both say what they take on trust.

mod gaps;
mod start;

use std::collections::BTreeMap;
use std::ops::{Bound, RangeInclusive};

use tercet_proto::canonical::{self, CreationRecord, EntryHasher, EntryResult, Hash, sha256};
use tercet_proto::v1;
use tercet_proto::v1::entry::Body;
use tercet_proto::v1::posting::Side;

pub(crate) use self::gaps::name_gaps;
use self::start::Closed;
pub(crate) use self::start::Kept;
use crate::common::output::hex;

/// A difference from what the journal must contain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Fault {
    /// The creation record is invalid or does not match the journal.
    #[error("creation record: {0}")]
    Creation(String),
    /// The journal lists other added currencies than its amendments have.
    #[error("the journal has added the currencies [{stated}], its amendments give [{computed}]")]
    Currencies {
        /// Codes and digits, as the replica states them.
        stated: String,
        /// Those of the amendments.
        computed: String,
    },
    /// A gap, a repetition or a wrong order.
    #[error("seq {found} stands where seq {expected} must be")]
    Seq {
        /// The expected sequence number.
        expected: u64,
        /// The sequence number found.
        found: u64,
    },
    /// The store cannot have accepted this entry.
    #[error("seq {seq}: {why}")]
    Content {
        /// The entry.
        seq: u64,
        /// What is wrong with it.
        why: String,
    },
    /// A hash differs.
    #[error("seq {seq}: {which} is {stated}, the entries give {computed}")]
    Hash {
        /// The entry; 0 is the creation record.
        seq: u64,
        /// Which hash: `entry_hash` or `chain_hash`.
        which: &'static str,
        /// The hash that the replica states, in hexadecimal.
        stated: String,
        /// The recomputed hash, in hexadecimal.
        computed: String,
    },
    /// A balance differs.
    #[error("balance of {account:?} in {currency} after seq {seq}: {stated}, the entries give {computed}")]
    Balance {
        /// The account.
        account: String,
        /// The currency.
        currency: String,
        /// The sequence number that the balances belong to.
        seq: u64,
        /// Debits and credits as the replica states them.
        stated: String,
        /// Debits and credits as recomputed.
        computed: String,
    },
}

/// Debits and credits of one account in one currency, in minor units.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    /// Sum of the debits.
    pub(crate) debits: u128,
    /// Sum of the credits.
    pub(crate) credits: u128,
}

impl Totals {
    fn describe(self) -> String {
        format!("debits {}, credits {}", self.debits, self.credits)
    }
}

/// Account, then currency: the order in which balances are listed.
type AccountKey = (String, String);

/// A journal that is recomputed up to some entry.
#[derive(Debug, Clone)]
pub(crate) struct Recomputed {
    /// Each with the seq that has added it; 0 is the creation record.
    currencies: Vec<(v1::Currency, u64)>,
    seq: u64,
    chain_hash: Hash,
    recorded_at_us: i64,
    balances: BTreeMap<AccountKey, Totals>,
    /// If there is one, only the differences of the totals are known.
    closed: Option<Closed>,
    /// The entries that were passed because they are lost. With any, the balances are incomplete.
    gaps: Vec<RangeInclusive<u64>>,
    /// Whether the chain hash is unknown, because the last entry is lost.
    is_in_gap: bool,
    /// The key of the last posting. It is kept for its memory.
    key: AccountKey,
}

impl Recomputed {
    /// Starts at sequence number 0.
    ///
    /// # Errors
    /// [`Fault::Creation`] if the creation record is invalid or contradicts the journal's other fields.
    pub(crate) fn from_creation(journal: &v1::Journal) -> Result<Self, Fault> {
        let record = CreationRecord::parse(&journal.creation_record)
            .map_err(|error| Fault::Creation(error.to_string()))?;
        check_creation(&record, journal)?;
        Ok(Self {
            currencies: record.settings.currencies.iter().map(|currency| (currency.to_proto(), 0)).collect(),
            seq: 0,
            chain_hash: sha256(&journal.creation_record),
            recorded_at_us: record.created_at_us,
            balances: BTreeMap::new(),
            closed: None,
            gaps: Vec::new(),
            is_in_gap: false,
            key: AccountKey::default(),
        })
    }

    /// The sequence number of the newest entry.
    pub(crate) const fn seq(&self) -> u64 {
        self.seq
    }

    /// The chain hash at [`Recomputed::seq`].
    pub(crate) const fn chain_hash(&self) -> &Hash {
        &self.chain_hash
    }

    /// Adds the next entry.
    ///
    /// # Errors
    /// The first [`Fault`]. The state must not be used after that.
    pub(crate) fn push(&mut self, stored: &v1::StoredEntry) -> Result<(), Fault> {
        let expected = self.seq + 1;
        if stored.seq != expected {
            return Err(Fault::Seq { expected, found: stored.seq });
        }
        let content = |why: String| Fault::Content { seq: expected, why };
        let entry = stored.entry.as_ref().ok_or_else(|| content("has no content".to_owned()))?;
        let hasher = EntryHasher::of(entry).map_err(|fault| content(fault.to_string()))?;
        if stored.recorded_at_us < self.recorded_at_us {
            return Err(content(format!(
                "recorded at {} us, before {} us of what precedes it",
                stored.recorded_at_us, self.recorded_at_us
            )));
        }
        let result = EntryResult::from_proto(stored.refused.as_ref())
            .ok_or_else(|| content("is refused for a reason that is never recorded".to_owned()))?;
        let store =
            canonical::store_part(expected, stored.recorded_at_us, stored.session, result, &stored.author);
        let entry_hash = hasher.entry_hash(&store);
        check_hash(expected, "entry_hash", &stored.entry_hash, &entry_hash)?;
        let chain_hash = if std::mem::take(&mut self.is_in_gap) {
            Hash::try_from(&*stored.chain_hash).map_err(|_| content("has no chain hash".to_owned()))?
        } else {
            canonical::chain(&self.chain_hash, &entry_hash)
        };
        check_hash(expected, "chain_hash", &stored.chain_hash, &chain_hash)?;
        let is_counted = self.closed.as_ref().is_some_and(|closed| closed.includes(stored));
        if result.is_booked() && entry.kind().moves_balances() && !is_counted && self.gaps.is_empty() {
            self.post(entry).map_err(content)?;
        }
        if let (Some(Body::Amendment(amendment)), true) = (&entry.body, result.is_booked()) {
            self.amend(amendment, expected).map_err(content)?;
        }
        self.seq = expected;
        self.chain_hash = chain_hash;
        self.recorded_at_us = stored.recorded_at_us;
        Ok(())
    }

    fn amend(&mut self, amendment: &v1::Amendment, seq: u64) -> Result<(), String> {
        for added in &amendment.add_currencies {
            match self.currencies.iter().find(|(known, _)| known.code == added.code) {
                None => self.currencies.push((added.clone(), seq)),
                Some((known, _)) if known == added => {}
                Some(_) => return Err(format!("adds {} with other digits than the journal's", added.code)),
            }
        }
        Ok(())
    }

    /// Compares the currencies that a journal lists behind those of its creation record, once its head is reached.
    ///
    /// # Errors
    /// [`Fault::Currencies`].
    pub(crate) fn compare_currencies(&self, journal: &v1::Journal) -> Result<(), Fault> {
        let head = journal.head.as_ref().map_or(0, |head| head.seq);
        let text = |currency: &v1::Currency| format!("{}:{}", currency.code, currency.digits());
        let created = self.currencies.iter().filter(|(_, seq)| *seq == 0).count();
        let added = self.currencies[created..].iter().filter(|(_, seq)| *seq <= head);
        let computed: Vec<String> = added.map(|(currency, _)| text(currency)).collect();
        let stated: Vec<String> = journal.currencies.iter().skip(created).map(text).collect();
        if stated == computed {
            return Ok(());
        }
        Err(Fault::Currencies { stated: stated.join(" "), computed: computed.join(" ") })
    }

    fn post(&mut self, entry: &v1::Entry) -> Result<(), String> {
        for posting in &entry.postings {
            if !self.currencies.iter().any(|(known, _)| known.code == posting.currency) {
                return Err(format!("currency {} is not one of the journal's", posting.currency));
            }
            self.key.0.clone_from(&posting.account);
            self.key.1.clone_from(&posting.currency);
            let totals = match self.balances.get_mut(&self.key) {
                Some(known) => known,
                None => self.balances.entry(self.key.clone()).or_default(),
            };
            let side = if posting.side() == Side::Debit { &mut totals.debits } else { &mut totals.credits };
            *side = side.saturating_add(posting.amount.unsigned_abs().into());
        }
        Ok(())
    }

    /// Compares one page of the replica's balances, which all belong to [`Recomputed::seq`], in their order. `after` is the last
    /// account and currency of the previous page; `last` means that no page follows. An account that a page omits is a fault, too.
    ///
    /// # Errors
    /// The first [`Fault::Balance`].
    pub(crate) fn compare_balances(
        &self,
        page: &[v1::Balance],
        after: Option<&AccountKey>,
        last: bool,
    ) -> Result<(), Fault> {
        let end = page.last().map(|balance| (&balance.account, &balance.currency));
        let is_in_page = |key: &AccountKey| last || end.is_some_and(|end| (&key.0, &key.1) <= end);
        // Each page looks only at its own accounts, for there may be millions.
        let begin = after.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.balances.range::<AccountKey, _>((begin, Bound::Unbounded));
        let is_net = self.closed.is_some();
        let expected = behind.take_while(|(key, _)| is_in_page(key));
        let mut expected = expected.filter(|(_, totals)| !is_net || totals.debits != totals.credits);
        // An account on which something is held may have no postings yet.
        let stated = page.iter().filter(|balance| balance.debits != "0" || balance.credits != "0");
        let mut stated = stated.filter(|balance| !is_net || !is_same_net(balance, Totals::default()));
        loop {
            match (expected.next(), stated.next()) {
                (None, None) => return Ok(()),
                (Some((key, totals)), None) => return Err(self.fault(key, "absent", &totals.describe())),
                (None, Some(balance)) => {
                    return Err(self.fault(&key_of(balance), &describe(balance), "no such account"));
                }
                (Some((key, _)), Some(balance)) if *key != key_of(balance) => {
                    let (which, stated) = if *key < key_of(balance) {
                        (key.clone(), "absent".to_owned())
                    } else {
                        (key_of(balance), describe(balance))
                    };
                    let computed = self
                        .balances
                        .get(&which)
                        .map_or_else(|| "no such account".to_owned(), |totals| totals.describe());
                    return Err(self.fault(&which, &stated, &computed));
                }
                (Some((key, totals)), Some(balance)) => {
                    if !(if is_net { is_same_net } else { is_same })(balance, *totals) {
                        return Err(self.fault(key, &describe(balance), &totals.describe()));
                    }
                }
            }
        }
    }

    fn fault(&self, (account, currency): &AccountKey, stated: &str, computed: &str) -> Fault {
        Fault::Balance {
            account: account.clone(),
            currency: currency.clone(),
            seq: self.seq,
            stated: stated.to_owned(),
            computed: computed.to_owned(),
        }
    }
}

/// The account and currency of a balance.
pub(crate) fn key_of(balance: &v1::Balance) -> AccountKey {
    (balance.account.clone(), balance.currency.clone())
}

fn describe(balance: &v1::Balance) -> String {
    format!("debits {}, credits {}, balance {}", balance.debits, balance.credits, balance.balance)
}

fn is_same(balance: &v1::Balance, totals: Totals) -> bool {
    balance.debits.parse() == Ok(totals.debits)
        && balance.credits.parse() == Ok(totals.credits)
        && is_same_net(balance, totals)
}

/// Whether the balance, and the difference of its credits and debits, are that of `totals`.
fn is_same_net(balance: &v1::Balance, totals: Totals) -> bool {
    let net =
        |credits: u128, debits: u128| Some(i128::try_from(credits).ok()? - i128::try_from(debits).ok()?);
    let stated = || net(balance.credits.parse().ok()?, balance.debits.parse().ok()?);
    net(totals.credits, totals.debits)
        .is_some_and(|net| stated() == Some(net) && balance.balance.parse() == Ok(net))
}

fn check_hash(seq: u64, which: &'static str, stated: &[u8], computed: &Hash) -> Result<(), Fault> {
    if stated == computed {
        return Ok(());
    }
    Err(Fault::Hash { seq, which, stated: hex(stated), computed: hex(computed) })
}

/// Checks the journal's other fields against the creation record, because only the record is hashed.
fn check_creation(record: &CreationRecord, journal: &v1::Journal) -> Result<(), Fault> {
    let settings = &record.settings;
    // Amendments add currencies behind these.
    let created = journal.currencies.iter().take(settings.currencies.len());
    let mut currencies: Vec<(String, u32)> =
        created.map(|currency| (currency.code.clone(), currency.digits())).collect();
    currencies.sort_unstable();
    let recorded: Vec<(String, u32)> = settings
        .currencies
        .iter()
        .map(|currency| (currency.code_text(), u32::from(currency.digits)))
        .collect();
    let differs = if settings.name != journal.name {
        "name"
    } else if recorded != currencies {
        "currencies"
    } else if record.algorithm != journal.hash_algorithm() {
        "hash_algorithm"
    } else if record.group != journal.group {
        "group"
    } else if record.created_at_us != journal.created_at_us {
        "created_at_us"
    } else {
        return Ok(());
    };
    Err(Fault::Creation(format!("its {differs} is not the journal's")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tercet_proto::canonical::{BusinessDate, CurrencySpec, JournalSettings};
    use tercet_proto::v1::entry::Kind;
    use tercet_proto::v1::{DurabilityClass, HashAlgorithm};

    fn journal() -> v1::Journal {
        let record = CreationRecord {
            settings: JournalSettings {
                name: "j".to_owned(),
                currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
                class: DurabilityClass::City,
                business_date: BusinessDate::parse("1999-01-04").expect("a day"),
                rules: Default::default(),
            },
            algorithm: HashAlgorithm::Sha256,
            group: 0,
            created_at_us: 1_000,
        };
        v1::Journal {
            name: "j".to_owned(),
            currencies: vec![v1::Currency { code: "CZK".to_owned(), digits: Some(2) }],
            default_class: DurabilityClass::City.into(),
            business_date: "1999-01-04".to_owned(),
            hash_algorithm: HashAlgorithm::Sha256.into(),
            head: None,
            group: 0,
            created_at_us: 1_000,
            creation_record: record.to_bytes().into(),
            ..Default::default()
        }
    }

    fn entry(key: &str, credited: &str, amount: i64) -> v1::Entry {
        let posting = |account: &str, side: Side| v1::Posting {
            account: account.to_owned(),
            side: side.into(),
            amount,
            currency: "CZK".to_owned(),
        };
        v1::Entry {
            key: key.to_owned(),
            kind: Kind::Payment.into(),
            business_date: "1999-01-04".to_owned(),
            postings: vec![posting("SENDER", Side::Debit), posting(credited, Side::Credit)],
            references: None,
            payload: bytes::Bytes::new(),
            ..Default::default()
        }
    }

    /// The entries as a correct store would return them.
    fn stored(entries: Vec<v1::Entry>) -> Vec<v1::StoredEntry> {
        let mut chain = sha256(&journal().creation_record);
        let mut all = Vec::new();
        for (seq, entry) in (1..).zip(entries) {
            let recorded_at_us = 1_000 + i64::try_from(seq).expect("small");
            // Each second one has an author.
            let author = if seq % 2 == 0 { "svc/gw-1" } else { "" };
            let entry_hash = EntryHasher::of(&entry)
                .expect("a valid entry")
                .entry_hash(&canonical::store_part(seq, recorded_at_us, 1, EntryResult::BOOKED, author));
            chain = canonical::chain(&chain, &entry_hash);
            all.push(v1::StoredEntry {
                seq,
                entry: Some(entry),
                recorded_at_us,
                entry_hash: entry_hash.to_vec().into(),
                chain_hash: chain.to_vec().into(),
                author: author.to_owned(),
                refused: None,
                session: 1,
                ..Default::default()
            });
        }
        all
    }

    fn three() -> Vec<v1::StoredEntry> {
        stored(vec![entry("1", "AB", 100), entry("2", "CD", 250), entry("3", "AB", 7)])
    }

    fn recompute(entries: &[v1::StoredEntry]) -> Result<Recomputed, Fault> {
        let mut recomputed = Recomputed::from_creation(&journal())?;
        entries.iter().try_for_each(|entry| recomputed.push(entry))?;
        Ok(recomputed)
    }

    fn balance(account: &str, debits: u64, credits: u64) -> v1::Balance {
        v1::Balance {
            account: account.to_owned(),
            currency: "CZK".to_owned(),
            debits: debits.to_string(),
            credits: credits.to_string(),
            balance: (i128::from(credits) - i128::from(debits)).to_string(),
            ..Default::default()
        }
    }

    #[test]
    fn a_faithful_journal_passes() {
        let entries = three();
        let recomputed = recompute(&entries).expect("no fault");
        assert_eq!(recomputed.seq(), 3);
        assert_eq!(recomputed.chain_hash().as_slice(), &entries[2].chain_hash[..]);
        let all = [balance("AB", 0, 107), balance("CD", 0, 250), balance("SENDER", 357, 0)];
        recomputed.compare_balances(&all, None, true).expect("no fault");
        recomputed.compare_balances(&all[..1], None, false).expect("no fault");
        recomputed.compare_balances(&all[1..], Some(&key_of(&all[0])), true).expect("no fault");
    }

    #[test]
    fn every_tampering_with_an_entry_is_found() {
        type Tamper = fn(&mut Vec<v1::StoredEntry>);
        let cases: [(&str, Tamper); 9] = [
            ("amount", |all| {
                let entry = all[1].entry.as_mut().expect("content");
                entry.postings.iter_mut().for_each(|posting| posting.amount += 1);
            }),
            ("unbalanced", |all| all[1].entry.as_mut().expect("content").postings[0].amount += 1),
            ("account", |all| all[1].entry.as_mut().expect("content").postings[1].account = "EF".to_owned()),
            ("key", |all| all[1].entry.as_mut().expect("content").key = "x".to_owned()),
            ("time", |all| all[1].recorded_at_us += 1),
            ("entry hash", |all| all[1].entry_hash = vec![0; 32].into()),
            ("chain hash", |all| all[1].chain_hash = vec![0; 32].into()),
            ("hole", |all| drop(all.remove(1))),
            ("repetition", |all| all.insert(1, all[0].clone())),
        ];
        for (what, tamper) in cases {
            let mut entries = three();
            tamper(&mut entries);
            assert!(recompute(&entries).is_err(), "{what}");
        }
        let mut swapped = three();
        swapped.swap(0, 1);
        assert_eq!(recompute(&swapped).expect_err("order"), Fault::Seq { expected: 1, found: 2 });
    }

    #[test]
    fn entries_behind_a_gap_are_still_checked() {
        let entries = three();
        let behind_gap = |known, rest: &[v1::StoredEntry]| {
            let mut recomputed = recompute(&[])?;
            recomputed.skip_to(1, known);
            rest.iter().try_for_each(|entry| recomputed.push(entry)).map(|()| recomputed)
        };
        let passed = behind_gap(None, &entries[1..]).expect("no fault");
        assert_eq!(passed.chain_hash().as_slice(), &entries[2].chain_hash[..]);
        assert_eq!(name_gaps(passed.gaps()), "1 entry (seq 1 to 1)");
        assert!(behind_gap(Some([0; 32]), &entries[1..]).is_err());
        let changes: [fn(&mut v1::StoredEntry); 2] =
            [|entry| entry.session += 1, |entry| entry.chain_hash = vec![0; 32].into()];
        for change in changes {
            let mut changed = three();
            change(&mut changed[1]);
            assert!(behind_gap(None, &changed[1..]).is_err());
        }
    }

    #[test]
    fn a_rewritten_tail_ends_in_another_chain_hash() {
        let rewritten = stored(vec![entry("1", "AB", 100), entry("2", "CD", 251), entry("3", "AB", 7)]);
        let both = [recompute(&three()), recompute(&rewritten)]
            .map(|result| *result.expect("no fault").chain_hash());
        assert_ne!(both[0], both[1]);
    }

    #[test]
    fn balances_that_differ_are_named() {
        let recomputed = recompute(&three()).expect("no fault");
        let good = [balance("AB", 0, 107), balance("CD", 0, 250), balance("SENDER", 357, 0)];
        let mut other_amount = good.clone();
        other_amount[1] = balance("CD", 0, 251);
        let mut other_net = good.clone();
        other_net[0].balance = "106".to_owned();
        let missing = [good[0].clone(), good[2].clone()];
        let extra = [good[0].clone(), balance("BB", 0, 1), good[1].clone(), good[2].clone()];
        let last_missing = &good[..2];
        for (page, account) in [
            (&other_amount[..], "CD"),
            (&other_net, "AB"),
            (&missing, "CD"),
            (&extra, "BB"),
            (last_missing, "SENDER"),
        ] {
            let fault = recomputed.compare_balances(page, None, true).expect_err("a fault");
            assert!(matches!(&fault, Fault::Balance { account: found, .. } if found == account), "{fault}");
        }
    }

    #[test]
    fn a_kept_result_goes_on_like_the_run_that_has_made_it() {
        let entries = three();
        let kept = recompute(&entries[..2]).expect("no fault").keep();
        let resumed = || recompute(&[]).expect("no fault").resumed(&kept).expect("well formed");
        let mut same = resumed();
        same.push(&entries[2]).expect("no fault");
        assert_eq!(same.keep(), recompute(&entries).expect("no fault").keep());
        let forked = stored(vec![entry("1", "AB", 100), entry("2", "CD", 251), entry("3", "AB", 7)]);
        assert!(matches!(resumed().push(&forked[2]), Err(Fault::Hash { which: "chain_hash", .. })));
    }

    #[test]
    fn behind_a_day_its_late_entries_count_once_and_balances_are_compared() {
        use tercet_proto::canonical::{DayRecord, DayRow};
        // The first entry stands for the cut-off, and the second is a late one of the same date.
        let entries = three();
        let record = DayRecord {
            journal_hash: [0; 32],
            date: BusinessDate::parse("1999-01-04").expect("a day"),
            previous_day_hash: [0; 32],
            booked: 2,
            refused: 0,
            rows: 3,
            entries_root: [0; 32],
            balances_root: [0; 32],
            first_seq: 1,
            cutoff_seq: 1,
            frozen_seq: 2,
            chain_before: [0; 32],
            chain_after: [0; 32],
            sessions: vec![1],
        };
        let rows = [("AB", 100), ("CD", 250), ("SENDER", -350)].map(|(name, opening)| DayRow {
            account: name.into(),
            currency: *b"CZK",
            opening,
            ..DayRow::default()
        });
        let mut recomputed =
            Recomputed::from_day(&journal(), (&record, &rows), &entries[0]).expect("no fault");
        entries[1..].iter().try_for_each(|entry| recomputed.push(entry)).expect("no fault");
        let good =
            [balance("AB", 40, 147), balance("BB", 9, 9), balance("CD", 0, 250), balance("SENDER", 357, 0)];
        recomputed.compare_balances(&good, None, true).expect("no fault");
        let changes: [fn(&mut [v1::Balance; 4]); 4] = [
            |all| all[0] = balance("AB", 40, 148),
            |all| all[0].debits = "41".into(),
            |all| all[1] = balance("BB", 9, 10),
            |all| all[2] = balance("CD", 250, 250),
        ];
        for change in changes {
            let mut changed = good.clone();
            change(&mut changed);
            assert!(recomputed.compare_balances(&changed, None, true).is_err(), "{changed:?}");
        }
    }

    #[test]
    fn a_currency_counts_from_its_amendment_on() {
        let usd = |digits| v1::Currency { code: "USD".to_owned(), digits: Some(digits) };
        let amendment = |key: &str, digits| v1::Entry {
            kind: Kind::Amendment.into(),
            postings: Vec::new(),
            body: Some(Body::Amendment(Box::new(v1::Amendment {
                add_currencies: vec![usd(digits)],
                ..Default::default()
            }))),
            ..entry(key, "AB", 1)
        };
        let mut paid = entry("1", "AB", 100);
        paid.postings.iter_mut().for_each(|posting| posting.currency = "USD".to_owned());
        assert!(recompute(&stored(vec![paid.clone(), amendment("a", 2)])).is_err());
        assert!(recompute(&stored(vec![amendment("a", 2), amendment("b", 3)])).is_err());
        let recomputed =
            recompute(&stored(vec![amendment("a", 2), amendment("b", 2), paid])).expect("no fault");
        for (head, added, is_right) in
            [(3, Some(2), true), (0, None, true), (3, None, false), (3, Some(3), false), (0, Some(2), false)]
        {
            let mut stated =
                v1::Journal { head: Some(v1::Head { seq: head, ..Default::default() }), ..journal() };
            stated.currencies.extend(added.map(usd));
            Recomputed::from_creation(&stated).expect("its creation record");
            assert_eq!(recomputed.compare_currencies(&stated).is_ok(), is_right, "{head} {added:?}");
        }
    }

    #[test]
    fn a_creation_record_of_another_journal_is_found() {
        let mut other = journal();
        other.name = "k".to_owned();
        let fault = Recomputed::from_creation(&other).expect_err("another name");
        assert_eq!(fault.to_string(), "creation record: its name is not the journal's");
        let mut broken = journal();
        broken.creation_record = bytes::Bytes::from_static(b"TCJ");
        assert!(Recomputed::from_creation(&broken).is_err());
    }
}
