//! Small pieces of messages.

pub(crate) use tercet_base::hex::encode as hex;
use tercet_proto::money::format_count;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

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
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(at_us) * 1_000)
        .ok()
        .and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_else(|| format!("{at_us} us"))
}
