//! Reads a file of any form into parts: its messages, or its table.
//!
//! Invariant: a file is read and checked as a whole before any of it is used.

use std::sync::Arc;

use tercet_iso20022::message::Message;
use tercet_iso20022::read::{self, FileError, Form};
use tercet_iso20022::table::{self, Warning};
use tercet_iso20022::text::Undecodable;
use tercet_proto::text::quote;

use super::{Content, Part, Rules};
use crate::Notice;
use crate::import::read::columns::Columns;
use crate::import::read::files::InputFile;
use crate::import::read::{complete, doubts};
use crate::import::{Order, STATUS};

const TWO_READINGS: &str = "it is valid UTF-8, and --encoding would make another text of it: import it without --encoding, or with it as the only PATH";

impl From<FileError> for Content {
    fn from(error: FileError) -> Self {
        let is_xml = !matches!(
            error.cause,
            read::Cause::Io(_)
                | read::Cause::TooLarge
                | read::Cause::Undecodable(Undecodable { is_stated_by_file: false, .. })
        );
        Self::Unreadable(error.to_string(), is_xml.then_some(Form::Xml))
    }
}

impl Rules {
    /// The parts of a file. One that is passed over has a part only if it is complete, and asks for something.
    pub(crate) fn read<'f>(&self, file: &'f InputFile) -> Vec<Part<'f>> {
        let part = |content| Part::new(file, self.clone(), content);
        let mut parts = self.parts(file).unwrap_or_else(|unread| vec![part(unread)]);
        if let [only] = &mut parts[..] {
            only.is_alone = true;
        }
        if !file.is_passed_over {
            return parts;
        }
        let asks = |it: &Part<'_>| {
            it.refusal().is_some() && !it.is_unread() || it.kind.moves_money() && it.len() > 0
        };
        Vec::from_iter(parts.iter().any(asks).then(|| part(Content::PassedOver)))
    }

    /// Like [`Rules::read`], for a caller that knows which text it wants: a file that has two readings gives the parts of both.
    pub(crate) fn read_each_way<'f>(&self, file: &'f InputFile) -> Vec<Part<'f>> {
        let Some(given) = self.order.table.encoding else { return self.read(file) };
        if !read::load(&file.path).is_ok_and(|bytes| read::is_also_utf8(&bytes, given)) {
            return self.read(file);
        }
        let read = |encoding| {
            let mut order = Order { paths: vec![file.path.clone()], ..(*self.order).clone() };
            order.table.encoding = encoding;
            Self { order: Arc::new(order), ..self.clone() }.read(file)
        };
        read(None).into_iter().chain(read(Some(given)).into_iter().filter(|part| !part.is_unread())).collect()
    }

    fn parts<'f>(&self, file: &'f InputFile) -> Result<Vec<Part<'f>>, Content> {
        let before = self.needs_markers.then(|| complete::stamp(&file.path));
        let bytes = read::load(&file.path)?;
        let missing = before
            .and_then(|before| complete::check_marker(&file.path, before).err())
            .map(|it| it.to_string());
        let parsed = match Form::of(&bytes) {
            _ if self.has_two_readings(file, &bytes) => {
                Err(Content::Unreadable(TWO_READINGS.to_owned(), None))
            }
            Form::Xml => self.messages(file, bytes),
            Form::Xlsx => self.table(file, &bytes, Form::Xlsx, None),
            // A waiver may stand in for the marker.
            form => self.table(file, &bytes, form, missing.as_deref()),
        };
        parsed.map_err(|unread| match (unread, missing) {
            // The marker alone would not be enough.
            (Content::Unreadable(why, None), Some(missing)) => Content::HeldBack(format!("{why}; {missing}")),
            (unread, missing) => missing.map_or(unread, Content::HeldBack),
        })
    }

    /// Whether `--encoding` may be meant for other files, and would garble this one.
    fn has_two_readings(&self, file: &InputFile, bytes: &[u8]) -> bool {
        self.order.paths != std::slice::from_ref(&file.path)
            && self.order.table.encoding.is_some_and(|given| read::is_also_utf8(bytes, given))
    }

    /// `incomplete` says why the file may be cut short.
    fn table<'f>(
        &self,
        file: &'f InputFile,
        bytes: &[u8],
        form: Form,
        incomplete: Option<&str>,
    ) -> Result<Vec<Part<'f>>, Content> {
        // Also where the journal does not keep them, the other columns tell one payment from another.
        let mut options = self.order.table.clone();
        options.columns.retain(|(name, _)| !name.eq_ignore_ascii_case(STATUS));
        let payments = table::read_whole_payments(bytes, &options, &self.currencies).map_err(|error| {
            let is_for_operator = matches!(error.flag(), Some("--encoding" | "--time-zone"));
            Content::Unreadable(error.to_string(), (!is_for_operator).then_some(form))
        })?;
        let mut warnings = payments.warnings();
        if self.order.keeps_columns()
            && payments.has_stale_others()
            && !warnings.contains(&Warning::StaleFormulas)
        {
            warnings.push(Warning::StaleFormulas);
        }
        let oddity = |warning: &Warning| match warning {
            // The marker decides whether the file is whole.
            Warning::NoLineEnd(_) => self.is_check.then(|| (Notice::NotCheckable, warning.to_string())),
            _ => doubts::doubt_in(warning).is_none().then(|| (Notice::ReadAsSent, warning.to_string())),
        };
        let columns = Columns::classify(&payments, self.order.status_column()).ok_or_else(|| {
            let header = quote(self.order.status_column().unwrap_or_default());
            Content::Unreadable(format!("--column status: no other column has the header {header}"), None)
        })?;
        Ok(vec![Part {
            doubts: doubts::of_table(bytes, incomplete, &warnings),
            oddities: warnings.iter().filter_map(oddity).collect(),
            ..Part::new(file, self.clone(), Content::Table(Box::new(payments), form, columns))
        }])
    }

    fn messages<'f>(&self, file: &'f InputFile, bytes: Vec<u8>) -> Result<Vec<Part<'f>>, Content> {
        let content = |mut message: Message| {
            message.allow_currencies(&self.currencies);
            message.set_zone(self.order.table.zone.clone());
            Content::Message(Box::new(message))
        };
        let part = |content| {
            let part = Part::new(file, self.clone(), content);
            Part { doubts: Vec::from_iter(part.doubt_about_header()), ..part }
        };
        let (messages, others) = read::read_contents(bytes, self.order.table.encoding)?;
        Ok(messages
            .into_iter()
            .map(content)
            .chain(others.into_iter().map(Content::Other))
            .map(part)
            .collect())
    }
}
