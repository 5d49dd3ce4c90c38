//! Tests of the proposal encoding, and of the validation of requests.

use bytes::Bytes;
use proptest::prelude::*;
use tercet_proto::canonical::CanonicalError;
use tercet_proto::reason::Reason;
use tercet_proto::v1::{AppendRequest, DurabilityClass};
use tercet_storage::LogPoint;

use super::support::{agreed, payment, register, request, settings};
use crate::epoch::{Contact, Epoch, Record, Start, Survivor};
use crate::ledger::{
    Command, CommandView, Preference, PreparedCommand, ProposalBuilder, ProposalHeader, ProposalView,
    Registered,
};
use crate::placement::{Budget, Class, Policy};

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

const HEADER: ProposalHeader =
    ProposalHeader { leader: 3, leader_clock_us: -2, city_watermark: 5, geo_watermark: 4 };

fn budget() -> Budget {
    Budget { entries: 3, seconds: 60, amounts: [(*b"CZK", 500)].into() }
}

/// The default topology with two groups: name, groups; timing; durability; sites; zones; round trips; preferences; nodes.
const TOPOLOGY: &str = concat!(
    "010674657263657402000000",
    "5a00000000000000b400000000000000c8000000000000008813000000000000",
    "00d007000000000000a086010000000000100e0000000000000000",
    "020004656173740477657374",
    "0300016104656173740100000001620465617374020000000163047765737403000000",
    "030001610162e803000000000000016101633075000000000000016201633075000000000000",
    "0000",
    "0500010000000000000002613101610002000000000000000261320161000300000000000000026231016200",
    "04000000000000000262320162000500000000000000026331016300",
);

fn takeover() -> Record {
    let contact =
        Contact { quorum_us: 2, echoed_us: 3, geo_acked: 4, degrade_after_ms: 5, degraded_since: 6 };
    let last = LogPoint { term: 7, index: 8 };
    Record {
        cluster_id: [7; 16],
        follows: Epoch::FIRST,
        made_at_us: 9,
        survivors: vec![Survivor { node: 5, incarnation: 10 }],
        lost_zones: vec!["a".into(), "b".into()],
        left_out: Vec::new(),
        losses: Vec::new(),
        confirmed_by: Vec::new(),
        groups: vec![Start { last, committed: 8, term: 1_007, voters: vec![5], contact }],
    }
}

fn all_commands() -> Vec<Command> {
    vec![
        Command::CreateJournal(settings("j")),
        Command::MapJournal { name: "j".into() },
        Command::FormCluster { cluster_id: [7; 16], topology: agreed(2) },
        Command::SetTopology { follows: 7, topology: agreed(2) },
        Command::RegisterNode {
            node_id: 9,
            registered: Registered { incarnation: 8, start: 7, nonce: 6, level: 5 },
        },
        Command::RaiseLevel { level: 2, outside: vec![4, 3] },
        Command::AdoptJournal { name: "j".into(), group: 1 },
        Command::OpenEpoch(Box::new(takeover())),
        Command::CloseAlone { epoch: 2 },
        Command::SetRegime { reason: "c1".into(), degraded: Some(budget()) },
        Command::SetRegime { reason: "up".into(), degraded: None },
        Command::DegradedFor { since_index: 40, elapsed_ms: 15_000 },
        Command::SetPreference(Preference { first: "b".into(), avoided: "a".into() }),
        Command::SetOperation { id: 3, lasts_ms: 30_000, what: "to b".into() },
        Command::SetAccess { follows: 7, toml: "x".into() },
        Command::SetPolicy {
            policy: Policy { adaptive: true, degrade_after_ms: 900, budget: budget() },
            at_once: true,
        },
    ]
}

fn proposal() -> Bytes {
    let mut builder = ProposalBuilder::new(HEADER);
    for command in all_commands() {
        builder.push(&command).unwrap();
    }
    let append =
        PreparedCommand::append(&request("j", vec![payment("k1", "AB", 5), payment("k2", "CD", 6)])).unwrap();
    builder.push_prepared(&append);
    assert_eq!(builder.command_count(), 17);
    let (len, proposal) = (builder.len_bytes(), builder.finish());
    assert_eq!(proposal.len(), len);
    proposal
}

#[test]
#[rustfmt::skip]
fn golden_bytes_of_version_1() {
    let expected = [
        // version, leader, clock, watermarks
        "01", "0300000000000000", "feffffffffffffff", "0500000000000000", "0400000000000000",
        "11000000",
        // create journal: class, rules, date, name, currencies
        "0214000000", "01", "01010100", "ce253501016a02435a4b0245555202",
        // map journal
        "0302000000", "016a",
        // form cluster
        "04f6000000", "07070707070707070707070707070707", TOPOLOGY,
        // set topology
        "14ee000000", "0700000000000000", TOPOLOGY,
        // register node: id, incarnation, start, nonce, level
        "0522000000", "09000000000000000800000000000000", "07000000000000000600000000000000", "0500",
        // raise level: level, nodes outside
        "0f14000000", "0200", "0200", "0400000000000000", "0300000000000000",
        // adopt journal: name, group
        "0906000000", "016a", "01000000",
        // open epoch: the takeover record
        "07a9000000", "5443544b01", "07070707070707070707070707070707",
        "0100000000000000", "00000000000000000000000000000000", "0900000000000000",
        "0100", "0500000000000000", "0a00000000000000", "0200", "0161", "0162", "0000", "0000",
        "0100", "0700000000000000", "0800000000000000", "0800000000000000", "ef03000000000000",
        "0100", "0500000000000000",
        "0200000000000000", "0300000000000000", "0400000000000000", "0500000000000000", "0600000000000000", "00000000",
        // close alone: epoch
        "0808000000", "0200000000000000",
        // set regime: degraded, reason, entries, seconds, one currency and its amount; normal, reason
        "062a000000", "01", "02006331", "0300000000000000", "3c00000000000000",
        "0100", "435a4b", "f4010000000000000000000000000000",
        "0605000000", "00", "02007570",
        // degraded for: the record's index, milliseconds
        "1510000000", "2800000000000000", "983a000000000000",
        // set preference: first, avoided
        "0a06000000", "010062", "010061",
        // set operation: id, milliseconds, what
        "0b16000000", "0300000000000000", "3075000000000000", "0400746f2062",
        // set access: the version before, table
        "0d0b000000", "0700000000000000", "010078",
        // set policy: at once, adaptive, milliseconds, budget
        "0c2f000000", "01", "01", "8403000000000000", "0300000000000000", "3c00000000000000",
        "0100", "435a4b", "f4010000000000000000000000000000",
        // append: journal, class, on refusal, author, 2 entries and their bytes, no witnesses
        "017d000000", "016a000000", "02000000", "6e000000",
        "0137000000", "0102006b31ce25350102",
        "01435a4b050000000000000006", "53454e444552",
        "02435a4b050000000000000002", "4142",
        "00", "00", "00000000",
        "0137000000", "0102006b32ce25350102",
        "01435a4b060000000000000006", "53454e444552",
        "02435a4b060000000000000002", "4344",
        "00", "00", "00000000",
        "0000",
    ]
    .concat();
    assert_eq!(hex(&proposal()), expected);
}

#[test]
fn a_proposal_reads_back() {
    let bytes = proposal();
    let view = ProposalView::parse(&bytes).unwrap();
    assert_eq!((view.header(), view.command_count()), (HEADER, 17));
    let commands: Vec<_> = view.commands().map(Result::unwrap).collect();
    for (read, written) in commands.iter().zip(all_commands()) {
        assert_eq!(read, &CommandView::Other(written));
    }
    let Some(CommandView::Append(append)) = commands.last() else { panic!("{commands:?}") };
    assert_eq!((append.journal(), append.entry_count()), ("j", 2));
    assert_eq!(append.class(), DurabilityClass::Unspecified);
    let keys: Vec<_> = append.entries().map(|entry| entry.unwrap().key()).collect();
    assert_eq!(keys, ["k1", "k2"]);
}

#[test]
fn every_truncation_and_every_other_version_is_an_error() {
    let bytes = proposal();
    for cut in 0..bytes.len() {
        assert!(ProposalView::parse(&bytes[..cut]).is_err(), "cut at {cut}");
    }
    assert!(ProposalView::parse(&[&bytes[..], &[0]].concat()).is_err());
    let mut other = bytes.to_vec();
    other[0] = 2;
    let error = ProposalView::parse(&other).unwrap_err();
    assert_eq!(error, CanonicalError::Version { what: "proposal", found: 2 });
}

#[test]
fn requests_are_refused_with_their_field() {
    let ok = || request("j", vec![payment("k", "AB", 5)]);
    let cases: Vec<(AppendRequest, Reason, &str)> = vec![
        (request("", vec![payment("k", "AB", 5)]), Reason::JournalNameInvalid, "journal"),
        (request("J", vec![payment("k", "AB", 5)]), Reason::JournalNameInvalid, "journal"),
        (request("_drills", vec![payment("k", "AB", 5)]), Reason::JournalReserved, "journal"),
        (request("j", vec![]), Reason::RequestEmpty, "entries"),
        (request("j", vec![payment("k", "AB", 5); 8_193]), Reason::RequestTooLarge, "entries"),
        (
            request("j", (0..70).map(|at| large(&format!("k{at}"))).collect()),
            Reason::RequestTooLarge,
            "entries",
        ),
        (AppendRequest { durability_class: 7, ..ok() }, Reason::ClassInvalid, "durability_class"),
        (
            request("j", vec![payment("k", "AB", 5), payment("l", "AB", 0)]),
            Reason::AmountInvalid,
            "entries[1].postings[0].amount",
        ),
        (request("j", vec![payment("", "AB", 5)]), Reason::KeyInvalid, "entries[0].key"),
    ];
    for (request, reason, field) in cases {
        let refusal = PreparedCommand::append(&request).unwrap_err();
        assert_eq!((refusal.reason, refusal.field.as_str()), (reason, field), "{refusal}");
    }
    assert_eq!(
        PreparedCommand::append(&request("j", vec![payment("k", "AB", 5); 8_192])).unwrap().entry_count(),
        8_192
    );
    assert_eq!(
        PreparedCommand::append(&AppendRequest { durability_class: 1, ..ok() }).unwrap().journal(),
        Some("j")
    );
    for (asked, default, class) in
        [(0, Class::Geo, Class::Geo), (1, Class::Geo, Class::Geo), (2, Class::City, Class::Geo)]
    {
        let prepared = PreparedCommand::append(&AppendRequest { durability_class: asked, ..ok() }).unwrap();
        let alone = if asked == 2 { Class::Geo } else { Class::City };
        assert_eq!(prepared.class(|_| None), alone, "there is no such journal yet");
        assert_eq!(prepared.class(|_| Some(default)), class, "never weaker than the journal's");
        assert_eq!(prepared.class(|_| unreachable!()), class, "which does not change");
    }
    let system = request("_drills", vec![payment("k", "AB", 5)]);
    assert_eq!(PreparedCommand::system_append(&system.into(), "").unwrap().entry_count(), 1);
}

fn large(key: &str) -> tercet_proto::v1::Entry {
    tercet_proto::v1::Entry { payload: vec![1; 64 * 1024].into(), ..payment(key, "AB", 5) }
}

#[test]
fn commands_are_refused_with_their_field() {
    let cases = [
        (Command::MapJournal { name: "no such name".into() }, Reason::JournalNameInvalid, "name"),
        (Command::CreateJournal(settings("")), Reason::JournalNameInvalid, "name"),
        (
            Command::FormCluster { cluster_id: [0; 16], topology: agreed(0) },
            Reason::RequestMalformed,
            "groups",
        ),
    ];
    for (command, reason, field) in cases {
        let refusal = PreparedCommand::new(&command).unwrap_err();
        assert_eq!((refusal.reason, refusal.field.as_str()), (reason, field));
    }
}

proptest! {
    #[test]
    fn reading_any_bytes_never_panics(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let mut damaged = proposal().to_vec();
        for (at, byte) in damage {
            let at = at.index(damaged.len());
            damaged[at] = byte;
        }
        for bytes in [bytes, damaged] {
            let Ok(view) = ProposalView::parse(&bytes) else { continue };
            for command in view.commands() {
                if let Ok(CommandView::Append(append)) = command {
                    append.entries().for_each(drop);
                }
            }
        }
    }
}

/// Regression: with a full disk the leader refused every command that names a journal, also the entries of `_audit`. Without those no operator's
/// call is carried out, so nobody could replace a member or shut out a stolen certificate.
#[test]
fn the_clusters_own_records_are_not_a_clients() {
    let payments = request("j", vec![payment("k", "AB", 5)]);
    let audit = request("_audit", vec![payment("k", "AB", 5)]);
    assert!(PreparedCommand::append(&payments).unwrap().is_clients());
    assert!(!PreparedCommand::system_append(&audit.into(), "").unwrap().is_clients());
    for (command, is_clients) in [
        (Command::CreateJournal(settings("j")), true),
        (Command::MapJournal { name: "j".into() }, true),
        (Command::CreateJournal(settings("_audit")), false),
        // After a takeover.
        (Command::AdoptJournal { name: "j".into(), group: 0 }, false),
        (register(1, 7), false),
    ] {
        assert_eq!(PreparedCommand::new(&command).unwrap().is_clients(), is_clients, "{command:?}");
    }
}
