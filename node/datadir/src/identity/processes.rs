//! Decides which process speaks for a node id. If a data directory was copied, two processes can run with the same id; then the
//! later one stops.
//!
//! Each process has the number of starts from NODE, and a random number. Every message and every answer contains both. A node
//! accepts the messages of only one process per node id at a time:
//!
//! | heard from | while the former process | result |
//! |---|---|---|
//! | the same process | | accepted |
//! | an earlier start | | refused: it is superseded |
//! | the same or a later start, or another directory | was heard within the lease | refused: the former process is running |
//! | the same or a later start, or another directory | has been silent for longer | accepted from now on |
//!
//! A process asks its peers (Hello) before it takes part, and every few seconds afterwards. [`judge`] decides from the answers
//! whether it may continue. The answers contain the processes that the peers heard lately, and the replicated registry. If a
//! directory was put back to an earlier state, it repeats a number of starts, and the registry remembers the first process with
//! that number.
//!
//! Invariants: a node never accepts two processes of one id within the lease; of two processes that know of each other only the
//! later one stops, unless the registry has the later one.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_proto::v1;

/// Two processes of one id are reported for this long after one of them was last heard. They greet every few seconds.
const LATELY: Duration = Duration::from_secs(5);

/// A process stops if it is told of another one for this many leases without a break. One late message is told of for one lease.
pub const DOUBT_LEASES: u32 = 3;

/// A process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Process {
    /// The number of its data directory.
    pub incarnation: u64,
    /// The number of starts from that directory.
    pub start: u64,
    /// A random number that it drew when it started.
    pub nonce: u64,
}

impl Process {
    /// The process that sent a message.
    #[must_use]
    pub const fn of(header: &v1::Header) -> Self {
        Self { incarnation: header.incarnation, start: header.start, nonce: header.nonce }
    }

    /// Whether it started after another process of the same directory. If both have the same number of starts, the nonce decides.
    const fn is_later_than(&self, other: &Self) -> bool {
        self.start > other.start || self.start == other.start && self.nonce > other.nonce
    }
}

/// Why a message is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotTaken {
    /// A later process of the same directory was accepted before.
    Superseded(Process),
    /// An earlier process, or one of another directory, is running.
    AtWork(Process),
}

impl std::fmt::Display for NotTaken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Superseded(by) => {
                write!(f, "another process of this node id has taken its place (start {})", by.start)
            }
            Self::AtWork(other) => {
                write!(f, "another process of this node id is at work (start {})", other.start)
            }
        }
    }
}

/// Applies the table in the module's description. `taken` is the process that was accepted before, and how long ago it was heard.
fn meet(taken: Option<(Process, Duration)>, met: Process, lease: Duration) -> Result<(), NotTaken> {
    let Some((taken, silent)) = taken.filter(|(taken, _)| *taken != met) else { return Ok(()) };
    if taken.incarnation == met.incarnation && met.start < taken.start {
        return Err(NotTaken::Superseded(taken));
    }
    if silent <= lease {
        return Err(NotTaken::AtWork(taken));
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
struct Heard {
    process: Process,
    first: Instant,
    at: Instant,
}

impl Heard {
    /// Records that a process was heard now. Keeps the time of the first contact if `before` is the same process.
    fn now(process: Process, before: Option<Self>, at: Instant) -> Self {
        let first = before.filter(|before| before.process == process).map_or(at, |before| before.first);
        Self { process, first, at }
    }

    /// Whether this is a later start of the same directory, and was heard lately.
    fn is_restart_of(&self, earlier: Process) -> bool {
        self.process.incarnation == earlier.incarnation
            && self.process.start > earlier.start
            && self.at.elapsed() <= LATELY
    }
}

/// The known processes of one node id.
#[derive(Debug, Default)]
struct Known {
    taken: Option<Heard>,
    /// The last process that sent a greeting or was refused.
    other: Option<Heard>,
    /// Like `other`, but a late message of an earlier start does not replace it.
    newest: Option<Heard>,
}

impl Known {
    fn hear_other(&mut self, process: Process, at: Instant) {
        self.other = Some(Heard::now(process, self.other, at));
        if !self.newest.is_some_and(|newest| newest.is_restart_of(process)) {
            self.newest = self.other;
        }
    }
}

/// The known processes of all other nodes.
#[derive(Debug)]
pub struct Processes {
    lease: Duration,
    by_node: Mutex<BTreeMap<u64, Known>>,
}

impl Processes {
    /// Starts empty. If a process is silent for longer than `lease`, another one may take its place.
    #[must_use]
    pub const fn new(lease: Duration) -> Self {
        Self { lease, by_node: Mutex::new(BTreeMap::new()) }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Known>> {
        self.by_node.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How long a process counts as running after it was heard.
    #[must_use]
    pub const fn lease(&self) -> Duration {
        self.lease
    }

    /// Processes a message or an answer of a process that takes part.
    ///
    /// # Errors
    /// The message must be refused.
    pub fn met(&self, node: u64, process: Process) -> Result<(), NotTaken> {
        let at = Instant::now();
        let mut by_node = self.lock();
        let known = by_node.entry(node).or_default();
        let taken = known.taken.map(|taken| (taken.process, at.saturating_duration_since(taken.at)));
        let met = meet(taken, process, self.lease);
        match met {
            Ok(()) => known.taken = Some(Heard::now(process, known.taken, at)),
            Err(_) => known.hear_other(process, at),
        }
        met
    }

    /// Records a greeting: the process is running, whether it takes part or not.
    pub fn greeted(&self, node: u64, process: Process) {
        let at = Instant::now();
        let mut by_node = self.lock();
        let known = by_node.entry(node).or_default();
        match &mut known.taken {
            Some(taken) if taken.process == process => taken.at = at,
            _ => known.hear_other(process, at),
        }
    }

    /// The process that speaks for a node.
    #[must_use]
    pub fn taken(&self, node: u64) -> Option<Process> {
        self.lock().get(&node)?.taken.map(|taken| taken.process)
    }

    /// The last heard process of the same id other than `process`, and how long ago it was heard.
    #[must_use]
    pub fn other_than(&self, node: u64, process: Process) -> Option<(Process, Duration)> {
        let by_node = self.lock();
        let known = by_node.get(&node)?;
        let others =
            [known.taken, known.other].into_iter().flatten().filter(|heard| heard.process != process);
        let last = others.max_by_key(|heard| heard.at)?;
        Some((last.process, last.at.elapsed()))
    }

    /// Whether a later start of the same directory than `known` was heard lately, be it only by a greeting.
    #[must_use]
    pub fn has_restarted(&self, node: u64, known: Process) -> bool {
        let by_node = self.lock();
        let heard = by_node.get(&node).into_iter().flat_map(|all| [all.taken, all.other, all.newest]);
        heard.flatten().any(|heard| heard.is_restart_of(known))
    }

    /// Whether a greeting with the end of a process' logs is still current. A process sends it before it takes part, but it may
    /// arrive long after that.
    #[must_use]
    pub fn is_beginning(&self, node: u64, process: Process) -> bool {
        self.taken(node) != Some(process)
    }

    /// The ids with two running processes of one directory: each was heard lately, and long after the other one had appeared.
    #[must_use]
    pub fn twins(&self) -> Vec<u64> {
        let by_node = self.lock();
        let after = |one: &Heard, other: &Heard| {
            one.at.elapsed() <= LATELY && one.at.saturating_duration_since(other.first) > self.lease
        };
        let both = |known: &Known| match (known.taken, known.other) {
            (Some(one), Some(other)) => {
                one.process.incarnation == other.process.incarnation
                    && one.process != other.process
                    && after(&one, &other)
                    && after(&other, &one)
            }
            _ => false,
        };
        by_node.iter().filter(|(_, known)| both(known)).map(|(node, _)| *node).collect()
    }
}

/// What a peer reports about the processes with the asker's id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SaidOfProcesses {
    /// The index through which the peer has applied group 0.
    pub applied: u64,
    /// The last start in the registry, and its directory. None: the id is not registered.
    pub registered: Option<Process>,
    /// The last process other than the asker that the peer heard, and how long ago.
    pub other: Option<(Process, Duration)>,
}

/// The decision about the asking process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Alone {
    /// No other process is known.
    Yes,
    /// Another process was heard lately. It may be dead; then it will not be heard again.
    NotYet,
    /// The asking process must stop, for this reason.
    No(String),
}

/// Decides as the module's description says. `heard_for` is for how long every round of answers has named another process.
#[must_use]
pub fn judge(own: Process, said: &[SaidOfProcesses], lease: Duration, heard_for: Duration) -> Alone {
    // Two halves may have registered different processes. All nodes must then choose the same one.
    let best = said
        .iter()
        .filter(|said| said.registered.is_some())
        .max_by_key(|said| (said.applied, said.registered.map(|known| (known.start, known.nonce))));
    if let Some(known) = best.and_then(|said| said.registered)
        && known.incarnation == own.incarnation
        && known.nonce != own.nonce
        && known.start >= own.start
    {
        return Alone::No(format!(
            "the cluster knows start {} of this data directory, and this process counts start {}: it runs from a copy, or the directory was \
             put back to an earlier state and has forgotten what it acknowledged since",
            known.start, own.start
        ));
    }
    let is_known = best.and_then(|said| said.registered).is_some_and(|known| known.nonce == own.nonce);
    let at_work = said
        .iter()
        .filter_map(|said| said.other)
        .filter(|(other, silent)| other.incarnation == own.incarnation && *silent <= lease);
    let mut is_alone = true;
    for (other, _) in at_work {
        is_alone = false;
        // If both have the same number of starts, the one in the registry stays.
        let is_later = own.is_later_than(&other) && !(own.start == other.start && is_known);
        // At first, the last messages of the other process may still have been in flight.
        if is_later && heard_for > lease * DOUBT_LEASES {
            return Alone::No(format!(
                "another process runs from a copy of this data directory (start {}, this is start {}), and is at work",
                other.start, own.start
            ));
        }
    }
    if is_alone { Alone::Yes } else { Alone::NotYet }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(180);
    const SOON: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(2);

    const fn process(start: u64, nonce: u64) -> Process {
        Process { incarnation: 7, start, nonce }
    }

    #[test]
    fn a_restart_is_known_from_its_first_greeting_on() {
        let (processes, known) = (Processes::new(LEASE), process(4, 50));
        processes.met(2, known).unwrap();
        for other in [process(3, 9), Process { incarnation: 8, start: 9, nonce: 1 }] {
            processes.greeted(2, other);
            assert!(!processes.has_restarted(2, known), "{other:?}");
        }
        processes.greeted(2, process(5, 1));
        assert!(processes.has_restarted(2, known));
        assert!(!processes.has_restarted(2, process(5, 1)) && !processes.has_restarted(3, known));
    }

    #[test]
    fn a_late_message_of_an_earlier_start_does_not_hide_a_restart() {
        for is_greeting in [true, false] {
            let (processes, dead) = (Processes::new(Duration::from_secs(60)), process(5, 1));
            processes.met(2, process(4, 50)).unwrap();
            processes.greeted(2, process(6, 1));
            if is_greeting {
                processes.greeted(2, dead);
            } else {
                processes.met(2, dead).unwrap_err();
            }
            assert!(processes.has_restarted(2, dead));
        }
    }

    #[test]
    fn one_process_of_an_id_is_taken_at_a_time() {
        let taken = process(4, 50);
        let replaced = Process { incarnation: 8, start: 1, nonce: 1 };
        let rows = [
            ("the first", None, process(1, 1), Ok(())),
            ("the same", Some((taken, SOON)), taken, Ok(())),
            ("an earlier one", Some((taken, SOON)), process(3, 9), Err(NotTaken::Superseded(taken))),
            ("an earlier one, later", Some((taken, LONG)), process(3, 9), Err(NotTaken::Superseded(taken))),
            (
                "a copy that counts the same start",
                Some((taken, SOON)),
                process(4, 60),
                Err(NotTaken::AtWork(taken)),
            ),
            ("a copy", Some((taken, SOON)), process(5, 1), Err(NotTaken::AtWork(taken))),
            ("the next one after a kill", Some((taken, LONG)), process(5, 1), Ok(())),
            (
                "a new directory while the old one works",
                Some((taken, SOON)),
                replaced,
                Err(NotTaken::AtWork(taken)),
            ),
            ("a new directory", Some((taken, LONG)), replaced, Ok(())),
        ];
        for (what, taken, met, expected) in rows {
            assert_eq!(meet(taken, met, LEASE), expected, "{what}");
        }
    }

    #[test]
    fn the_later_of_two_stops() {
        let own = process(5, 50);
        let heard =
            |other, silent| SaidOfProcesses { other: Some((other, silent)), ..SaidOfProcesses::default() };
        let knows = |start, nonce, applied| SaidOfProcesses {
            applied,
            registered: Some(process(start, nonce)),
            other: None,
        };
        let other_directory = Process { incarnation: 8, start: 9, nonce: 9 };
        let (yes, wait) = (Some(true), Some(false));
        let rows: [(&str, Vec<SaidOfProcesses>, Duration, Option<bool>); 15] = [
            ("nobody answers", vec![], LONG, yes),
            ("nobody knows another", vec![SaidOfProcesses::default()], SOON, yes),
            ("the one before was just killed", vec![heard(process(4, 1), SOON)], SOON, wait),
            ("and is silent since", vec![heard(process(4, 1), LEASE * 2)], LEASE * 2, yes),
            ("the original works", vec![heard(process(4, 1), SOON)], LONG, None),
            ("a later one works: it is for that one to stop", vec![heard(process(6, 1), SOON)], LONG, wait),
            ("two starts at once: the number decides", vec![heard(process(5, 49), SOON)], LONG, None),
            ("and against the other one", vec![heard(process(5, 51), SOON)], LONG, wait),
            (
                "but the cluster knows this one",
                vec![heard(process(5, 49), SOON), knows(5, 50, 7)],
                LONG,
                wait,
            ),
            ("the registry knows the start before", vec![knows(4, 9, 7)], SOON, yes),
            ("the registry knows this one", vec![knows(5, 50, 7)], SOON, yes),
            ("this start has been counted before", vec![knows(5, 51, 7)], SOON, None),
            ("two halves each know one: this one stays", vec![knows(5, 50, 7), knows(5, 49, 7)], LONG, yes),
            ("and against the other one it stops", vec![knows(5, 51, 7), knows(5, 50, 7)], LONG, None),
            ("who has applied most knows best", vec![knows(4, 9, 7), knows(6, 3, 8)], SOON, None),
        ];
        for (what, said, heard_for, expected) in rows {
            let found = match judge(own, &said, LEASE, heard_for) {
                Alone::Yes => Some(true),
                Alone::NotYet => Some(false),
                Alone::No(_) => None,
            };
            assert_eq!(found, expected, "{what}");
        }
        let said = [SaidOfProcesses { registered: Some(other_directory), ..heard(other_directory, SOON) }];
        assert_eq!(judge(own, &said, LEASE, LONG), Alone::Yes, "another directory is the registry's matter");
    }

    #[test]
    fn a_greeting_that_comes_late_says_nothing_of_the_logs() {
        let processes = Processes::new(Duration::from_secs(60));
        let (original, copy) = (process(4, 1), process(4, 2));
        processes.greeted(3, original);
        assert!(processes.is_beginning(3, original), "it asks, perhaps again");
        processes.met(3, original).expect("the first");
        assert!(!processes.is_beginning(3, original), "it has taken part since");
        assert!(processes.is_beginning(3, copy));
    }

    #[test]
    fn what_was_heard_is_told_to_who_asks() {
        let processes = Processes::new(Duration::from_secs(60));
        let at_once = Processes::new(Duration::ZERO);
        let (original, copy) = (process(4, 1), process(5, 2));
        processes.met(3, original).expect("the first");
        assert_eq!(processes.other_than(3, original), None);
        processes.greeted(3, copy);
        assert_eq!(processes.taken(3), Some(original));
        assert_eq!(processes.other_than(3, copy).map(|(other, _)| other), Some(original));
        assert_eq!(processes.other_than(3, original).map(|(other, _)| other), Some(copy));
        assert_eq!(processes.met(3, copy), Err(NotTaken::AtWork(original)));
        assert!(processes.twins().is_empty(), "the original may have died just before");
        at_once.greeted(3, copy);
        for _ in 0..2 {
            std::thread::sleep(Duration::from_millis(1));
            at_once.met(3, original).expect("nobody is at work for so short a time");
            at_once.greeted(3, copy);
        }
        assert_eq!(at_once.twins(), [3]);
    }
}
