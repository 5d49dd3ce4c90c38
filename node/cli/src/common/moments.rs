//! Moments as people type them.
//!
//! Invariant: a time is never guessed. It has a date and a zone, whatever this machine's are.

use tercet_base::utc;

/// The value of `--since` or `--until`, in microseconds since 1970.
pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    const EXAMPLE: &str = "as in 2026-01-05T14:03:00+08:00 or \"2026-01-05 06:03 UTC\"";
    let text = text.trim().to_ascii_uppercase();
    // The field recordedAtUs of `tercet read`. A number of seconds or milliseconds is shorter.
    if let (16, Ok(us)) = (text.len(), text.parse::<u64>().map(u64::cast_signed)) {
        return Ok(us);
    }
    let wrong = || format!("write the date, the time and the zone, {EXAMPLE}");
    let (date, rest) = text.split_once(['T', ' ']).ok_or_else(wrong)?;
    let rest = rest.trim_start();
    let end = rest.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c)).unwrap_or(rest.len());
    let (clock, zone) = rest.split_at(end);
    let hour = if clock.find(':') == Some(1) { "0" } else { "" };
    let local_us = utc::parse(&format!("{date}T{hour}{clock}")).ok_or_else(wrong)?;
    if zone.is_empty() {
        return Err(format!("a time without a zone is ambiguous: add Z for UTC or an offset, {EXAMPLE}"));
    }
    let unknown = || format!("the zone must be Z, UTC or an offset, {EXAMPLE}");
    Ok(local_us - offset_minutes(zone.trim()).ok_or_else(unknown)? * 60_000_000)
}

/// `Z`, `UTC`, `+08:00`, `+0800`, `+08` or `UTC+8`. Names like CST mean several zones.
fn offset_minutes(zone: &str) -> Option<i64> {
    let offset = zone.strip_prefix("UTC").or_else(|| zone.strip_prefix("GMT")).unwrap_or(zone);
    if offset.is_empty() || zone == "Z" {
        return Some(0);
    }
    let (sign, digits) =
        offset.strip_prefix('+').map(|rest| (1, rest)).or_else(|| Some((-1, offset.strip_prefix('-')?)))?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(both) => both,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    let number =
        |text: &str| text.parse::<i64>().ok().filter(|_| text.bytes().all(|digit| digit.is_ascii_digit()));
    let (hours, minutes) = (
        number(hours).filter(|hours| *hours <= 14)?,
        number(minutes).filter(|count| minutes.len() == 2 && *count < 60)?,
    );
    Some(sign * (hours * 60 + minutes))
}
