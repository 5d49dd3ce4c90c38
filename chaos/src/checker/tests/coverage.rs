//! Evidence that is missing is not a pass.

use super::*;
use crate::history::Takeover;

const CITY: [&str; 4] = ["a1", "a2", "b1", "b2"];

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// What the checker says about the evidence; empty for a pass.
fn missing(forge: &Forge) -> String {
    let judgement = check(&forge.history(), std::slice::from_ref(&forge.log));
    assert!(judgement.violations.iter().all(|found| found.invariant == "evidence"), "{judgement:#?}");
    assert_eq!(judgement.pass, judgement.violations.is_empty());
    judgement.violations.iter().flat_map(|found| found.messages.clone()).collect::<Vec<_>>().join("; ")
}

#[test]
fn a_history_must_show_an_entry() {
    let mut forge = Forge::new();
    assert_eq!(missing(&forge), "the history has no operation");
    forge.read(1, 0, 5, 0);
    forge.refused(2, 10, 20, "refused");
    forge.unknown(3, 30, None, "found", true);
    assert_eq!(missing(&forge), "no append was acknowledged, and no read has seen an entry");
    forge.read(4, 40, 50, 1);
    assert_eq!(missing(&forge), "");
}

#[test]
fn every_node_needs_a_final_log_unless_it_is_gone() {
    let cases: [(&[&str], &[&str], &str); 7] = [
        (&["a1", "a2", "b1", "b2", "c1"], &[], ""),
        (&CITY, &["c1"], ""),
        (&["c1"], &[], "there is no final log of a1, a2, b1, b2"),
        (&["a1", "a1", "a1", "b1", "c1"], &[], "there is no final log of a2, b2"),
        (&[], &["a1", "a2", "b1", "b2", "c1"], "a final log names no replica"),
        (&CITY, &["c1", "a1"], "a1 is said to be gone, and has a final log"),
        (&CITY, &["c1", "z9"], "a final log names z9, which is not among the header's places"),
    ];
    for (replicas, gone, expected) in cases {
        let mut forge = truth();
        forge.place();
        (forge.log.replicas, forge.log.gone) = (names(replicas), names(gone));
        assert_eq!(missing(&forge), expected, "{replicas:?}, {gone:?}");
    }
    let mut without_places = truth();
    without_places.log.replicas = names(&["c1"]);
    assert_eq!(missing(&without_places), "there is no final log of a1, b1");
}

#[test]
fn a_takeover_excuses_only_the_site_that_it_has_left_out() {
    let mut forge = truth();
    forge.place();
    forge.lines.push(Line::Takeover(Takeover { t: 120, seq: 6 }));
    forge.observe(130, "c1", 3, "leader");
    forge.observe(135, "a1", 2, "leader");
    let mut with = |replicas: &[&str]| {
        forge.log.replicas = names(replicas);
        missing(&forge)
    };
    assert_eq!(with(&CITY), "there is no final log of c1");
    assert_eq!(with(&["a1", "c1"]), "there is no final log of a2, b1, b2");
    assert_eq!(with(&["c1"]), "");
    forge.observe(140, "a1", 3, "follower");
    let Some(Line::Observe(rejoined)) = forge.lines.last_mut() else { panic!("an observation") };
    rejoined.incarnation += 1;
    assert_eq!(missing(&forge), "there is no final log of a1, a2, b1, b2");
}
