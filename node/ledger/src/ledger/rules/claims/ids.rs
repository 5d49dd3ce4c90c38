//! The references of an entry, of which its names are made.

use tercet_proto::canonical::EntryView;

use crate::identity::{Facts, Form};
use crate::payment;

/// The references that an entry has given, without `NOTPROVIDED`.
#[derive(Clone, Copy, Default)]
pub(super) struct Ids<'a> {
    pub(super) instruction: Option<&'a str>,
    pub(super) end_to_end: Option<&'a str>,
    pub(super) transaction: Option<&'a str>,
    pub(super) uetr: Option<&'a str>,
}

impl<'a> Ids<'a> {
    pub(super) fn stated_by(entry: &EntryView<'a>) -> Self {
        let mut ids = Self::default();
        for reference in entry.references().filter(|it| payment::is_given(it.text)) {
            // The numbers of the fields in `References`.
            match reference.tag {
                2 => ids.instruction = Some(reference.text),
                3 => ids.end_to_end = Some(reference.text),
                4 => ids.transaction = Some(reference.text),
                6 => ids.uetr = Some(reference.text),
                _ => {}
            }
        }
        ids
    }
}

/// What is left of a row's id if a spreadsheet takes it for a number and saves the file again. None: it is no number, or a UETR names
/// the row.
pub(super) fn row_number(facts: Facts, id: &str) -> Option<&str> {
    let is_number = facts.form == Form::Row && !facts.has_uetr && id.bytes().all(|it| it.is_ascii_digit());
    is_number.then(|| id.trim_start_matches('0'))
}
