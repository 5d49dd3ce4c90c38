//! The requests of a load: payments over many accounts, and reads of earlier entries.
//!
//! Invariants: every entry is balanced and has its own key; the number of the request determines journals and reads.

use bytes::Bytes;
use clap::ValueEnum;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::get_entry_request::By;
use tercet_proto::v1::posting::Side;

use super::Case;
use super::content::Content;
use super::recorder::Recorder;

/// The journals' business date.
pub(crate) const BUSINESS_DATE: &str = "2026-01-05";
/// The journals' currency.
pub(crate) const CURRENCY: &str = "CNY";
/// The largest amount of a realistic payment, in minor units.
const AMOUNT_MAX: u64 = 1_000_000;
/// Bytes that a stored entry has besides its payload: key, two postings, dates, hashes' inputs.
const ENTRY_OVERHEAD_BYTES: usize = 84;
/// What a UUID and the longer names of a realistic load add to that.
const REALISTIC_BYTES: usize = 20;

/// What entries consist of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Load {
    /// UUIDs as keys; amounts and payloads differ; any account pays any other
    Realistic,
    /// Ascending keys; one amount and one payload; payers pay as many payees
    Constant,
}

/// The kind of requests.
#[derive(Debug, Clone)]
pub(crate) struct Work {
    /// What entries consist of.
    pub(crate) load: Load,
    /// The journals, used in turn.
    pub(crate) journals: Vec<String>,
    /// Payload bytes of each entry.
    pub(crate) payload_bytes: usize,
    /// The durability class of appends.
    pub(crate) class: v1::DurabilityClass,
    /// The number of accounts; in a constant load, of payers and of payees.
    pub(crate) accounts: u64,
    /// The role of the accounts.
    pub(crate) role: Role,
    /// How many of 100 entries are between the first payer and the first payee.
    pub(crate) hot_percent: u64,
    /// How many of 100 requests read one earlier entry.
    pub(crate) read_percent: u64,
    /// The consistency of reads.
    pub(crate) consistency: v1::Consistency,
    /// An append that goes alone is a separate call, not a message of a stream.
    pub(crate) unary: bool,
    /// Appends that wait at the same time travel together.
    pub(crate) combines: bool,
    /// Appends ask for brief receipts.
    pub(crate) brief_receipts: bool,
}

impl Work {
    /// Every account that the load posts to.
    pub(crate) fn account_names(&self) -> impl Iterator<Item = String> + use<> {
        let (prefixes, count) = match self.load {
            Load::Realistic => (&["account"][..], self.accounts.max(2)),
            Load::Constant => (&["payer", "payee"][..], self.accounts),
        };
        (0..count).flat_map(move |number| prefixes.iter().map(move |prefix| format!("{prefix}-{number}")))
    }

    /// The approximate size of an entry in the log.
    pub(crate) fn entry_bytes(&self) -> usize {
        self.payload_bytes
            + ENTRY_OVERHEAD_BYTES
            + if self.load == Load::Realistic { REALISTIC_BYTES } else { 0 }
    }
}

/// One request.
pub(super) enum Request {
    Append(v1::AppendRequest),
    Read(v1::GetEntryRequest),
}

impl Request {
    pub(super) fn is_read(&self) -> bool {
        matches!(self, Self::Read(_))
    }

    /// The number of entries that it appends.
    pub(super) fn entries(&self) -> u64 {
        match self {
            Self::Append(request) => request.entries.len() as u64,
            Self::Read(_) => 0,
        }
    }
}

/// The requests of one client.
pub(super) struct Requests {
    work: Work,
    entries: usize,
    payload: Bytes,
    prefix: String,
    content: Content,
    made: u64,
    sent: u64,
}

/// Spreads numbers over 32 bits (Fibonacci hashing).
fn spread(number: u64) -> u64 {
    number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32
}

impl Requests {
    pub(super) fn new(case: &Case, client: usize) -> Self {
        let prefix = format!("{}-{client}", case.prefix);
        Self {
            work: case.work.clone(),
            entries: case.entries,
            payload: Bytes::from(vec![0xa5; case.work.payload_bytes]),
            content: Content::new(&prefix, case.work.payload_bytes),
            prefix,
            // Each client begins at a different journal.
            made: client as u64,
            sent: 0,
        }
    }

    pub(super) fn next(&mut self, recorder: &Recorder) -> Request {
        self.made += 1;
        let choice = spread(self.made);
        let journals = self.work.journals.len().max(1) as u64;
        #[expect(clippy::cast_possible_truncation, reason = "below the number of journals")]
        let journal = self.work.journals[(self.made % journals) as usize].clone();
        let highest = recorder.highest_seq(&journal);
        if choice % 100 < self.work.read_percent && highest > 0 {
            return Request::Read(v1::GetEntryRequest {
                journal,
                by: Some(By::Seq(1 + spread(choice) % highest)),
                consistency: self.work.consistency.into(),
            });
        }
        let entries = (0..self.entries).map(|_| self.entry()).collect();
        Request::Append(v1::AppendRequest {
            journal,
            entries,
            durability_class: self.work.class.into(),
            brief_receipts: self.work.brief_receipts,
            ..Default::default()
        })
    }

    fn entry(&mut self) -> v1::Entry {
        self.sent += 1;
        let spread = spread(self.sent);
        let accounts = self.work.accounts;
        let is_hot = spread % 100 < self.work.hot_percent;
        let (key, payer, payee, amount, payload) = match self.work.load {
            Load::Realistic => {
                let (content, accounts) = (&mut self.content, if is_hot { 2 } else { accounts.max(2) });
                let payer = if is_hot { 0 } else { content.below(accounts) };
                let payee = (payer + 1 + content.below(accounts - 1)) % accounts;
                let [payer, payee] = [payer, payee].map(|number| format!("account-{number}"));
                (
                    content.key(),
                    payer,
                    payee,
                    1 + content.below(AMOUNT_MAX).cast_signed(),
                    content.payload().into(),
                )
            }
            Load::Constant => {
                let account = |choice: u64| if is_hot { 0 } else { choice % accounts };
                let (payer, payee) =
                    (format!("payer-{}", account(spread)), format!("payee-{}", account(spread / accounts)));
                (format!("{}-{}", self.prefix, self.sent), payer, payee, 100, self.payload.clone())
            }
        };
        let posting = |account: String, side: Side| v1::Posting {
            account,
            side: side.into(),
            amount,
            currency: CURRENCY.to_owned(),
        };
        v1::Entry {
            key,
            kind: Kind::Payment.into(),
            business_date: BUSINESS_DATE.to_owned(),
            postings: vec![posting(payer, Side::Debit), posting(payee, Side::Credit)],
            references: None,
            payload,
            ..Default::default()
        }
    }
}

#[cfg(test)]
impl Case {
    /// Ten seconds of the default load.
    pub(crate) fn example(pace: super::Pace, entries: usize) -> Self {
        let work = Work {
            role: Role::Internal,
            load: Load::Realistic,
            journals: vec!["bench".into()],
            payload_bytes: 256,
            class: v1::DurabilityClass::City,
            accounts: 1_000,
            hot_percent: 0,
            read_percent: 0,
            consistency: v1::Consistency::Linearizable,
            unary: false,
            combines: true,
            brief_receipts: false,
        };
        let (warm_up, measured) = (std::time::Duration::ZERO, std::time::Duration::from_secs(10));
        Self { pace, entries, work, warm_up, measured, prefix: "3".into() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tercet_proto::canonical::encode_entry;

    use super::*;
    use crate::load::Pace;

    fn case(read_percent: u64, hot_percent: u64) -> Case {
        let mut case = Case::example(Pace::Closed { clients: 2 }, 100);
        case.work.journals.push("other".into());
        (case.work.read_percent, case.work.hot_percent) = (read_percent, hot_percent);
        case
    }

    #[test]
    fn appends_are_valid_and_keys_are_unique() {
        let recorder = Recorder::new().unwrap();
        for (load, accounts_used, payloads_used) in
            [(Load::Realistic, 600..1_001, 600), (Load::Constant, 200..2_001, 1)]
        {
            let mut case = case(0, 0);
            case.work.load = load;
            let (mut keys, mut accounts, mut journals) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
            let mut payloads = BTreeSet::new();
            for mut client in [Requests::new(&case, 0), Requests::new(&case, 1)] {
                for _ in 0..3 {
                    let Request::Append(request) = client.next(&recorder) else { panic!("an append") };
                    journals.insert(request.journal);
                    for entry in request.entries {
                        encode_entry(&entry, &mut Vec::new()).unwrap();
                        assert_ne!(entry.postings[0].account, entry.postings[1].account);
                        keys.insert(entry.key);
                        payloads.insert(entry.payload.to_vec());
                        accounts.extend(entry.postings.into_iter().map(|posting| posting.account));
                    }
                }
            }
            assert_eq!((keys.len(), journals.len(), payloads.len()), (600, 2, payloads_used));
            assert!(accounts.is_subset(&case.work.account_names().collect()));
            assert!(accounts_used.contains(&accounts.len()), "{} accounts", accounts.len());
        }
    }

    #[test]
    fn reads_and_hot_accounts_have_their_share() {
        let recorder = Recorder::new().unwrap();
        let mut client = Requests::new(&case(30, 50), 0);
        assert!(!client.next(&recorder).is_read(), "there is nothing to read yet");
        for journal in ["bench", "other"] {
            recorder.acknowledged(&v1::Receipt { journal: journal.into(), seq: 1_000, ..Default::default() });
        }
        let (mut reads, mut hot, mut entries) = (0, 0, 0);
        for _ in 0..1_000 {
            match client.next(&recorder) {
                Request::Read(request) => {
                    assert!(matches!(request.by, Some(By::Seq(1..=1_000))));
                    reads += 1;
                }
                Request::Append(request) => {
                    entries += request.entries.len();
                    hot += request.entries.iter().filter(|e| e.postings[0].account == "account-0").count();
                }
            }
        }
        assert!((250..350).contains(&reads), "{reads} of 1000 requests read");
        assert!((45..56).contains(&(hot * 100 / entries)), "{hot} of {entries} entries are hot");
    }
}
