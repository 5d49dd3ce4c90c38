//! Tests of a node's state in its epoch and of the takeover record.

use proptest::prelude::*;
use tercet_storage::LogPoint;

use super::*;

fn record(follows: Epoch) -> Record {
    let last = LogPoint { term: 3, index: 40 };
    Record {
        cluster_id: [7; 16],
        follows,
        made_at_us: 1_700_000_000_000_000,
        survivors: vec![Survivor { node: 5, incarnation: 99 }],
        lost_zones: vec!["a".into(), "b".into()],
        left_out: Vec::new(),
        losses: Vec::new(),
        confirmed_by: Vec::new(),
        groups: vec![Start {
            last,
            committed: 38,
            term: 1_003,
            voters: vec![5],
            contact: Contact::default(),
        }],
    }
}

#[test]
fn epochs_are_ordered_by_number_and_fork_by_id() {
    let second = record(Epoch::FIRST).epoch();
    assert_eq!((second.number, Epoch::FIRST.relation_of(&second)), (2, Relation::Later));
    assert_eq!(second.relation_of(&Epoch::FIRST), Relation::Former);
    assert_eq!(second.relation_of(&second), Relation::Same);
    let other = Record { made_at_us: 1, ..record(Epoch::FIRST) }.epoch();
    assert_eq!(second.relation_of(&other), Relation::Forked);
    // A voter that was left out may have taken over alone before it was lost. It is fenced all the same when it returns.
    let forced = Record { left_out: vec![6], ..record(Epoch::FIRST) }.epoch();
    assert_eq!(second.relation_of(&forced), Relation::Later);
}

#[test]
fn a_node_comes_to_stand_only_as_the_table_says() {
    let (first, fixed) = (State::FIRST, record(Epoch::FIRST));
    let chosen = fixed.clone().choices();
    let pledged = first.pledge(chosen.clone(), (1, 5)).expect("a member may pledge");
    assert_eq!(pledged.pledge(chosen.clone(), (1, 5)).as_ref(), Ok(&pledged), "twice is once");
    assert!(pledged.pledge(chosen.clone(), (1, 4)).is_err(), "a lesser takeover");
    assert_eq!(pledged.pledge(chosen.clone(), (2, 4)).unwrap().ballot, (2, 4), "a greater one");
    assert_eq!(pledged.abort(), Ok(State { ballot: (1, 5), ..first.clone() }), "what was pledged stays void");
    assert!(first.abort().is_err() && first.adopt(fixed.clone()).is_err(), "only who has pledged");
    let adopting = pledged.adopt(fixed.clone()).expect("its record");
    assert_eq!(adopting.epoch, fixed.epoch(), "the epoch rises before the logs are written");
    assert!(adopting.abort().is_err() && adopting.pledge(chosen.clone(), (9, 9)).is_err(), "too late");
    let second = adopting.begin();
    assert_eq!(second, State::of(fixed.clone()));
    assert_eq!(second.lost_zones(), ["a", "b"]);
    assert!(second.pledge(chosen.clone(), (9, 9)).is_err(), "what was chosen in an epoch that is over");

    let losses = vec![Loss { group: 0, after: 12 }];
    let shortened = first.pledge(Record { losses, ..chosen.clone() }, (1, 5)).expect("a member may pledge");
    assert!(shortened.abort().is_err(), "its log may have lost what it acknowledged in this epoch");
    assert!(shortened.pledge(chosen.clone(), (2, 5)).is_err(), "a takeover that does not say so");
    let after = |after| Record { losses: vec![Loss { group: 0, after }], ..chosen.clone() };
    assert!(shortened.pledge(after(13), (2, 5)).is_err(), "one that would keep an entry that is gone");
    assert!(shortened.pledge(after(11), (2, 5)).is_ok(), "the disk has lost more since");

    let fenced = first.fence(&fixed).expect("a later epoch");
    assert_eq!((fenced.epoch, fenced.standing), (Epoch::FIRST, Standing::Fenced));
    assert!(
        fenced.pledge(chosen, (9, 9)).is_err() && fenced.fence(&record(second.epoch)).is_none(),
        "for good"
    );
    assert!(second.fence(&fixed).is_none(), "by its own epoch's record");
    assert!(adopting.fence(&record(second.epoch)).is_none());
}

/// A fenced node goes on only in an epoch above the one that has fenced it, and only if it has pledged to that takeover.
#[test]
fn a_fenced_node_may_end_the_epoch_that_has_fenced_it() {
    let second = record(Epoch::FIRST);
    let fenced = State::FIRST.fence(&second).expect("a later epoch");
    let revival = Record { left_out: vec![5], ..record(second.epoch()) };
    assert!(fenced.adopt(revival.clone()).is_err(), "it has not pledged");
    let pledged = fenced.pledge(revival.clone().choices(), (1, 1)).expect("it ends epoch 2");
    assert_eq!(pledged.fenced_by(), Some(&second), "it stays fenced until the record is fixed");
    assert!(pledged.pledge(revival.clone().choices(), (0, 9)).is_err(), "a lesser takeover");
    let stale = Record { left_out: vec![5], ..record(Epoch::FIRST) };
    assert!(pledged.adopt(stale).is_err(), "a takeover of the epoch that is over");
    assert_eq!(pledged.adopt(revival.clone()).map(|state| state.epoch.number), Ok(4));
    assert!(State::of(second).fence(&revival).is_some(), "it fences those that went on meanwhile");
}

/// Of two takeovers with the same number, exactly one fences the other.
#[test]
fn a_fork_ends_with_the_later_takeover() {
    let earlier = record(Epoch::FIRST);
    let later = Record { made_at_us: earlier.made_at_us + 1, ..earlier.clone() };
    assert!(State::of(earlier.clone()).fence(&later).is_some());
    assert!(State::of(later).fence(&earlier).is_none());
    let rival = Record { lost_zones: vec!["c".into()], ..earlier.clone() };
    assert_ne!(earlier.supersedes(&rival), rival.supersedes(&earlier), "made in the same microsecond");
}

/// With two survivors, each group continues from the greatest log end, whichever survivor has it.
#[test]
fn a_record_carries_on_what_is_greatest() {
    let start = |node: u64, term: u64, index: u64, voted: u64, contact_us: i64| Start {
        last: LogPoint { term, index },
        committed: index - 1,
        term: voted + 1_000,
        voters: vec![node],
        contact: Contact { quorum_us: contact_us, echoed_us: contact_us, ..Contact::default() },
    };
    let said = [
        vec![start(5, 3, 40, 3, 7), start(5, 2, 9, 4, 1)],
        vec![start(6, 2, 60, 5, 6), start(6, 2, 8, 2, 9)],
    ];
    let survivors = vec![Survivor { node: 5, incarnation: 9 }, Survivor { node: 6, incarnation: 8 }];
    let fixed = Record { survivors, ..record(Epoch::FIRST) }.fixed(1, &said);
    let told: Vec<_> = fixed
        .groups
        .iter()
        .map(|start| (start.last.term, start.last.index, start.term, start.contact.quorum_us))
        .collect();
    assert_eq!(told, [(3, 40, 1_005, 7), (2, 9, 1_004, 9)]);
    assert!(fixed.groups.iter().all(|start| start.voters == [5, 6]));
}

/// Regression: a node forgot that another one had its pledge as soon as it led a takeover itself, and aborted although the other one had fixed
/// the record.
#[test]
fn a_node_remembers_who_may_have_fixed_a_record_that_rests_on_it() {
    let chosen = record(Epoch::FIRST).choices();
    let asked = State::FIRST.pledge(chosen.clone(), (1, 6)).expect("a member may pledge");
    let leads = asked.pledge(chosen.clone(), (2, 5)).expect("a greater one");
    assert_eq!((leads.ballot, leads.pledged_to.as_slice()), ((2, 5), &[6, 5][..]));
    assert_eq!(leads.abort().map(|member| member.pledged_to), Ok(Vec::new()), "it has asked all of them");
    assert!(leads.adopt(record(Epoch::FIRST)).expect("its record").pledged_to.is_empty(), "another epoch");
}

/// Regression: a survivor that had the record already asked for a new approval instead of handing it over.
#[test]
fn what_was_judged_once_needs_no_approval_again() {
    let (fixed, chosen) = (record(Epoch::FIRST), record(Epoch::FIRST).choices());
    let pledged = State::FIRST.pledge(chosen.clone(), (1, 5)).expect("a member may pledge");
    let other = Record { left_out: vec![6], ..chosen.clone() };
    assert!(!State::FIRST.has_judged(&chosen) && !pledged.has_judged(&other));
    assert!(pledged.has_judged(&chosen));
    assert!(State::of(fixed.clone()).has_judged(&other), "the record says what was judged");
    assert!(!State::FIRST.fence(&chosen).expect("a later epoch").has_judged(&chosen), "it was left out");
    assert!(!State::of(fixed.clone()).has_judged(&Record { follows: fixed.epoch(), ..chosen }));
}

#[test]
fn a_record_reads_back_and_nothing_else_does() {
    let bytes = record(Epoch::FIRST).encode();
    assert_eq!(Record::decode(&bytes).as_ref(), Ok(&record(Epoch::FIRST)));
    for length in 0..bytes.len() {
        assert!(Record::decode(&bytes[..length]).is_err(), "{length} bytes of it");
    }
    assert!(Record::decode(&[&bytes[..], &[0]].concat()).is_err());
}

proptest! {
    #[test]
    fn reading_any_bytes_never_panics(mut bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = Record::decode(&bytes);
        bytes.splice(0..0, *b"TCTK\x01");
        let _ = Record::decode(&bytes);
    }
}
