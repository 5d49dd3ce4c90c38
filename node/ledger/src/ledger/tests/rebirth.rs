//! Tests of the command that passes a restored log to a new cluster.

use super::support::{Replica, agreed, payment, register, settings, takeover};
use crate::epoch::{Epoch, Record};
use crate::ledger::{
    AccessText, Command, CommandView, Outcome, Preference, PreparedCommand, ProposalView, Rebirth,
    stored_rebirth,
};
use crate::placement::{Budget, Policy};

const OLD: [u8; 16] = [7; 16];
const NEW: [u8; 16] = [9; 16];

fn rebirth(access: Option<&str>, journals: &[(&str, u32)]) -> Command {
    let mut topology = *agreed(3);
    topology.name = "copy".into();
    let journals = journals.iter().map(|(name, group)| ((*name).to_owned(), *group)).collect();
    Command::Rebirth(Box::new(Rebirth {
        cluster_id: NEW,
        topology,
        access: access.map(Into::into),
        journals,
    }))
}

/// The history of a cluster at level 1 that has said all that it can about itself.
fn original(group: u32) -> Replica {
    let mut replica = Replica::of_group(group);
    for command in [
        Command::FormCluster { cluster_id: OLD, topology: agreed(3) },
        register(1, 11),
        Command::MapJournal { name: "j".into() },
        Command::MapJournal { name: "never-made".into() },
        Command::CreateJournal(settings("j")),
        Command::SetAccess { follows: 0, toml: "old".into() },
        Command::SetPreference(Preference { first: "b".into(), avoided: String::new() }),
        Command::SetOperation { id: 1, lasts_ms: 60_000, what: "a drill".into() },
        Command::SetPolicy { policy: Policy { adaptive: true, ..Policy::default() }, at_once: true },
        Command::SetRegime {
            reason: "lost".into(),
            degraded: Some(Budget { entries: 9, seconds: 9, ..Budget::default() }),
        },
        Command::OpenEpoch(Box::new(takeover(Epoch::FIRST))),
    ] {
        replica.command(&command);
    }
    replica.append(vec![payment("a", "AB", 5)]);
    assert!(replica.ledger.is_alone() && replica.ledger.regime().degraded().is_some());
    replica
}

#[test]
fn a_rebirth_keeps_the_journals_and_nothing_of_the_former_cluster() {
    for (group, access) in [(0, None), (0, Some("new")), (2, None)] {
        let mut digests = Vec::new();
        for has_checkpoint_before in [false, true] {
            let mut replica = original(group);
            let head = replica.ledger.journal("j").unwrap().head();
            assert_eq!((replica.ledger.epoch_in(OLD), replica.ledger.epoch_in(NEW)), (2, 1));
            if has_checkpoint_before {
                replica.checkpoint();
            }
            let at = replica.log.len() as u64;
            replica.command(&rebirth(access, &[]));
            digests.push(replica.ledger.digest().unwrap());
            replica.checkpoint();
            replica.restart();
            let ledger = &replica.ledger;
            digests.push(ledger.digest().unwrap());
            assert_eq!(
                (ledger.reborn_at(), stored_rebirth(group, &*replica.index)),
                (Some(at), Ok(Some(at)))
            );
            assert_eq!(ledger.journal("j").unwrap().head(), head);
            assert_eq!(ledger.locate_key("j", "a"), Ok(Some(1)));
            assert_eq!((ledger.epoch(), ledger.is_alone(), ledger.registered(1)), (1, false, None));
            assert!(ledger.policies().in_force().is_none() && ledger.regime().degraded().is_none());
            let table = access.map(|toml| AccessText { version: at, toml: toml.into() });
            assert_eq!(*ledger.access(), table.unwrap_or_default());
            let cluster = ledger.cluster().map(|cluster| {
                assert_eq!(cluster.operations, Default::default());
                (cluster.id, cluster.version, cluster.level, cluster.topology.name.as_str())
            });
            assert_eq!(cluster, (group == 0).then_some((NEW, at, 2, "copy")));
        }
        assert!(digests.iter().all(|digest| *digest == digests[0]), "checkpoints make no difference");
    }
}

#[test]
fn the_new_cluster_uses_the_same_node_ids_and_epoch_numbers_again() {
    let mut replica = original(0);
    replica.checkpoint();
    replica.command(&rebirth(None, &[]));
    let registered = replica.command(&register(1, 22));
    assert_eq!(registered, Outcome::NodeRegistered { node_id: 1, incarnation: 22, new: true });
    let record = Record { cluster_id: NEW, ..takeover(Epoch::FIRST) };
    replica.command(&Command::OpenEpoch(Box::new(record)));
    replica.checkpoint();
    replica.restart();
    assert_eq!((replica.ledger.epoch_in(NEW), replica.ledger.registered_incarnation(1)), (2, Some(22)));
}

#[test]
fn journals_are_mapped_to_the_groups_that_hold_them() {
    let mut replica = original(0);
    replica.command(&rebirth(None, &[("late", 2), ("never-made", 2)]));
    let mapped = ["j", "late", "never-made"].map(|name| replica.ledger.mapped_group(name));
    assert_eq!(mapped, [Some(0), Some(2), Some(2)]);
    let next = replica.command(&Command::MapJournal { name: "next".into() });
    assert_eq!(next, Outcome::JournalMapped { name: "next".into(), group: 1, new: true });
}

#[test]
fn a_rebirth_has_the_bytes_that_the_wire_format_states() {
    let command = rebirth(Some("t"), &[("j", 2)]);
    let mut builder = Replica::new().builder();
    builder.push(&command).unwrap();
    let bytes = builder.finish();
    let body = [&NEW[..], &[1, 1, 0, b't'], &[1, 0, 0, 0, 1, b'j', 2, 0, 0, 0], &[1, 4], b"copy"].concat();
    assert!(bytes[37] == 18 && bytes[42..].starts_with(&body));
    let read = ProposalView::parse(&bytes).unwrap().commands().next();
    assert_eq!(read, Some(Ok(CommandView::Other(command))));
    let too_long = rebirth(Some(&"#".repeat(1 << 16)), &[]);
    assert!(PreparedCommand::new(&too_long).is_err(), "a table is never cut short");
}

#[test]
fn encryption_is_expected_until_an_operator_or_a_restore_ends_it() {
    let set = |node_id, expected| Command::SetEncryption { node_id, expected };
    let mut replica = original(0);
    for (command, expected) in [
        (set(1, true), [true, false]),
        (set(2, true), [true, true]),
        (register(1, 0), [true, true]),
        (register(1, 77), [true, true]),
        (Command::OpenEpoch(Box::new(takeover(takeover(Epoch::FIRST).epoch()))), [true, true]),
        (set(1, false), [false, true]),
        (rebirth(None, &[]), [false, false]),
    ] {
        replica.command(&command);
        replica.checkpoint();
        replica.restart();
        assert_eq!([1, 2].map(|node| replica.ledger.expects_encryption(node)), expected, "{command:?}");
    }
}

#[test]
fn an_abandoned_history_outlasts_takeovers_restores_and_restarts_until_it_is_closed() {
    use prost::Message as _;
    use tercet_proto::v1::abandoned_history::{Restore, State};
    use tercet_proto::v1::{AbandonedHistory, SalvageReport};

    let record = |replica: &mut Replica, at: usize, state: State| {
        let id = replica.ledger.abandoned().nth(at).unwrap().id.clone();
        let salvage = Some(SalvageReport { present: 7, ..Default::default() });
        let change = AbandonedHistory { id, state: state.into(), salvage, ..Default::default() };
        replica.command(&Command::RecordHistory(change.encode_to_vec()));
    };
    let after_restart = |replica: &mut Replica| -> Vec<_> {
        replica.checkpoint();
        replica.restart();
        replica.ledger.abandoned().map(|one| (one.epoch, one.state(), one.salvage.is_some())).collect()
    };
    let mut replica = original(0);
    replica.command(&Command::RaiseLevel { level: 4, outside: vec![1] });
    assert_eq!(after_restart(&mut replica), [], "a takeover below level 4 opens none");

    let second = Command::OpenEpoch(Box::new(takeover(takeover(Epoch::FIRST).epoch())));
    replica.command(&second);
    record(&mut replica, 0, State::Open);
    replica.command(&second);
    assert_eq!(after_restart(&mut replica), [(2, State::Open, true)]);

    let restore = Restore { cluster_id: NEW.to_vec().into(), ..Default::default() };
    let abandoned = replica.ledger.abandoned_by_restore(restore).unwrap();
    replica.command(&rebirth(None, &[]));
    replica.command(&Command::RecordHistory(abandoned.encode_to_vec()));
    assert_eq!(after_restart(&mut replica), [(2, State::Open, false), (3, State::Open, false)]);

    for (at, state) in
        [(0, State::Salvaged), (0, State::WrittenOff), (1, State::WrittenOff), (1, State::Open)]
    {
        record(&mut replica, at, state);
    }
    assert_eq!(after_restart(&mut replica), [(2, State::Salvaged, true), (3, State::WrittenOff, true)]);
}
