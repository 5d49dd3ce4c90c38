//! Runs the transcripts in `testdata/` against the gate. They are stories: commands, and the expected answer to each of them.
//!
//! A file is a list of blocks: comment lines (`#`), one command line, `----`, the expected answer up to an empty line.
//!
//! | command | answer |
//! |---|---|
//! | `voters 1:a:east 2:b:east ...` | `ok` |
//! | `lead term=T own-from=I` | begins to lead term T, with own entries from index I; every held reply is released as `unknown` |
//! | `ack term=T node=N index=I` | the released replies, and the watermarks |
//! | `hold class=C index=I as=NAME` | the same |
//! | `demote` | stops leading; every held reply is released as `unknown` |
//! | `wipe node=N` | forgets the node's acknowledgements |
//! | `reachable class=C nodes=1,2,..` | `yes`, or what is missing |
//! | `holders index=I` | zones |
//! | `degrade since=I` | a regime record at this index says that `geo` is acknowledged as `city` |
//! | `restore` | a regime record says that `geo` waits for every site again |
//! | `picture` | the drawing of `describe` |

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{describe, parse_voters};
use crate::placement::{Class, Gate, Moment, Release, Released, TermStart, Voter, holders, reachable};

/// A reply: its name, and the class and the index that it waits for.
type Reply = (String, Class, u64);

struct Story {
    gate: Gate<Reply>,
    voters: Vec<Voter>,
    /// The acknowledged index of each node, for the drawings.
    acked: BTreeMap<u64, u64>,
    term: u64,
    /// The number of each node's data directory: how often the node was wiped.
    wiped: BTreeMap<u64, u64>,
}

/// The `name=value` arguments of a command.
struct Arguments<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Arguments<'a> {
    fn parse(words: &'a str) -> Self {
        Self(words.split_whitespace().filter_map(|word| word.split_once('=')).collect())
    }

    fn text(&self, name: &str) -> &'a str {
        self.0.get(name).unwrap_or_else(|| panic!("argument {name} is missing"))
    }

    fn number(&self, name: &str) -> u64 {
        self.text(name).parse().unwrap()
    }

    fn class(&self) -> Class {
        let word = self.text("class");
        Class::ALL.into_iter().find(|class| class.as_str() == word).unwrap()
    }
}

impl Story {
    fn new(voters: &str) -> Self {
        let voters = parse_voters(voters);
        // The leader's own log is reported by `ack`, like the others. So the gate's own node id is none of the voters'.
        let gate = Gate::new(0, voters.clone(), Moment::default().since_start);
        Self { gate, voters, acked: BTreeMap::new(), term: 0, wiped: BTreeMap::new() }
    }

    fn run(&mut self, line: &str) -> String {
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let arguments = Arguments::parse(rest);
        let now = Moment::default();
        let released = match command {
            "lead" => {
                let own_from = arguments.number("own-from");
                (self.term, self.acked) = (arguments.number("term"), BTreeMap::new());
                self.gate.lead(TermStart { term: self.term, own_from, last: own_from - 1, durable: 0 }, now)
            }
            "ack" => {
                let (term, node, index) =
                    (arguments.number("term"), arguments.number("node"), arguments.number("index"));
                if term == self.term {
                    let known = self.acked.entry(node).or_default();
                    *known = index.max(*known);
                }
                self.answer(term, node, Some(index))
            }
            "wipe" => {
                let node = arguments.number("node");
                *self.wiped.entry(node).or_default() += 1;
                self.acked.remove(&node);
                self.answer(self.term, node, None)
            }
            "hold" => {
                let (class, index) = (arguments.class(), arguments.number("index"));
                let reply = (arguments.text("as").to_owned(), class, index);
                self.gate.hold(self.term, index, class, reply, now)
            }
            "demote" => self.gate.demote(self.term + 1),
            // The leader has applied every entry that it holds a reply for.
            "degrade" => self.gate.follow_regime(Some(arguments.number("since")), u64::MAX),
            "restore" => self.gate.follow_regime(None, u64::MAX),
            "reachable" => {
                let nodes = arguments.text("nodes").split(',').filter_map(|node| node.parse().ok()).collect();
                let reached = reachable(arguments.class(), &self.voters, &nodes);
                return reached.map_or_else(|missing| missing + "\n", |()| "yes\n".into());
            }
            "holders" => {
                return holders(&self.voters, &self.acked, arguments.number("index")).join(" ") + "\n";
            }
            "picture" => return describe(&self.voters, &self.acked),
            other => panic!("{other} is no command"),
        };
        self.tell(released)
    }

    fn answer(&mut self, term: u64, node: u64, index: Option<u64>) -> Released<Reply> {
        let directory = 1 + self.wiped.get(&node).copied().unwrap_or(0);
        let now = Moment::default();
        self.gate.acknowledged(term, (node, directory), index, now.since_start, now)
    }

    fn tell(&self, released: Released<Reply>) -> String {
        let mut text = String::new();
        for ((name, class, index), release) in released {
            match release {
                Release::Demoted => writeln!(text, "unknown {name}"),
                Release::Placed(attestation) => {
                    let degraded = if attestation.degraded { ", degraded" } else { "" };
                    writeln!(text, "reply {name} ({class}, {index}{degraded})")
                }
            }
            .unwrap();
        }
        if self.gate.inherited().is_none() {
            return text + "nobody leads\n";
        }
        let placed = self.gate.placed();
        let (known, shown) = (placed.known, placed.shown);
        let shows = if shown.geo > known.geo { format!(", shown {}", shown.geo) } else { String::new() };
        text + &format!("city {} geo {}{shows}\n", known.city, known.geo)
    }
}

fn run(name: &str, transcript: &str) {
    let mut story = None;
    let mut blocks = 0;
    let mut lines = transcript.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let answer = match line.strip_prefix("voters ") {
            Some(voters) => {
                story = Some(Story::new(voters));
                "ok\n".into()
            }
            None => story.as_mut().expect("a story begins with its voters").run(line),
        };
        let (_, rule) = lines.next().unwrap_or_else(|| panic!("{name}:{}: no answer", at + 1));
        assert_eq!(rule, "----", "{name}:{}", at + 2);
        let mut expected = String::new();
        for (_, line) in lines.by_ref().take_while(|(_, line)| !line.is_empty()) {
            expected += line;
            expected += "\n";
        }
        assert_eq!(answer, expected, "{name}:{}: {line}", at + 1);
        blocks += 1;
    }
    assert!(blocks > 3, "{name} tells nothing");
}

macro_rules! transcripts {
    ($($test:ident $file:literal;)+) => {
        $(#[test]
        fn $test() {
            run($file, include_str!(concat!("../testdata/", $file)));
        })+
    };
}

transcripts! {
    city_in_the_default_topology "city.txt";
    geo_waits_for_the_remote_site "geo.txt";
    leader_changes "leader_change.txt";
    old_terms_entries "old_term.txt";
    heavy_zone "heavy_zone.txt";
    geo_does_without_the_remote_site_for_a_while "degraded.txt";
}
