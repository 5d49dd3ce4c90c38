//! Which verifier a pack needs, and the note `PACK.verifier.txt` that tells its auditor.
//!
//! Invariant: the note lies beside the pack, because released verifiers reject a pack with any added file or field.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access};

use super::folder::beside;
use super::sources::Day;
use crate::common::exit::Failure;
use crate::common::output::{hex, warn};

const NOTE_BEGINNING: &str = "The Tercet pack of";

/// What a pack asks of its verifier.
pub(super) struct Needs {
    pub(super) pack_version: u32,
    /// A release whose two verifiers read the pack, as those of all later releases do.
    pub(super) release: &'static str,
    /// The text for the auditor. None: the verifiers of 0.3.0 read the pack.
    note: Option<String>,
}

impl Needs {
    pub(super) fn of_day(day: &Day) -> Self {
        let release = if day.has_level_5_rules { "0.5.0" } else { "0.4.0" };
        let cause = if day.has_level_5_rules {
            Some("has an amendment or a hold with a rule of level 5")
        } else if day.has_level_4_rules {
            Some("has an amendment that turns on a rule of level 4")
        } else {
            day.holds
                .as_ref()
                .map(|_| "has version 2, whose statements show a POST with the references of its hold")
        };
        let note = cause.map(|cause| {
            format!(
                "{NOTE_BEGINNING} {}, with day hash {}, needs\nverify_day.py or `tercet pack verify` of Tercet {release} or later.\n\
                 It {cause}.\n\n\
                 An older verifier may reject it with words such as \"day.json does not say what day.bin says\", although nothing was changed.\n\
                 Take the newer verifier from a source that you trust; `tercet pack script` prints it. Only its verdict counts: this note\n\
                 proves nothing. Keep the note outside of the pack's folder.\n",
                day.record.date,
                hex(&day.record.hash())
            )
        });
        Self {
            pack_version: day.labels.pack_version,
            release: if note.is_some() { release } else { "0.3.0" },
            note,
        }
    }

    /// Removes the note of an earlier pack, and writes that of this one. Returns its path, if it was written.
    pub(super) fn write_note(&self, pack: &Path) -> Result<Option<PathBuf>, Failure> {
        let path = beside(pack, ".verifier.txt")?;
        let failed = |error: io::Error| Failure::failed(format!("{}: {error}", path.display()));
        if path.symlink_metadata().is_ok() {
            if !std::fs::read(&path).is_ok_and(|text| text.starts_with(NOTE_BEGINNING.as_bytes())) {
                if let Some(note) = &self.note {
                    warn(&format!(
                        "{} is not Tercet's file, and is left as it is. Tell the auditor: {note}",
                        path.display()
                    ));
                }
                return Ok(None);
            }
            std::fs::remove_file(&path).map_err(failed)?;
        }
        let Some(note) = &self.note else { return Ok(None) };
        let mut file = durable::create(&path, Access::Ordinary).map_err(failed)?;
        file.write_all(note.as_bytes()).and_then(|()| durable::finish(file)).map_err(failed)?;
        Ok(Some(path))
    }
}
