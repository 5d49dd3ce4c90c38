//! The rules of level 4: conditions on an append, and unique references.

use tercet_proto::canonical::{EntryHasher, EntryView, encode_entry};
use tercet_proto::reason::Reason;
use tercet_proto::v1::account_rule::{Role, Status};
use tercet_proto::v1::append_request::OnRefusal;
use tercet_proto::v1::condition::{self, AccountUnchanged, BalanceAtLeast};
use tercet_proto::v1::entry::{Body, Kind};
use tercet_proto::v1::link::Relation;
use tercet_proto::v1::posting::Side;
use tercet_proto::v1::{AccountRule, Amendment, AppendRequest, Condition, Entry, Link, References};

use super::support::{Replica, payment, request};
use crate::ledger::{EntryOutcome, Outcome, PreparedCommand};
use crate::records::Tie;

const BOOKED: Option<Reason> = None;
const DUPLICATE: Option<Reason> = Some(Reason::KeyConflict);

/// Returns why a request, or its last entry, is refused. `target` is what its first entry links to.
pub(super) fn send(replica: &mut Replica, request: &AppendRequest, target: Option<&Entry>) -> Option<Reason> {
    let (mut command, mut builder) = (PreparedCommand::append(request).unwrap(), replica.builder());
    if let Some(target) = target {
        let mut bytes = Vec::new();
        encode_entry(target, &mut bytes).unwrap();
        command = command.with_witnesses(&[(0, EntryView::parse(&bytes).unwrap().0.content())]).unwrap();
    }
    builder.push_prepared(&command);
    match replica.apply(Some(builder.finish())).pop().unwrap() {
        Outcome::Appended { entries, .. } => match entries.last().unwrap() {
            EntryOutcome::New { result, .. } => result.refused().map(|refused| refused.reason),
            EntryOutcome::Conflict { .. } | EntryOutcome::Doubt { .. } => DUPLICATE,
            _ => BOOKED,
        },
        Outcome::Refused(refusal) => Some(refusal.reason),
        other => panic!("{other:?}"),
    }
}

pub(super) fn append(replica: &mut Replica, entry: &Entry) -> Option<Reason> {
    send(replica, &request("j", vec![entry.clone()]), None)
}

pub(super) fn control(key: &str, kind: Kind, body: Body) -> Entry {
    Entry { kind: kind.into(), body: Some(body), postings: Vec::new(), ..payment(key, "B", 1) }
}

pub(super) fn declare(replica: &mut Replica, rule: AccountRule) {
    let entry =
        control(&format!("declare{}", replica.log.len()), Kind::Account, Body::Account(Box::new(rule)));
    assert_eq!(append(replica, &entry), BOOKED);
}

fn declare_alias(replica: &mut Replica, name: &str, participant: &str) {
    let (account, participant) = (Tie::Alias.account(name, participant), participant.into());
    let (role, status) = (Role::Internal.into(), Status::Frozen.into());
    declare(replica, AccountRule { account, participant, role, status, ..Default::default() });
}

/// A journal with unique references. Bank A has the accounts A1 and A2, and each other bank one account with its own name.
pub(super) fn house() -> Replica {
    let mut replica = Replica::with_journal();
    let amendment = Amendment { unique_references: true, ..Default::default() };
    assert_eq!(
        append(&mut replica, &control("rule", Kind::Amendment, Body::Amendment(Box::new(amendment)))),
        BOOKED
    );
    for account in ["A1", "A2", "B", "C", "D"] {
        let (participant, role) = (account[..1].into(), Role::Position.into());
        declare(
            &mut replica,
            AccountRule { account: account.into(), participant, role, ..Default::default() },
        );
    }
    replica
}

/// A payment of 100 to B. Equal numbers give equal UETRs.
pub(super) fn paid(key: &str, from: &str, uetr: u8) -> Entry {
    let uetr = format!("7e2ce700-0000-4000-8000-{uetr:012}");
    let mut entry =
        Entry { references: Some(References { uetr, ..Default::default() }), ..payment(key, "B", 100) };
    entry
        .postings
        .iter_mut()
        .filter(|posting| posting.side() == Side::Debit)
        .for_each(|debit| debit.account = from.into());
    entry
}

/// Posts, voids, reverses or returns a tenth of `target`, with its references.
pub(super) fn link(replica: &mut Replica, relation: Relation, target: &Entry, id: &str) -> Option<Reason> {
    let mut entry = Entry { key: format!("about{}", replica.log.len()), ..target.clone() };
    entry.references.as_mut().unwrap().instruction_id = id.into();
    match relation {
        Relation::Posts => entry.set_kind(Kind::Post),
        Relation::Voids => (entry.kind, entry.postings) = (Kind::Void.into(), Vec::new()),
        _ => {
            entry.set_kind(Kind::Reversal);
            entry.postings.iter_mut().for_each(|posting| posting.side = 3 - posting.side);
        }
    }
    entry
        .postings
        .iter_mut()
        .filter(|_| relation != Relation::Reverses)
        .for_each(|posting| posting.amount /= 10);
    let content_hash = EntryHasher::of(target).unwrap().content_hash().to_vec().into();
    entry.link = Some(Box::new(Link { relation: relation.into(), key: target.key.clone(), content_hash }));
    send(replica, &request("j", vec![entry]), Some(target))
}

#[test]
fn a_participant_pays_a_uetr_once_from_any_account_and_after_a_restart() {
    let mut replica = house();
    assert_eq!(append(&mut replica, &paid("first", "A1", 1)), BOOKED);
    for round in 0..3 {
        assert_eq!(append(&mut replica, &paid("first", "A1", 1)), BOOKED, "a replay");
        assert_eq!(append(&mut replica, &paid("second", "A2", 1)), DUPLICATE, "{round}");
        if round == 1 {
            replica.checkpoint();
        }
        replica.restart();
    }
    assert_eq!(append(&mut replica, &paid("second", "A2", 2)), BOOKED, "a duplicate uses up no key");
    assert_eq!(append(&mut replica, &paid("passed on", "C", 1)), BOOKED);
}

#[test]
fn true_payments_that_share_a_uetr_have_a_way_in() {
    let mut replica = house();
    let legs = |name: &str, uetr| {
        request("j", vec![paid(name, "A1", uetr), paid(&format!("{name}-fee"), "A1", uetr)])
    };
    assert_eq!(send(&mut replica, &legs("both", 1), None), BOOKED);
    let recorded = AppendRequest { on_refusal: OnRefusal::Record.into(), ..legs("apart", 2) };
    assert_eq!(send(&mut replica, &recorded, None), DUPLICATE);

    let mut unbalanced = legs("refused", 3);
    unbalanced.entries[1].postings.iter_mut().for_each(|posting| posting.currency = "XAU".into());
    assert!(send(&mut replica, &unbalanced, None).is_some());
    let first = paid("first", "A1", 3);
    assert_eq!(append(&mut replica, &first), BOOKED, "a refused request claims nothing");

    let seq = replica.ledger.journal("j").unwrap().head.seq;
    assert_eq!(link(&mut replica, Relation::Reverses, &first, ""), BOOKED);
    let resent = |key, repeats_references_of| AppendRequest {
        repeats_references_of,
        ..request("j", vec![paid(key, "A1", 3)])
    };
    assert_eq!(send(&mut replica, &resent("again", vec![]), None), DUPLICATE);
    assert_eq!(send(&mut replica, &resent("again", vec![seq]), None), BOOKED);
    assert_eq!(send(&mut replica, &resent("thrice", vec![seq]), None), DUPLICATE, "the way in is taken once");
}

#[test]
fn a_hold_keeps_its_uetr_unless_it_ends_with_nothing_posted() {
    for (end, afterwards) in [(Relation::Posts, DUPLICATE), (Relation::Voids, BOOKED)] {
        let mut replica = house();
        let hold = Entry { kind: Kind::Hold.into(), ..paid("hold", "A1", 1) };
        assert_eq!(append(&mut replica, &hold), BOOKED);
        assert_eq!(append(&mut replica, &paid("payment", "A1", 1)), DUPLICATE);
        assert_eq!(link(&mut replica, end, &hold, ""), BOOKED);
        replica.checkpoint();
        replica.restart();
        assert_eq!(append(&mut replica, &paid("payment", "A1", 1)), afterwards, "{end:?}");
        assert_eq!(append(&mut replica, &paid("third", "A1", 1)), DUPLICATE, "{end:?}");
    }
}

#[test]
fn a_post_claims_a_uetr_that_its_hold_lacks() {
    let mut replica = house();
    assert_eq!(append(&mut replica, &paid("first", "A1", 1)), BOOKED);
    let hold = Entry { kind: Kind::Hold.into(), references: None, ..paid("hold", "A1", 0) };
    assert_eq!(append(&mut replica, &hold), BOOKED);
    let content_hash = EntryHasher::of(&hold).unwrap().content_hash().to_vec().into();
    let link = Some(Box::new(Link { relation: Relation::Posts.into(), key: hold.key.clone(), content_hash }));
    for (uetr, expected) in [(1, DUPLICATE), (2, BOOKED)] {
        let post = Entry { kind: Kind::Post.into(), link: link.clone(), ..paid("post", "A1", uetr) };
        assert_eq!(send(&mut replica, &request("j", vec![post]), Some(&hold)), expected);
    }
    assert_eq!(append(&mut replica, &paid("second", "A2", 2)), DUPLICATE);
}

#[test]
fn a_branch_without_an_account_takes_no_posting() {
    let mut replica = house();
    let (participant, role) = ("EEEECNBJ".into(), Role::Position.into());
    declare(&mut replica, AccountRule { account: "E".into(), participant, role, ..Default::default() });
    let unknown = Some(Reason::AccountUnknown);
    for (name, expected) in [("EEEECNBJXXX", unknown), ("EEEECNBJ001", unknown), ("FFFFCNBJ001", BOOKED)] {
        assert_eq!(append(&mut replica, &paid(name, name, 1)), expected, "{name}");
    }
}

#[test]
fn the_id_of_a_return_is_used_once_for_its_payment() {
    let mut replica = house();
    let payments = [paid("one", "A1", 1), paid("other", "A1", 2)];
    payments.iter().for_each(|payment| assert_eq!(append(&mut replica, payment), BOOKED));
    for (of, id, expected) in [
        (0, "R1", BOOKED),
        (0, "R1", DUPLICATE),
        (0, "R2", BOOKED),
        (1, "R1", BOOKED),
        (0, "", BOOKED),
        (0, "", BOOKED),
    ] {
        assert_eq!(link(&mut replica, Relation::Returns, &payments[of], id), expected, "{of} {id}");
    }
}

#[test]
fn an_alias_takes_no_posting_and_its_participant_inherits_its_references() {
    let mut replica = house();
    assert_eq!(append(&mut replica, &paid("before", "D", 1)), BOOKED);
    for name in ["D", "1021"] {
        declare_alias(&mut replica, name, "C");
        assert_eq!(append(&mut replica, &paid("as alias", name, 2)), Some(Reason::AccountUnknown), "{name}");
    }
    assert_eq!(append(&mut replica, &paid("after", "C", 1)), DUPLICATE);
}

#[test]
fn a_request_is_booked_only_if_its_conditions_hold_just_before_it() {
    use condition::Kind::{AccountUnchanged as Unchanged, BalanceAtLeast as AtLeast, KeyUnused};
    let (account, currency) = (|| "B".to_owned(), || "CZK".to_owned());
    let at_least = |amount| AtLeast(BalanceAtLeast { account: account(), currency: currency(), amount });
    let unchanged = |credits: &str| {
        Unchanged(AccountUnchanged {
            account: account(),
            currency: currency(),
            debits: String::new(),
            credits: credits.into(),
        })
    };
    let hash = EntryHasher::of(&payment("old", "B", 100)).unwrap().content_hash().to_vec();
    let kept = |key: &str, seq, content_hash| {
        condition::Kind::EntryKept(condition::EntryKept { key: key.into(), seq, content_hash })
    };
    for (kind, holds) in [
        (kept("old", 1, hash.clone().into()), true),
        (kept("old", 2, hash.clone().into()), false),
        (kept("old", 1, vec![0; 32].into()), false),
        (kept("other", 1, hash.clone().into()), false),
        (KeyUnused("new".into()), true),
        (KeyUnused("old".into()), false),
        (at_least(100), true),
        (at_least(101), false),
        (unchanged("100"), true),
        (unchanged(""), false),
    ] {
        let mut replica = Replica::with_journal();
        replica.append(vec![payment("old", "B", 100)]);
        let conditional = AppendRequest {
            conditions: vec![Condition { kind: Some(kind.clone()) }],
            on_refusal: OnRefusal::RefuseAllConditional.into(),
            ..request("j", vec![payment("new", "B", 1)])
        };
        // The second time it is a replay, whose conditions are not judged.
        for _ in 0..2 {
            assert_eq!(
                send(&mut replica, &conditional, None),
                (!holds).then_some(Reason::ConditionFailed),
                "{kind:?}"
            );
        }
        assert_eq!(
            append(&mut replica, &payment("new", "B", 2)),
            holds.then_some(Reason::KeyConflict),
            "{kind:?}"
        );
    }
}
