//! Which log is chosen, and when none may be.

use super::*;

#[derive(Clone)]
struct Log {
    node_id: u64,
    may_vote: bool,
    terms: Vec<u64>,
    damaged: Vec<u64>,
    committed: Option<u64>,
    /// Entry 0 makes the nodes 1 to 5 voters. This one replaces it: its index, and its halves.
    change: Option<(u64, Vec<Vec<u64>>)>,
}

/// A log with an entry of each term in `terms`, one digit each.
fn log(node_id: u64, terms: &str) -> Log {
    let terms = terms.bytes().map(|digit| u64::from(digit - b'0')).collect();
    Log { node_id, may_vote: true, terms, damaged: Vec::new(), committed: None, change: None }
}

impl GroupLog for Log {
    fn node_id(&self) -> u64 {
        self.node_id
    }

    fn may_vote(&self) -> bool {
        self.may_vote
    }

    fn end(&self) -> u64 {
        self.terms.len() as u64
    }

    fn point(&self, index: u64) -> Option<LogPoint> {
        self.terms.get(usize::try_from(index).ok()?).map(|term| LogPoint { term: *term, index })
    }

    fn content(&self, index: u64) -> Option<Content> {
        self.point(index).filter(|_| !self.damaged.contains(&index))?;
        let halves = match &self.change {
            Some((at, halves)) if *at == index => halves.clone(),
            _ if index == 0 => vec![vec![1, 2, 3, 4, 5]],
            _ => return Some(Content::Other),
        };
        let halves = halves.into_iter().map(BTreeSet::from_iter).collect();
        let electorate = Electorate { at: (0, index), halves };
        Some(Content::Membership(Members { nodes: electorate.everybody(), electorate }))
    }

    fn committed(&self) -> Option<LogPoint> {
        self.point(self.committed?)
    }
}

fn ends(term: u64, index: u64) -> Result<LogPoint, Gap> {
    Ok(LogPoint { term, index })
}

fn too_few(voters: &[u64], counted: &[u64]) -> Result<LogPoint, Gap> {
    let set = |ids: &[u64]| ids.iter().copied().collect();
    Err(Gap::NoMajority { voters: set(voters), counted: set(counted) })
}

#[test]
fn the_chosen_log_is_one_that_could_be_elected() {
    const ALL: &[u64] = &[1, 2, 3, 4, 5];
    let rotten = |log: Log, index| Log { damaged: vec![index], ..log };
    let knowing = |log: Log, index| Log { committed: Some(index), ..log };
    let changed = |log: Log, halves: &[&[u64]]| Log {
        change: Some((2, halves.iter().map(|half| half.to_vec()).collect())),
        ..log
    };
    let rows = [
        ("no entries", vec![log(1, ""), log(2, ""), log(3, "")], Err(Gap::Empty)),
        ("the longest of one term", vec![log(1, "01"), log(2, "0111"), log(3, "")], ends(1, 3)),
        ("a later term beats a longer log", vec![log(1, "01111"), log(2, "012"), log(3, "01")], ends(2, 2)),
        ("two of five", vec![log(1, "011"), log(2, "011")], too_few(ALL, &[1, 2])),
        ("a copy counts once", vec![log(1, "01"), log(1, "01"), log(2, "01")], too_few(ALL, &[1, 2])),
        ("a learner does not count", vec![log(1, "01"), log(2, "01"), log(6, "01")], too_few(ALL, &[1, 2])),
        (
            "nor does a log whose end is lost",
            vec![log(1, "01"), log(2, "01"), Log { may_vote: false, ..log(3, "01") }],
            too_few(ALL, &[1, 2]),
        ),
        (
            "but what it holds is kept",
            vec![log(1, "01"), log(2, "01"), log(4, "01"), Log { may_vote: false, ..log(3, "011") }],
            ends(1, 2),
        ),
        (
            "rot in every log, at different places",
            vec![rotten(log(1, "0111"), 1), rotten(log(2, "011"), 2), rotten(log(3, "011"), 0)],
            ends(1, 3),
        ),
        (
            "a replaced entry does not stand in for a damaged one",
            vec![rotten(log(1, "0122"), 2), log(2, "011"), log(3, "011")],
            Err(Gap::Lost { index: 2 }),
        ),
        (
            "a damaged end that a majority never had",
            vec![rotten(log(1, "011"), 2), log(2, "01"), log(3, "01"), log(4, "01")],
            ends(1, 1),
        ),
        (
            "unless it is known to be committed",
            vec![knowing(rotten(log(1, "011"), 2), 2), log(2, "01"), log(3, "01"), log(4, "01")],
            Err(Gap::Lost { index: 2 }),
        ),
        (
            "copies that went on apart",
            vec![knowing(log(1, "011"), 2), knowing(log(2, "012"), 2), log(3, "012")],
            Err(Gap::Committed { log: 0, point: LogPoint { term: 1, index: 2 } }),
        ),
        (
            "the last membership counts",
            vec![changed(log(1, "011"), &[&[1, 2, 6]]), changed(log(6, "011"), &[&[1, 2, 6]])],
            ends(1, 2),
        ),
        (
            "voters that have left do not",
            vec![changed(log(1, "011"), &[&[1, 2, 6]]), log(3, "01"), log(4, "01")],
            too_few(&[1, 2, 6], &[1]),
        ),
        (
            "both halves of a change",
            vec![changed(log(1, "011"), &[ALL, &[1, 2, 3]]), log(2, "01")],
            too_few(ALL, &[1, 2]),
        ),
    ];
    for (what, logs, expected) in rows {
        assert_eq!(choose(&logs).map(|history| history.last), expected, "{what}");
    }
}
