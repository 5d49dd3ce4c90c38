//! How the verbs of a backup read spans of time, and show points and damage.

use std::time::Duration;

use serde_json::{Value, json};
use tercet_backup::{Damage, EpochName, Point, now_us};

use crate::common::output::{counted, printable, utc};

/// So many objects are named in an error. Standard output has all.
const NAMED: usize = 3;

/// Parses `90s`, `15m`, `24h`, `7d` or `0`.
pub(crate) fn span(text: &str) -> Result<Duration, String> {
    tercet_base::duration::parse(text).map_err(|_| "expected a span such as 90s, 15m, 24h or 7d".to_owned())
}

/// How long ago a point's round began.
pub(super) fn age(point: &Point) -> Duration {
    Duration::from_micros(now_us().saturating_sub(point.time_us()).try_into().unwrap_or(0))
}

/// The records of all groups.
pub(super) fn records(point: &Point) -> u64 {
    point.groups.iter().fold(0, |sum: u64, group| sum.saturating_add(group.last.index).saturating_add(1))
}

pub(super) fn epoch_id(epoch: EpochName) -> String {
    format!("{:032x}", u128::from_be_bytes(epoch.id))
}

pub(super) fn point_json(point: &Point) -> Value {
    let groups: Vec<_> = point
        .numbered()
        .map(|(group, of)| {
            json!({
                "group": group,
                "last_index": of.last.index,
                "last_term": of.last.term,
                "tally": format!("{:016x}", of.tally),
                "unit": of.unit.map(|unit| unit.name(group)),
                "tails": of.tails.len(),
            })
        })
        .collect();
    json!({
        "name": point.name.to_string(),
        "epoch": point.name.epoch.number,
        "epoch_id": epoch_id(point.name.epoch),
        "time": utc(point.time_us()),
        "age_seconds": age(point).as_secs(),
        "dated_ahead": point.is_dated_after(now_us()),
        "confirmed": point.is_confirmed,
        "records": records(point),
        "groups": groups,
    })
}

pub(super) fn point_text(point: &Point) -> String {
    format!(
        "point {} of {}, epoch {}: {}{}{}",
        utc(point.time_us()),
        printable(&point.cluster_name),
        point.name.epoch.number,
        counted(records(point), "record", "records"),
        if point.is_confirmed { "" } else { ", written without a leader and a majority" },
        if point.is_dated_after(now_us()) { ", dated after this machine's clock" } else { "" }
    )
}

pub(super) fn damage_json(damage: &[Damage]) -> Value {
    let one = |damage: &Damage| json!({ "object": damage.object, "fault": damage.fault.name(), "message": damage.to_string() });
    damage.iter().map(one).collect()
}

/// The first few findings, for an error.
pub(super) fn named(damage: &[Damage]) -> String {
    let first: Vec<_> = damage.iter().take(NAMED).map(Damage::to_string).collect();
    let more = damage.len().checked_sub(NAMED).filter(|more| *more > 0);
    first.join("; ") + &more.map_or_else(String::new, |more| format!("; and {more} more"))
}

/// Names the records that a backup lacks because every node has lost them. None: there are none.
pub(super) fn lost_records(holes: &[tercet_backup::Holes]) -> Option<String> {
    let named = holes
        .iter()
        .map(|holes| format!("{} of group {}", tercet_backup::name_records(&holes.lost), holes.group));
    let named = named.collect::<Vec<_>>().join(", ");
    (!holes.is_empty()).then(|| {
        format!("{named} are lost on every node, so the backup lacks them; a restore needs `tercet restore plan --partial`")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_a_unit() {
        for (text, seconds) in [
            ("0", Some(0)),
            ("90s", Some(90)),
            ("7d", Some(604_800)),
            ("7", None),
            ("-1h", None),
            ("h", None),
        ] {
            assert_eq!(span(text).ok().map(|span| span.as_secs()), seconds, "{text}");
        }
    }
}
