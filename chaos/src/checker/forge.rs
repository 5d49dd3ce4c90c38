//! Builds histories and final logs for tests: correct ones by default, and any others by hand.

use tercet_proto::canonical::{
    BusinessDate, CreationRecord, CurrencySpec, EntryHasher, EntryResult, EntryView, JournalRules,
    JournalSettings, chain, encode_entry, sha256, store_part,
};
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::{Judgement, check_invariants};
use crate::history::{
    Attested, Call, Class, EntrySeen, FORMAT, FinalEntry, FinalLog, Hash32, Header, HexBytes, History, Line,
    Observation, Outcome, Place, ReceiptSeen, Sent, StoredVote,
};

pub(super) const JOURNAL: &str = "forged";

/// An entry with two postings; another `amount` gives other content under the same key.
pub(super) fn entry(key: &str, amount: i64) -> v1::Entry {
    let posting = |account: &str, side: Side| v1::Posting {
        account: account.into(),
        side: side.into(),
        amount,
        currency: "CZK".into(),
    };
    v1::Entry {
        key: key.into(),
        kind: Kind::Payment.into(),
        business_date: "2026-01-05".into(),
        postings: vec![posting("payer", Side::Debit), posting("payee", Side::Credit)],
        references: None,
        payload: vec![7; 10].into(),
        ..Default::default()
    }
}

pub(super) fn sent(key: &str, amount: i64) -> Sent {
    Sent { key: key.into(), content: Hash32(EntryHasher::of(&entry(key, amount)).unwrap().content_hash()) }
}

fn receipt_of(key: &str, entry: &FinalEntry) -> ReceiptSeen {
    ReceiptSeen {
        key: key.into(),
        seq: entry.seq,
        entry_hash: entry.entry_hash,
        chain_hash: entry.chain_hash,
        recorded_at_us: entry.recorded_at_us,
        session: entry.session,
        refused: entry.refused.clone(),
        ..ReceiptSeen::default()
    }
}

pub(super) struct Forge {
    pub(super) lines: Vec<Line>,
    pub(super) log: FinalLog,
}

impl Forge {
    pub(super) fn new() -> Self {
        Self::with_rules(JournalRules::default())
    }

    pub(super) fn with_rules(rules: JournalRules) -> Self {
        let record = CreationRecord {
            settings: JournalSettings {
                name: JOURNAL.into(),
                currencies: vec![CurrencySpec { code: *b"CZK", digits: 2 }],
                class: v1::DurabilityClass::City,
                business_date: BusinessDate::parse("2026-01-05").unwrap(),
                rules,
            },
            algorithm: v1::HashAlgorithm::Sha256,
            group: 0,
            created_at_us: 1,
        };
        let header = Header {
            format: FORMAT,
            journal: JOURNAL.into(),
            scenario: "forged".into(),
            ..Header::default()
        };
        Self {
            lines: vec![Line::Header(header)],
            log: FinalLog {
                journal: JOURNAL.into(),
                creation_record: HexBytes(record.to_bytes()),
                replicas: ["a1", "a2", "b1", "b2", "c1"].map(String::from).to_vec(),
                gone: Vec::new(),
                balances: None,
                positions: Vec::new(),
                entries: Vec::new(),
            },
        }
    }

    /// Appends an entry to F.
    pub(super) fn commit(&mut self, key: &str, amount: i64) -> ReceiptSeen {
        self.commit_as(&entry(key, amount), 1, EntryResult::BOOKED)
    }

    /// Appends an entry to F, in this session and with this result.
    pub(super) fn commit_as(&mut self, entry: &v1::Entry, session: u32, result: EntryResult) -> ReceiptSeen {
        let seq = self.log.entries.len() as u64 + 1;
        let recorded_at_us = 1_000 + i64::try_from(seq).unwrap();
        let (mut client_part, mut refused) = (Vec::new(), Vec::new());
        encode_entry(entry, &mut client_part).unwrap();
        if !result.is_booked() {
            result.encode(&mut refused);
        }
        let store = store_part(seq, recorded_at_us, session, result, "");
        let hash = EntryHasher::of(entry).unwrap().entry_hash(&store);
        let previous = match self.log.entries.last() {
            Some(entry) => entry.chain_hash.0,
            None => sha256(&self.log.creation_record.0),
        };
        let new = FinalEntry {
            seq,
            recorded_at_us,
            author: String::new(),
            session,
            refused: HexBytes(refused),
            client_part: HexBytes(client_part),
            entry_hash: Hash32(hash),
            chain_hash: Hash32(chain(&previous, &hash)),
        };
        let receipt = receipt_of(&entry.key, &new);
        self.log.entries.push(new);
        receipt
    }

    /// The receipt of an entry that is already in F.
    pub(super) fn receipt(&self, key: &str) -> ReceiptSeen {
        let has_key = |entry: &&FinalEntry| {
            let (view, _) = EntryView::parse(&entry.client_part.0).unwrap();
            view.key() == key
        };
        receipt_of(key, self.log.entries.iter().find(has_key).unwrap())
    }

    pub(super) fn invoke(&mut self, op: u64, t: u64, call: Call) {
        self.lines.push(Line::Invoke { t, client: u32::try_from(op).unwrap(), op, via: "a1".into(), call });
    }

    pub(super) fn invoke_append(&mut self, op: u64, t: u64, key: &str) {
        self.invoke(op, t, Call::Append { entries: vec![sent(key, 1)], class: None, records: false });
    }

    pub(super) fn returns(&mut self, op: u64, t: u64, outcome: Outcome) {
        self.lines.push(Line::Return { t, op, outcome });
    }

    /// An acknowledged append, at the end of F.
    pub(super) fn append(&mut self, op: u64, invoked: u64, returned: u64, key: &str) {
        let receipt = self.commit(key, 1);
        self.invoke_append(op, invoked, key);
        self.returns(op, returned, Outcome::Appended { receipts: vec![receipt] });
    }

    /// An append without an answer, at the end of F or not in it.
    pub(super) fn unknown(&mut self, op: u64, invoked: u64, returned: Option<u64>, key: &str, in_log: bool) {
        self.invoke_append(op, invoked, key);
        if in_log {
            self.commit(key, 1);
        }
        if let Some(t) = returned {
            self.returns(op, t, Outcome::Unknown { message: "timeout".into() });
        }
    }

    pub(super) fn refused(&mut self, op: u64, invoked: u64, returned: u64, key: &str) {
        self.invoke_append(op, invoked, key);
        let outcome = Outcome::Refused { reason: "NO_LEADER".into(), message: String::new() };
        self.returns(op, returned, outcome);
    }

    /// A retry that got the receipt of an entry that is already in F.
    pub(super) fn replay(&mut self, op: u64, invoked: u64, returned: u64, key: &str) {
        let receipt = ReceiptSeen { replayed: true, ..self.receipt(key) };
        self.invoke_append(op, invoked, key);
        self.returns(op, returned, Outcome::Appended { receipts: vec![receipt] });
    }

    /// A read of the head that saw `seq` entries of F.
    pub(super) fn read(&mut self, op: u64, invoked: u64, returned: u64, seq: u64) {
        let chain_hash =
            match seq.checked_sub(1).and_then(|at| self.log.entries.get(usize::try_from(at).unwrap())) {
                Some(entry) => entry.chain_hash,
                None => Hash32(sha256(&self.log.creation_record.0)),
            };
        self.invoke(op, invoked, Call::ReadHead);
        self.returns(op, returned, Outcome::Head { seq, chain_hash });
    }

    /// A read of F's entries `from..=head`.
    pub(super) fn read_from(&mut self, op: u64, invoked: u64, returned: u64, from: u64, head: u64) {
        let entries = (from..=head)
            .map(|seq| EntrySeen {
                seq,
                entry_hash: self.log.entries[usize::try_from(seq - 1).unwrap()].entry_hash,
            })
            .collect();
        self.invoke(op, invoked, Call::ReadFrom { from });
        self.returns(op, returned, Outcome::Entries { head, entries });
    }

    /// Sets the places of the nodes: 2-2-1.
    pub(super) fn place(&mut self) {
        let Some(Line::Header(header)) = self.lines.first_mut() else { panic!("the header comes first") };
        header.places = [("a1", "a"), ("a2", "a"), ("b1", "b"), ("b2", "b"), ("c1", "c")]
            .map(|(node, zone)| {
                let site = if zone == "c" { "west" } else { "east" };
                (node.to_owned(), Place { zone: zone.into(), site: site.into() })
            })
            .into();
    }

    /// Sets the class, degradation and zones that the receipts of an operation state.
    pub(super) fn attest(&mut self, op: u64, class: Class, degraded: bool, zones: &[&str]) {
        let Outcome::Appended { receipts } = self.outcome(op) else { panic!("no receipts") };
        for receipt in receipts {
            let zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
            receipt.attested = Some(Attested { class, degraded, inherited: false, zones });
        }
    }

    /// Like `attest`, by a leader that knows the class from the log.
    pub(super) fn attest_inherited(&mut self, op: u64, class: Class, zones: &[&str]) {
        self.attest(op, class, false, zones);
        let Outcome::Appended { receipts } = self.outcome(op) else { panic!("no receipts") };
        receipts
            .iter_mut()
            .filter_map(|receipt| receipt.attested.as_mut())
            .for_each(|told| told.inherited = true);
    }

    pub(super) fn vote(&mut self, node: &str, term: u64, for_node: u64, committed: bool) {
        let vote = StoredVote { node: node.into(), incarnation: 1, group: 0, term, for_node, committed };
        self.lines.push(Line::Vote(vote));
    }

    pub(super) fn observe(&mut self, t: u64, node: &str, term: u64, role: &str) {
        self.lines.push(Line::Observe(Observation {
            t,
            node: node.into(),
            incarnation: 1,
            group: 0,
            term,
            role: role.into(),
            ..Observation::default()
        }));
    }

    /// The outcome of an operation, to be tampered with.
    pub(super) fn outcome(&mut self, wanted: u64) -> &mut Outcome {
        self.lines
            .iter_mut()
            .find_map(|line| match line {
                Line::Return { op, outcome, .. } if *op == wanted => Some(outcome),
                _ => None,
            })
            .unwrap()
    }

    pub(super) fn history(&self) -> History {
        History::from_lines(self.lines.clone()).unwrap()
    }

    pub(super) fn judge(&self) -> Judgement {
        check_invariants(&self.history(), std::slice::from_ref(&self.log))
    }
}
