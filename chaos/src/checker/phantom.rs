//! F has no entry that no client sent: every entry's key and content were in an invocation. The exceptions are the amendments by which
//! the cluster gives a journal its rules: one as its first entry, and one that converts it.

use super::{Evidence, Findings};
use tercet_proto::canonical::{BodyView, EntryView};

pub(super) fn check(evidence: &Evidence<'_>, findings: &mut Findings) {
    let mut has_all_rules = false;
    for logged in &evidence.log {
        let Ok(view) = &logged.view else { continue };
        if gives_rules(view, logged.entry.seq, &mut has_all_rules) {
            continue;
        }
        let sent = evidence
            .attempts(view.key())
            .is_some_and(|attempts| attempts.all.iter().any(|attempt| attempt.content == logged.content));
        if !sent {
            findings.add(format!(
                "seq {}, key {:?}, was never sent by anybody",
                logged.entry.seq,
                view.key()
            ));
        }
    }
}

/// Whether the cluster may have appended this entry by itself.
fn gives_rules(view: &EntryView<'_>, seq: u64, has_all_rules: &mut bool) -> bool {
    let Some(BodyView::Amendment(amendment)) = view.extras().body else { return false };
    if amendment.all_rules {
        view.key().starts_with("tercet-rules") && !std::mem::replace(has_all_rules, true)
    } else {
        amendment.production && seq == 1 && view.key() == "tercet-production"
    }
}
