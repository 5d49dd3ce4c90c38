//! Judges every set of live nodes of several clusters, and compares with an oracle that shares no code with the product.
//!
//! The statuses are those that nodes send: the leader's word on each class comes from the placement gate's own function.

use std::collections::BTreeSet;

use tercet_health::Class::{City, Geo};
use tercet_health::{Class, Earlier, Safety, Service, Trouble, Verdict};
use tercet_ledger::placement::{Voter, reachable};
use tercet_proto::v1;
use tercet_proto::views::NodeView;

const COMMITTED: u64 = 9_000;

/// What has happened to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Well,
    Dead,
    /// It answers the observer, but not the leader.
    CutOff,
    /// It answers the leader, but not the observer.
    Hidden,
    Behind,
    Full,
}
use Fate::{Behind, CutOff, Dead, Full, Hidden, Well};

/// A node's zone is the first letter of its name, and zones from `c` on are in the remote site. Sets of nodes are bits, the first node lowest.
#[derive(Debug, Clone, Copy)]
struct Shape {
    names: &'static [&'static str],
    old: u32,
    new: u32,
    is_adaptive: bool,
    is_alone: bool,
}

const FIVE: Shape = Shape {
    names: &["a1", "a2", "b1", "b2", "c1"],
    old: 0b11111,
    new: 0b11111,
    is_adaptive: false,
    is_alone: false,
};
const SHAPES: [Shape; 9] = [
    FIVE,
    Shape { is_adaptive: true, ..FIVE },
    // b2 is a learner, and then becomes a voter.
    Shape { old: 0b10111, new: 0b10111, ..FIVE },
    Shape { old: 0b10111, ..FIVE },
    // c1 has taken over, and then two nodes of the city vote again.
    Shape { old: 0b10000, new: 0b10000, is_alone: true, ..FIVE },
    Shape { old: 0b10000, new: 0b10101, is_alone: true, ..FIVE },
    // One zone has a majority by itself.
    Shape { names: &["a1", "a2", "a3", "b1", "c1"], ..FIVE },
    // c2 leaves.
    Shape { names: &["a1", "a2", "b1", "c1", "c2"], new: 0b01111, ..FIVE },
    Shape { names: &["a1", "b1", "c1"], old: 0b111, new: 0b111, ..FIVE },
];

fn ids(set: u32) -> BTreeSet<u64> {
    (0..32).filter(|at| set >> at & 1 == 1).map(|at| at + 1).collect()
}

fn set_of<T>(items: &[T], is_meant: impl Fn(&T) -> bool) -> u32 {
    items.iter().enumerate().filter(|(_, item)| is_meant(item)).map(|(at, _)| 1 << at).sum()
}

impl Shape {
    fn zone(&self, letter: char) -> u32 {
        set_of(self.names, |name| name.starts_with(letter))
    }

    fn has_quorum(&self, nodes: u32) -> bool {
        [self.old, self.new].iter().all(|half| (half & nodes).count_ones() * 2 > half.count_ones())
    }

    /// The oracle: docs/develop/guarantees.md, in bits.
    fn accepts(&self, class: Class, nodes: u32) -> bool {
        let is_placed = |half: &u32| {
            let held = half & nodes;
            let in_one_zone = "abc".chars().any(|zone| held & !self.zone(zone) == 0);
            !in_one_zone && (class == City || self.is_adaptive || held & self.zone('c') != 0)
        };
        self.has_quorum(nodes) && (self.is_alone || [self.old, self.new].iter().all(is_placed))
    }

    fn info(&self, id: u64) -> v1::NodeInfo {
        let name = self.names[usize::try_from(id).expect("few nodes") - 1];
        let site = if name < "c" { "east" } else { "west" };
        v1::NodeInfo {
            id,
            name: name.into(),
            zone: name[..1].into(),
            site: site.into(),
            ..Default::default()
        }
    }

    /// The answers, a while after these fates. The first voter that is well leads, if a majority can elect it.
    fn views(&self, fates: &[Fate]) -> Vec<NodeView> {
        let linked = set_of(fates, |fate| !matches!(fate, Dead | CutOff));
        let fit = ids(set_of(fates, |fate| *fate == Well) & self.new);
        let leader_id = fit.first().copied().filter(|_| self.has_quorum(linked));
        let taking = ids(linked & !set_of(fates, |fate| *fate == Full));
        let class = |class: Class| {
            let voter = |id| Voter::new(id, self.info(id).zone, self.info(id).site);
            let of_half =
                |half| reachable(class, &ids(half).into_iter().map(voter).collect::<Vec<_>>(), &taking).err();
            let is_excused = self.is_alone && self.has_quorum(taking.iter().map(|id| 1 << (id - 1)).sum());
            let unreachable =
                of_half(self.old).or(of_half(self.new)).filter(|_| !is_excused).unwrap_or_default();
            v1::ClassStatus {
                durability_class: v1::DurabilityClass::from(class).into(),
                unreachable,
                ..Default::default()
            }
        };
        let replica = |(node_id, fate): (u64, &Fate)| v1::ReplicaStatus {
            node_id,
            matched_index: if *fate == Behind { 7 } else { COMMITTED },
            last_contact_ms: Some(if matches!(fate, Dead | CutOff) { 60_000 } else { 20 }),
            takes_no_entries: if *fate == Full { "its disk is full" } else { "" }.into(),
            ..Default::default()
        };
        let view = |(id, fate): (u64, &Fate)| {
            let followed = leader_id.filter(|_| *fate != CutOff);
            let mut group = v1::GroupStatus {
                role: "follower".into(),
                leader_id: followed.unwrap_or(0),
                without_quorum_ms: if followed.is_some() { 20 } else { 60_000 },
                committed_index: COMMITTED,
                applied_index: COMMITTED,
                voter_ids: ids(self.old | self.new).into_iter().collect(),
                joining_ids: ids(self.new & !self.old).into_iter().collect(),
                leaving_ids: ids(self.old & !self.new).into_iter().collect(),
                geo_regime: if self.is_adaptive { "adaptive" } else { "required" }.into(),
                alone: self.is_alone,
                ..Default::default()
            };
            if leader_id == Some(id) {
                group.role = "leader".into();
                (group.classes, group.replicas) =
                    (Class::ALL.map(class).into(), (1..).zip(fates).map(replica).collect());
            }
            let info = self.info(id);
            let status =
                v1::NodeStatus { node: info.name.clone(), groups: vec![group], ..Default::default() };
            NodeView {
                info,
                status: if matches!(fate, Dead | Hidden) { Err("no answer".into()) } else { Ok(status) },
            }
        };
        (1..).zip(fates).map(view).collect()
    }

    /// Every way to give each node one of these fates.
    fn all(&self, fates: &[Fate]) -> Vec<Vec<Fate>> {
        let longer = |begun: Vec<Vec<Fate>>, _| {
            begun
                .iter()
                .flat_map(|begun| fates.iter().map(|fate| [begun.as_slice(), &[*fate]].concat()))
                .collect()
        };
        self.names.iter().fold(vec![Vec::new()], longer)
    }

    fn sets(&self) -> std::ops::Range<u32> {
        0..1 << self.names.len()
    }
}

#[test]
fn for_every_set_of_live_nodes_the_verdict_and_the_smallest_losses_are_the_oracles() {
    for (shape, fates) in
        SHAPES.iter().flat_map(|shape| shape.all(&[Well, Dead]).into_iter().map(move |fates| (shape, fates)))
    {
        let (safety, live) = (Safety::of(&shape.views(&fates), None), set_of(&fates, |fate| *fate == Well));
        let voters = shape.old | shape.new;
        let vital = |class| {
            "abc".chars().filter(move |zone| {
                shape.accepts(class, live) && !shape.accepts(class, live & !shape.zone(*zone))
            })
        };
        let is_whole =
            live & voters == voters && shape.old == shape.new && !shape.is_alone && vital(City).count() == 0;
        let expected = match () {
            () if live == 0 => Verdict::Unknown,
            () if !shape.accepts(Geo, live) => Verdict::Refused,
            () if is_whole => Verdict::Safe,
            () => Verdict::Degraded,
        };
        assert_eq!(safety.verdict(), expected, "{shape:?} {fates:?}");
        for class in Class::ALL {
            let fatal =
                shape.sets().filter(|lost| shape.accepts(class, live) && !shape.accepts(class, live & !lost));
            let fewest = fatal.clone().map(u32::count_ones).min();
            let names = |lost| ids(lost).into_iter().map(|id| shape.info(id).name).collect::<Vec<_>>();
            let smallest: BTreeSet<_> =
                fatal.filter(|lost| Some(lost.count_ones()) == fewest).map(names).collect();
            let found = safety.smallest_losses(class);
            assert_eq!(BTreeSet::from_iter(found.nodes), smallest, "{class} {shape:?} {fates:?}");
            assert_eq!(found.zones.concat(), String::from_iter(vital(class)), "{class} {shape:?} {fates:?}");
        }
    }
}

#[test]
fn whatever_has_happened_to_the_nodes_only_what_the_oracle_can_spare_is_spared() {
    let mut spared = 0;
    for shape in &SHAPES {
        for fates in shape.all(&[Well, CutOff, Hidden, Behind, Full]) {
            let safety = Safety::of(&shape.views(&fates), None);
            let fit = set_of(&fates, |fate| matches!(fate, Well | Hidden));
            let taking = fit | set_of(&fates, |fate| *fate == Behind);
            let Some(leader) = &safety.groups[0].leader else {
                assert!(
                    safety.verdict() > Verdict::Degraded && safety.spares(&ids(1)) != Some(true),
                    "{shape:?} {fates:?}"
                );
                continue;
            };
            let leads = set_of(shape.names, |name| name == leader);
            for class in Class::ALL {
                let is_refused = safety.service(class).verdict() == Verdict::Refused;
                assert_eq!(is_refused, !shape.accepts(class, taking), "{class} {shape:?} {fates:?}");
            }
            let needed = if shape.accepts(Geo, taking) { Geo } else { City };
            for lost in shape.sets() {
                let (left, zone) =
                    ((shape.old | shape.new) & !lost, shape.zone(leader.chars().next().expect("a zone")));
                let successors = if left & zone & fit == 0 { left } else { left & zone };
                let may_be_full = lost & leads != 0 && successors & set_of(&fates, |fate| *fate == Full) != 0;
                let expected = shape.accepts(needed, fit & !lost) && !may_be_full;
                assert_eq!(safety.spares(&ids(lost)), Some(expected), "without {lost:b} {shape:?} {fates:?}");
                spared += u32::from(expected);
            }
        }
    }
    assert!(spared > 10_000, "{spared}");
}

fn node(views: &mut [NodeView], at: usize) -> &mut v1::NodeStatus {
    views[at].status.as_mut().expect("it answers")
}

fn leader(views: &mut [NodeView]) -> &mut v1::GroupStatus {
    &mut node(views, 0).groups[0]
}

#[test]
fn each_other_cause_has_its_word() {
    use Service::*;
    type Row = (fn(&mut [NodeView]), [Service; 2]);
    let rows: &[Row] = &[
        (
            |all| node(all, 0).warnings.push("appends are refused (DISK_FULL): no room".into()),
            [LeaderDisk; 2],
        ),
        (|all| node(all, 0).disk_stalled_ms = 2_000, [LeaderDisk; 2]),
        (
            |all| {
                node(all, 0).warnings.push("group 0: other entries on b1 than here: nothing is served".into())
            },
            [Disputed; 2],
        ),
        (
            |all| node(all, 0).warnings.push("group 0: other entries on b1 than on a majority".into()),
            [Accepted; 2],
        ),
        (|all| leader(all).classes[1].degraded = true, [Accepted, AsCity]),
        (|all| leader(all).classes[1].exhausted = "entries".into(), [Accepted, BudgetSpent]),
        (
            |all| (leader(all).geo_regime, leader(all).classes[1].refused) = ("adaptive".into(), true),
            [Accepted, BudgetSpent],
        ),
        (
            |all| leader(all).classes[1].unreachable = "nobody votes in site north".into(),
            [Accepted, Unreachable],
        ),
        (
            |all| {
                let group = leader(all);
                (group.geo_regime, group.classes[1].degrade_after_ms) = ("adaptive".into(), 10_000);
                group.classes[1].unreachable = "no voter of site west answers".into();
            },
            [Accepted, Unreachable],
        ),
        (|all| leader(all).classes[1].behind_ms = 10_000, [Accepted, Stalled]),
        (|all| (leader(all).alone, leader(all).classes[0].behind_ms) = (true, 10_000), [Alone; 2]),
        (|all| node(all, 4).groups[0].copy = Some(v1::CopyStatus::default()), [Accepted, Delayed]),
        (|all| all[0].status = Err(String::new()), [LeaderUnseen; 2]),
        (|all| node(all, 0).node = "b1".into(), [LeaderUnseen; 2]),
        (|all| (0..5).for_each(|at| node(all, at).groups[0].without_quorum_ms = 2_000), [NoLeader; 2]),
        (
            |all| {
                (0..5)
                    .for_each(|at| (node(all, at).standing, node(all, at).groups) = ("fenced".into(), vec![]))
            },
            [Fenced; 2],
        ),
        // The leader of the former epoch does not count, and the worst group does.
        (|all| (1..5).for_each(|at| node(all, at).epoch = 2), [LeaderUnseen; 2]),
        (|all| node(all, 1).groups.push(v1::GroupStatus { group: 1, ..Default::default() }), [NoQuorum; 2]),
    ];
    for (row, (change, expected)) in rows.iter().enumerate() {
        let mut views = FIVE.views(&[Well; 5]);
        change(&mut views);
        assert_eq!(Class::ALL.map(|class| Safety::of(&views, None).service(class)), *expected, "row {row}");
    }
}

#[test]
fn a_learner_is_missed_only_if_it_is_meant_to_vote() {
    let six = Shape { names: &["a1", "a2", "b1", "b2", "c1", "c2"], ..FIVE };
    let mut views = six.views(&[Well, Well, Well, Well, Well, Dead]);
    assert_eq!(Safety::of(&views, None).verdict(), Verdict::Safe);
    views = six.views(&[Well; 6]);
    views[5].info.role = "voter".into();
    let safety = Safety::of(&views, None);
    assert_eq!((safety.verdict(), safety.findings[0].trouble), (Verdict::Degraded, Trouble::NoVote));
}

#[test]
fn an_earlier_look_discounts_a_voter_that_has_just_died_or_lacks_one_record() {
    let changes: [fn(&mut [NodeView]); 3] = [
        |all| leader(all).replicas[2].last_contact_ms = Some(300),
        |all| leader(all).replicas[2].matched_index -= 1,
        |all| node(all, 2).groups[0].applied_index -= 1,
    ];
    for change in changes {
        let mut views = FIVE.views(&[Well; 5]);
        let earlier = Earlier::of(&views).aged(200);
        let spares_a = |views: &[NodeView], earlier| Safety::of(views, earlier).spares(&ids(0b11));
        leader(&mut views).committed_index += 100;
        assert_eq!(spares_a(&views, Some(&earlier)), Some(true), "followers are always a little behind");
        change(&mut views);
        assert_eq!([spares_a(&views, None), spares_a(&views, Some(&earlier))], [Some(true), Some(false)]);
    }
}

#[test]
fn a_stalled_disk_is_not_taken_for_a_network_fault() {
    for (stalled_ms, trouble) in [(0, Trouble::CutOff), (5_000, Trouble::TakesNoEntries)] {
        let mut views = FIVE.views(&[Well, CutOff, Well, Well, Well]);
        node(&mut views, 1).disk_stalled_ms = stalled_ms;
        assert_eq!(Safety::of(&views, None).findings[0].trouble, trouble);
    }
}
