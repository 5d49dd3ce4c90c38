//! Small pieces of messages.

pub(crate) use tercet_base::hex::encode as hex;
use tercet_proto::money::format_count;

/// Escapes hidden characters (control characters, direction marks, zero-width ones).
#[must_use]
pub fn printable(text: &str) -> String {
    tercet_proto::text::shown(text).into_owned()
}

/// A number with the matching noun, for example `1 entry`, `6,471 entries`.
#[must_use]
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", format_count(count), if count == 1 { one } else { many })
}
