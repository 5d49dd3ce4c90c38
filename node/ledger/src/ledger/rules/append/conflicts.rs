//! Words the refusal of a request whose keys belong to other entries.

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;

/// Limits for the conflicting keys in a refusal's message: their number, and their bytes.
const CONFLICTS_SHOWN: usize = 8;
const CONFLICTS_SHOWN_BYTES: usize = 320;
/// Size limit for the list of conflicts in a refusal's metadata. The list is cut between runs; the number of conflicts is always
/// complete.
const CONFLICTS_LISTED_BYTES: usize = 400;

/// A key that an entry with other content has already used.
pub(super) struct Conflict<'p> {
    pub(super) entry: usize,
    pub(super) key: &'p str,
    pub(super) seq: u64,
}

/// Makes the refusal for key conflicts. Its metadata `conflicts` is a list of `entry=seq`. Runs of both numbers are written as
/// `first..last=first..last`, and a truncated list ends with `...`. `conflict_count` is the number of conflicts.
pub(super) fn conflict_refusal(conflicts: &[Conflict<'_>]) -> Refusal {
    let mut shown: Vec<String> = Vec::new();
    let mut bytes = 0;
    for conflict in conflicts.iter().take(CONFLICTS_SHOWN) {
        let text = format!("{:?} (entries[{}]) is seq {}", conflict.key, conflict.entry, conflict.seq);
        bytes += text.len();
        if bytes > CONFLICTS_SHOWN_BYTES && !shown.is_empty() {
            break;
        }
        shown.push(text);
    }
    let left_off = conflicts.len() - shown.len();
    let more = if left_off > 0 { format!(", and {left_off} more") } else { String::new() };
    let what = match conflicts {
        [only] => format!("{:?} already belongs to a different entry, seq {}", only.key, only.seq),
        _ => format!("these keys already belong to different entries: {}{more}", shown.join(", ")),
    };
    let message = format!("{what}; a new entry needs a new key");
    let first = conflicts.first();
    Refusal::new(
        Reason::KeyConflict,
        first.map_or_else(String::new, |conflict| format!("entries[{}].key", conflict.entry)),
        message,
    )
    .with("key", first.map_or("", |conflict| conflict.key))
    .with("seq", first.map_or(0, |conflict| conflict.seq).to_string())
    .with("conflict_count", conflicts.len().to_string())
    .with("conflicts", runs(conflicts))
}

fn runs(conflicts: &[Conflict<'_>]) -> String {
    let mut runs: Vec<(usize, u64, usize)> = Vec::new();
    for conflict in conflicts {
        match runs.last_mut() {
            Some((entry, seq, length))
                if *entry + *length == conflict.entry
                    && u64::try_from(*length).is_ok_and(|length| *seq + length == conflict.seq) =>
            {
                *length += 1;
            }
            _ => runs.push((conflict.entry, conflict.seq, 1)),
        }
    }
    let mut listed = String::new();
    for (entry, seq, length) in runs {
        let text = match length {
            1 => format!("{entry}={seq}"),
            _ => format!("{entry}..{}={seq}..{}", entry + length - 1, seq + length as u64 - 1),
        };
        if listed.len() + text.len() > CONFLICTS_LISTED_BYTES {
            listed.push_str(",...");
            break;
        }
        if !listed.is_empty() {
            listed.push(',');
        }
        listed.push_str(&text);
    }
    listed
}
