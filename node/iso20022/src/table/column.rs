//! The columns that a caller asks for.

/// The most columns that one read takes from a file.
pub(super) const MAX_USED_COLUMNS: usize = 28;

/// What a column holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Any printable text.
    Text,
    /// A bank or an account. One that a spreadsheet has spoilt, such as `1.03E+11`, `#N/A` or `????`, is refused.
    Name,
    /// An identifier, checked like a name. A totals row may have one.
    Reference,
    /// A UETR; it is read in lower case.
    Uetr,
    /// A currency code; it is read in upper case.
    Currency,
    /// A date. All dates of a file have one order.
    Date,
    /// An amount. All amounts of a file have one decimal mark.
    Amount,
}

/// A column to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    pub(super) name: &'static str,
    pub(super) aliases: &'static [&'static str],
    pub(super) kind: Kind,
    pub(super) required: bool,
    pub(super) is_extra: bool,
}

impl Column {
    /// A column that the header must name, unless `--set` supplies it. Its cells may be empty.
    #[must_use]
    pub const fn required(name: &'static str, kind: Kind) -> Self {
        Self { name, aliases: &[], kind, required: true, is_extra: false }
    }

    /// A column that a file may lack.
    #[must_use]
    pub const fn optional(name: &'static str, kind: Kind) -> Self {
        Self { name, aliases: &[], kind, required: false, is_extra: false }
    }

    /// An optional column that never refuses a file. If a cell of it cannot be read, it is among [`super::Table::unread_columns`].
    #[must_use]
    pub const fn extra(name: &'static str, kind: Kind) -> Self {
        Self { is_extra: true, ..Self::optional(name, kind) }
    }

    /// Adds other headers for the column. The first that the file has counts, and its name before all.
    #[must_use]
    pub const fn or(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }
}
