//! Small pieces of messages.

pub(crate) use tercet_base::hex::encode as hex;
use tercet_proto::money::format_count;

/// Escapes hidden characters (control characters, direction marks, zero-width ones).
#[must_use]
pub fn printable(text: &str) -> String {
    tercet_proto::text::shown(text).into_owned()
}

/// One argument, as a shell takes it.
#[must_use]
pub fn shell_word(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:,=@+".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A number with the matching noun, for example `1 entry`, `6,471 entries`.
#[must_use]
pub fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{} {}", format_count(count), if count == 1 { one } else { many })
}

/// Formats microseconds since 1970 as RFC 3339, UTC. Outside the years 0 to 9999 it returns the number.
pub fn utc(at_us: i64) -> String {
    tercet_base::utc::rfc3339(at_us).unwrap_or_else(|| format!("{at_us} us"))
}
