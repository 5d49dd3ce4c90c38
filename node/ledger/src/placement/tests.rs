//! Tests of placement: tables, properties compared with the definition, and transcripts (`testdata/`).

mod leadership;
mod properties;
mod regimes;
mod standing;
mod tables;
mod transcripts;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::{Class, Voter, watermark};

/// The default topology: a1 and a2 in zone a, b1 and b2 in zone b, both in site east; c1 in zone c in site west.
fn voters_221() -> Vec<Voter> {
    parse_voters("1:a:east 2:a:east 3:b:east 4:b:east 5:c:west")
}

/// Parses voters in the form `id:zone:site`, separated by spaces.
fn parse_voters(text: &str) -> Vec<Voter> {
    text.split_whitespace()
        .map(|voter| {
            let parts: Vec<&str> = voter.split(':').collect();
            Voter::new(parts[0].parse::<u64>().unwrap(), parts[1], parts[2])
        })
        .collect()
}

/// Draws the acknowledgements: a line per voter with its location and a bar up to its index, then the watermark of each class.
fn describe(voters: &[Voter], acked: &BTreeMap<u64, u64>) -> String {
    const BAR_CHARS: u64 = 20;
    let highest = acked.values().copied().max().unwrap_or(0).max(1);
    let mut text = String::new();
    for voter in voters {
        let acked_here = acked.get(&voter.node_id).copied();
        let filled = acked_here.unwrap_or(0).saturating_mul(BAR_CHARS) / highest;
        let bar: String = (0..BAR_CHARS).map(|at| if at < filled { 'x' } else { '.' }).collect();
        let shown = acked_here.map_or_else(|| "-".to_owned(), |index| index.to_string());
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "{bar} {shown:>8}  node {} zone {} site {}",
            voter.node_id, voter.zone, voter.site
        );
    }
    for class in Class::ALL {
        let _ = writeln!(text, "{class} {}", watermark(class, voters, acked));
    }
    text
}
