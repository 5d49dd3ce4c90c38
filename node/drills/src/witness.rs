//! Follows an external fault through its stages, look by look. Pure: times are since the step's beginning.
//!
//! ```text
//! gone -> returned -> caught up                                                    -> steady
//! gone -> taken over -> returned -> caught up -> failed back -> leading again      -> steady
//! ```
//!
//! Invariants: the named nodes must be gone all at once, while no other node is; the stages are reached in their order; any other node that
//! restarts, or stays away, ends the step.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_health::{State, own_state};
use tercet_proto::v1;
use tercet_proto::views::{NodeView, groups};
use tercet_proto::views::{group_of, newest_epoch};

use crate::external::External;
use crate::presence::{Presence, UNHEARD_MS, presence, trusted_leader};

/// Latency is measured for this long before people are asked for the fault, and after its last stage.
pub(crate) const STEADY: Duration = Duration::from_secs(2);
/// Another node may be missed for this long: it may only be busy.
const TOLERATED: Duration = Duration::from_secs(2);
/// The same while the cluster stops and forms again.
const TOLERATED_IN_OUTAGE: Duration = Duration::from_secs(5);
/// A node has caught up when it has applied what was committed so long ago.
const LAG: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// All named nodes are off or cut off.
    Gone,
    /// The others lead a new epoch.
    TakenOver,
    /// All named nodes answer. Without a takeover, they are in contact with the others, too.
    Returned,
    CaughtUp,
    /// They vote as before, and entries need the zones of their class.
    FailedBack,
    /// They lead what they led before.
    Leading,
}

/// Why a step ends early.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Stop {
    /// No node answers the drill.
    Blind,
    /// Nodes that the step does not name, and how each is missed. None: it was restarted.
    Others(Vec<(String, Option<Presence>)>),
    /// The step has none.
    UnplannedTakeover,
    /// These named nodes were still there.
    EarlyTakeover(Vec<String>),
    /// The named nodes are back, and nobody has taken over.
    NoTakeover,
    /// The time is over before this stage, which these nodes have not reached.
    Overdue(Stage, Vec<(String, Presence)>),
}

/// What is known of one node.
struct Track {
    name: String,
    is_named: bool,
    /// Its directory and the number of its start, and when it last answered.
    process: (u64, u64),
    answered: Duration,
    /// Between these two answers it was last restarted.
    restarted: Option<(Duration, Duration)>,
    /// Since when it has been missed without a break.
    missed: Option<Duration>,
}

pub(crate) struct Witness<'w> {
    step: &'w External,
    /// What the nodes said before the step.
    before: Vec<NodeView>,
    /// Whether the other voters are no majority.
    is_outage: bool,
    tracks: Vec<Track>,
    /// The last look, if the named nodes were gone in it.
    suspected: Option<Duration>,
    /// What each group had committed at the last looks, the oldest first.
    committed: VecDeque<(Duration, Vec<(u32, u64)>)>,
    /// The first look in which a named node was not present, of those that have led to the fault.
    troubled: Option<Duration>,
    pub(crate) reached: Vec<(Stage, Duration)>,
    /// How the named nodes were gone.
    pub(crate) gone: Vec<(String, Presence)>,
    /// When another node began to be missed, and how.
    pub(crate) strays: Vec<(Duration, (String, Presence))>,
    /// The epoch that a takeover has begun.
    pub(crate) epoch: Option<u64>,
}

fn process_of(status: &v1::NodeStatus) -> (u64, u64) {
    (status.incarnation, status.start)
}

impl<'w> Witness<'w> {
    /// Every look must have the nodes of `before`, in their order.
    pub(crate) fn new(step: &'w External, before: Vec<NodeView>) -> Self {
        let track = |view: &NodeView| Track {
            name: view.info.name.clone(),
            is_named: step.names(&view.info),
            process: view.status.as_ref().map(process_of).unwrap_or_default(),
            answered: Duration::ZERO,
            restarted: None,
            missed: None,
        };
        let lacks_majority = |group| {
            trusted_leader(&before, group).is_some_and(|(_, status)| {
                let is_left =
                    |view: &&NodeView| !step.names(&view.info) && status.voter_ids.contains(&view.info.id);
                before.iter().filter(is_left).count() * 2 <= status.voter_ids.len()
            })
        };
        Self {
            step,
            is_outage: groups(&before).into_iter().any(lacks_majority),
            tracks: before.iter().map(track).collect(),
            before,
            suspected: None,
            committed: VecDeque::new(),
            troubled: None,
            reached: Vec::new(),
            gone: Vec::new(),
            strays: Vec::new(),
            epoch: None,
        }
    }

    fn stages(&self) -> &'static [Stage] {
        use Stage::{CaughtUp, FailedBack, Gone, Leading, Returned, TakenOver};
        match self.step.takeover {
            true => &[Gone, TakenOver, Returned, CaughtUp, FailedBack, Leading],
            false => &[Gone, Returned, CaughtUp],
        }
    }

    /// The stage that is awaited. None: all are reached.
    pub(crate) fn next(&self) -> Option<Stage> {
        self.stages().get(self.reached.len()).copied()
    }

    /// When the last stage was reached.
    pub(crate) fn ended(&self) -> Option<Duration> {
        self.reached.last().filter(|_| self.next().is_none()).map(|(_, at)| *at)
    }

    /// When the fault may have begun: a silent node is missed only after a while. None: it was not seen.
    pub(crate) fn onset(&self) -> Option<Duration> {
        let (_, gone) = self.reached.first()?;
        let noticed = self.troubled.map_or(*gone, |troubled| troubled.min(*gone));
        Some(noticed - Duration::from_millis(UNHEARD_MS).min(noticed / 2))
    }

    /// Takes in what the nodes say now. Returns whether the step has passed.
    pub(crate) fn look(&mut self, now: Duration, views: &[NodeView]) -> Result<bool, Stop> {
        let found: Vec<Presence> = views.iter().map(|view| presence(views, view)).collect();
        self.track(now, views, &found);
        self.ensure_no_other_fault(now, views, &found)?;
        if self.reached.is_empty() {
            self.look_for_fault(now, views, &found);
        }
        self.ensure_takeover_as_planned(views, &found)?;
        // The last stage has to hold, and to include those before it.
        let is_whole = found.iter().all(|found| *found == Presence::Present)
            && self.stages()[1..].iter().all(|stage| self.holds(*stage, views, &found));
        if self.next().is_none() && !is_whole {
            self.reached.pop();
        }
        while let Some(stage) = self.next().filter(|stage| *stage != Stage::Gone) {
            let is_last = self.stages().last() == Some(&stage);
            if !(if is_last { is_whole } else { self.holds(stage, views, &found) }) {
                break;
            }
            self.reached.push((stage, now));
        }
        match self.next() {
            Some(stage) if now > STEADY + self.step.within.0 => {
                Err(Stop::Overdue(stage, self.lacking(stage, views, &found)))
            }
            _ => Ok(self.ended().is_some_and(|ended| now >= ended + STEADY)),
        }
    }

    fn track(&mut self, now: Duration, views: &[NodeView], found: &[Presence]) {
        for ((track, view), found) in self.tracks.iter_mut().zip(views).zip(found) {
            if let Ok(status) = &view.status {
                if std::mem::replace(&mut track.process, process_of(status)) != track.process {
                    track.restarted = Some((track.answered, now));
                }
                track.answered = now;
            }
            let is_missed = match found {
                Presence::Present | Presence::Unsettled => false,
                Presence::Leaderless => !self.is_outage,
                _ => true,
            };
            if is_missed && track.missed.is_none() && !track.is_named && *found != Presence::Leaderless {
                self.strays.push((now, (track.name.clone(), *found)));
            }
            track.missed = is_missed.then(|| track.missed.unwrap_or(now));
        }
        let of_group = |group| Some((group, trusted_leader(views, group)?.1.committed_index));
        self.committed.push_back((now, groups(views).into_iter().filter_map(of_group).collect()));
        while self.committed.front().is_some_and(|(at, _)| *at + LAG < now) {
            self.committed.pop_front();
        }
    }

    fn ensure_no_other_fault(
        &self,
        now: Duration,
        views: &[NodeView],
        found: &[Presence],
    ) -> Result<(), Stop> {
        let tolerated = |found: &Presence| {
            // Until the fault is seen, an election may be the reason.
            let is_election = *found == Presence::Leaderless && self.reached.is_empty();
            if self.is_outage || is_election { TOLERATED_IN_OUTAGE } else { TOLERATED }
        };
        let others = || self.tracks.iter().zip(found).filter(|(track, _)| !track.is_named);
        let is_lost =
            |track: &Track, found| track.missed.is_some_and(|since| now >= since + tolerated(found));
        if !others().any(|(track, found)| track.restarted.is_some() || is_lost(track, found)) {
            return Ok(());
        }
        if views.iter().all(|view| view.status.is_err()) {
            return Err(Stop::Blind);
        }
        let how = |(track, found): (&Track, &Presence)| match track.restarted {
            Some(_) => Some((track.name.clone(), None)),
            None => track.missed.map(|_| (track.name.clone(), Some(*found))),
        };
        let mut missed: Vec<_> = others().filter_map(how).collect();
        // Those that are only without a leader are victims, if there is a cause.
        if missed.iter().any(|(_, how)| *how != Some(Presence::Leaderless)) {
            missed.retain(|(_, how)| *how != Some(Presence::Leaderless));
        }
        Err(Stop::Others(missed))
    }

    fn ensure_takeover_as_planned(&mut self, views: &[NodeView], found: &[Presence]) -> Result<(), Stop> {
        if newest_epoch(views) <= newest_epoch(&self.before) {
            let is_back = self.epoch.is_none() && found.iter().all(|found| *found == Presence::Present);
            return if is_back && self.next() == Some(Stage::TakenOver) {
                Err(Stop::NoTakeover)
            } else {
                Ok(())
            };
        }
        self.epoch = Some(newest_epoch(views));
        if !self.step.takeover {
            return Err(Stop::UnplannedTakeover);
        }
        let stayed = views.iter().filter(|view| self.step.names(&view.info) && view.status.is_ok());
        let stayed: Vec<String> = stayed.map(|view| view.info.name.clone()).collect();
        if self.reached.is_empty() && !stayed.is_empty() { Err(Stop::EarlyTakeover(stayed)) } else { Ok(()) }
    }

    /// The named nodes are gone if two looks in a row say so, or if they were all restarted at the same time, however quickly.
    fn look_for_fault(&mut self, now: Duration, views: &[NodeView], found: &[Presence]) {
        let named = || self.tracks.iter().zip(found).filter(|(track, _)| track.is_named);
        let is_troubled = named().any(|(_, found)| *found != Presence::Present);
        let is_alone = self.tracks.iter().all(|track| track.is_named || track.missed.is_none());
        let is_gone = is_alone && self.lacking(Stage::Gone, views, found).is_empty();
        let restarts: Option<Vec<_>> = named().map(|(track, _)| track.restarted).collect();
        let overlap = restarts.and_then(|all| all.into_iter().reduce(|a, b| (a.0.max(b.0), a.1.min(b.1))));
        let restarted = overlap.filter(|(from, to)| from < to).map(|(from, _)| from);
        let confirmed = self.suspected.filter(|_| is_gone);
        if let Some(at) = confirmed.or(restarted) {
            let how = |found: &Presence| if confirmed.is_some() { *found } else { Presence::Off };
            self.gone = named().map(|(track, found)| (track.name.clone(), how(found))).collect();
            self.reached.push((Stage::Gone, at));
        } else {
            self.troubled = is_troubled.then(|| self.troubled.unwrap_or(now));
            self.suspected = is_gone.then_some(now);
        }
    }

    fn holds(&self, stage: Stage, views: &[NodeView], found: &[Presence]) -> bool {
        let is_named = |name: &str| self.tracks.iter().any(|track| track.is_named && track.name == name);
        let is_led_by_named =
            |views, group| trusted_leader(views, group).is_some_and(|(name, _)| is_named(name));
        let of_group = |group| match stage {
            Stage::TakenOver => self.epoch.is_some() && trusted_leader(views, group).is_some(),
            Stage::FailedBack => trusted_leader(views, group).is_some_and(|(_, status)| !status.alone),
            Stage::Leading => !is_led_by_named(&self.before, group) || is_led_by_named(views, group),
            Stage::Gone | Stage::Returned | Stage::CaughtUp => true,
        };
        groups(views).into_iter().all(of_group) && self.lacking(stage, views, found).is_empty()
    }

    /// The named nodes that keep a stage from being reached.
    fn lacking(&self, stage: Stage, views: &[NodeView], found: &[Presence]) -> Vec<(String, Presence)> {
        let has_reached = |view: &NodeView, found: Presence| match stage {
            Stage::Gone => {
                matches!(found, Presence::Off | Presence::CutOff)
                    || self.is_outage && found == Presence::OffWithMajority
            }
            Stage::Returned if self.step.takeover => view.status.is_ok(),
            Stage::Returned => found == Presence::Present,
            Stage::CaughtUp => {
                found == Presence::Present
                    && self.has_caught_up(views, view)
                    && (self.step.takeover || self.votes_as_before(views, view))
            }
            Stage::FailedBack => self.votes_as_before(views, view),
            Stage::TakenOver | Stage::Leading => true,
        };
        let named = views.iter().zip(found).filter(|(view, _)| self.step.names(&view.info));
        let lacking = named.filter(|(view, found)| !has_reached(view, **found));
        lacking.map(|(view, found)| (view.info.name.clone(), *found)).collect()
    }

    fn has_caught_up(&self, views: &[NodeView], view: &NodeView) -> bool {
        groups(views).into_iter().all(|group| {
            let mut known = self.committed.iter().flat_map(|(_, committed)| committed);
            let own = view.status.as_ref().ok().zip(group_of(view, group));
            let both = known.find(|(of, _)| *of == group).zip(own);
            both.is_some_and(|((_, goal), (node, own))| own_state(node, own, *goal) == State::CaughtUp)
        })
    }

    fn votes_as_before(&self, views: &[NodeView], view: &NodeView) -> bool {
        let votes = |views, group| {
            trusted_leader(views, group).is_some_and(|(_, status)| status.voter_ids.contains(&view.info.id))
        };
        groups(views).into_iter().all(|group| !votes(&self.before, group) || votes(views, group))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presence::tests::cluster;

    const PAUSE: Duration = Duration::from_millis(250);

    /// Each word of the story is a cluster that is seen for 3 s, or with `!` only once. After `|` it is in a new epoch. The last one stays.
    fn follow(step: &str, story: &str) -> Result<Vec<Stage>, Stop> {
        let step: External = toml::from_str(&format!("{step}\nwithin = \"1m\"")).unwrap();
        let (mut epoch, mut looks) = (1, Vec::new());
        for word in story.split(' ') {
            if word == "|" {
                epoch += 1;
                continue;
            }
            let mut views = cluster(word.trim_end_matches('!'));
            views.iter_mut().flat_map(|view| &mut view.status).for_each(|status| status.epoch = epoch);
            looks.extend(std::iter::repeat_n(views, if word.ends_with('!') { 1 } else { 12 }));
        }
        let mut witness = Witness::new(&step, cluster("Lffff"));
        for (number, views) in (1..).zip(looks.iter().chain(looks.last().into_iter().cycle())) {
            if witness.look(PAUSE * number, views)? {
                break;
            }
        }
        Ok(witness.reached.iter().map(|(stage, _)| *stage).collect())
    }

    fn overdue(stage: Stage, nodes: &str, how: Presence) -> Result<Vec<Stage>, Stop> {
        Err(Stop::Overdue(stage, nodes.split_whitespace().map(|name| (name.into(), how)).collect()))
    }

    fn others(nodes: &str, how: Option<Presence>) -> Result<Vec<Stage>, Stop> {
        Err(Stop::Others(nodes.split(' ').map(|name| (name.into(), how)).collect()))
    }

    #[test]
    fn only_the_named_zone_that_goes_and_comes_back_passes() {
        use Presence::{Leaderless, Off, OffWithMajority, OutOfSight, Present};
        use Stage::{CaughtUp, Gone, Returned};
        let passed = || Ok(vec![Gone, Returned, CaughtUp]);
        for (what, story, expected) in [
            ("switched off", "Lffff xxfff! xxLff ssLff ffLff", passed()),
            ("cut off", "Lffff ocfff! ocLff ffLff", passed()),
            ("rebooted at once", "Lffff xxfff! rrLff", passed()),
            ("another node is late once", "Lffff xxLff xxLfh! ffLff", passed()),
            ("nothing", "Lffff", overdue(Gone, "a1 a2", Present)),
            ("half of it", "Lffff xLfff", overdue(Gone, "a2", Present)),
            ("one after the other", "Lffff xfLff rfLff! rxLff rrLff", overdue(Gone, "a1 a2", Present)),
            ("one look", "Lffff xxLff! ffLff", overdue(Gone, "a1 a2", Present)),
            ("only the drill misses it", "Lffff hhLff", overdue(Gone, "a1 a2", OutOfSight)),
            ("and its leader", "Lffff hhfff Lffff", overdue(Gone, "a1 a2", Present)),
            ("it never returns", "Lffff xxLff", overdue(Returned, "a1 a2", Off)),
            ("half of it returns", "Lffff xxLff fxLff", overdue(Returned, "a2", Off)),
            ("it stays behind", "Lffff xxLff sfLff", overdue(CaughtUp, "a1", Present)),
            ("its disk is full", "Lffff xxLff dfLff", overdue(CaughtUp, "a1", Present)),
            ("it does not vote", "Lffff xxLff lfLff", overdue(CaughtUp, "a1", Present)),
            ("it goes again", "Lffff xxLff ffLff! xfLff", overdue(CaughtUp, "a1", Off)),
            ("the wrong zone", "Lffff Lfxxf Lffff", others("b1 b2", Some(Off))),
            ("one more", "Lffff xxccx ffLff", others("c1", Some(OffWithMajority))),
            ("one more is cut off", "Lffff xxLff xxocc ffLff", others("b1 b2 c1", Some(Leaderless))),
            ("all are cut off first", "Lffff occcc occcc ccLff ffLff", others("b1 b2 c1", Some(Leaderless))),
            ("one more reboots", "Lffff xxLff xxLfr! ffLfr", others("c1", None)),
            ("the drill's own network", "Lffff hhhhh Lffff", Err(Stop::Blind)),
            ("a takeover", "Lffff xxLff | xxLff", Err(Stop::UnplannedTakeover)),
        ] {
            assert_eq!(follow("zone = \"a\"", story), expected, "{what}");
        }
    }

    #[test]
    fn the_yearly_exercise_passes_only_with_every_stage() {
        use Presence::{CutOff, Off, OutOfSight, Present};
        use Stage::{CaughtUp, FailedBack, Gone, Leading, Returned, TakenOver};
        let all = vec![Gone, TakenOver, Returned, CaughtUp, FailedBack, Leading];
        for (what, story, expected) in [
            ("all of it", "Lffff xxxxc xxxxc | xxxxL ccccL llllL ffffL Lffff", Ok(all)),
            ("only the drill misses it", "Lffff hhhhf", overdue(Gone, "a1 a2 b1 b2", OutOfSight)),
            ("nobody takes over", "Lffff xxxxc", overdue(TakenOver, "", Off)),
            ("it returns by itself", "Lffff xxxxc Lffff", Err(Stop::NoTakeover)),
            ("a node stays", "Lffff xxxcc | xxxfL", Err(Stop::EarlyTakeover(vec!["b2".into()]))),
            ("a node does not rejoin", "Lffff xxxxc | xxxxL lllcL", overdue(CaughtUp, "b2", CutOff)),
            ("nor vote", "Lffff xxxxc | xxxxL llllL ffflL", overdue(FailedBack, "b2", Present)),
            ("nor lead", "Lffff xxxxc | xxxxL llllL ffffL", overdue(Leading, "", Off)),
        ] {
            assert_eq!(follow("site = \"east\"\ntakeover = true", story), expected, "{what}");
        }
    }
}
