//! After a restore, the former cluster may have sent instructions that this one knows nothing of.
//!
//! It may have gone on to any session, so only the operator knows the last. The NOTE `settle-restored-SEQ-N` records that word; `SEQ` is
//! the last entry that the restore has kept, so it does not count after another restore.
//!
//! Invariant: no new instruction is made for a session that may have been paid without the files that were sent, or the word that there are
//! none.

use serde::{Deserialize, Serialize};
use tercet_proto::reason::Reason;
use tercet_proto::refusal;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::books::Books;
use super::findings::objection;
use super::findings::{Cause, List};
use super::order::AfterRestore;
use super::record::payload;
use super::trust::newest_note;
use crate::failure::Failure;
use crate::once;

#[derive(Serialize, Deserialize)]
struct Recorded {
    last_sent: u32,
}

/// The last word, and the key for another. None: the journal was never restored.
pub async fn recorded(books: &Books<'_>) -> Result<Option<(Option<u32>, String)>, Failure> {
    let Some(prefix) = books.restored_seq.map(crate::records::restored_prefix) else {
        return Ok(None);
    };
    let (word, key) = newest_note::<Recorded>(books, &prefix).await?;
    Ok(Some((word.map(|word| word.last_sent), key)))
}

/// Adds the risk that the session was instructed before a restore, unless the journal has an operator's word about that.
pub async fn add_risk_of_restore(books: &Books<'_>, risks: &mut List) -> Result<(), Failure> {
    match AfterRestore::default().ensure_given(books).await {
        Err(failure)
            if failure.refusal.as_ref().is_some_and(|it| it.reason == Reason::SettlementMismatch) =>
        {
            risks.add(Cause::Restored, failure.message);
            Ok(())
        }
        other => other,
    }
}

impl AfterRestore {
    /// Refuses a session that may have been paid, unless the operator has said what was sent.
    pub async fn ensure_given(&self, books: &Books<'_>) -> Result<(), Failure> {
        let Some((recorded, _)) = recorded(books).await? else { return Ok(()) };
        let (session, last) = (books.session.number, self.last_sent.or(recorded));
        if self.none_sent || !self.sent.is_empty() || last.is_some_and(|last| last < session) {
            return Ok(());
        }
        let why = format!(
            "journal {} was restored from a backup, so the former cluster may have sent instructions for session {session}. Ask the central \
             bank",
            books.journal.name
        );
        Err(Failure::refused(objection(refusal::Cause::SentBeforeRestore, why)))
    }

    /// Records `--last-sent`, if that is news.
    pub async fn record(&self, books: &Books<'_>) -> Result<(), Failure> {
        let Some(last_sent) = self.last_sent else { return Ok(()) };
        if let Some((_, key)) = recorded(books).await?.filter(|(known, _)| *known != Some(last_sent)) {
            let (business_date, payload) =
                (books.journal.business_date.clone(), payload(&Recorded { last_sent })?);
            let note =
                v1::Entry { key, kind: Kind::Note.into(), business_date, payload, ..Default::default() };
            once::append(books.writer()?, &books.journal.name, note).await?;
        }
        Ok(())
    }
}
