//! Calendars as people type them, and what is due by them.

use super::*;

const CHINA: &str = r#"journals = ["interbank"]
time_zone = "Asia/Shanghai"
valid_from = 2026-09-01
valid_through = 2026-11-29
sessions = ["09:00", "12:00"]
cut_off = "16:30"
holidays = [
    "2026-10-01..2026-10-07", # 国庆节
]
working_days = [2026-10-10]
"#;

fn date(text: &str) -> BusinessDate {
    BusinessDate::parse(text).unwrap()
}

fn utc(text: &str) -> i64 {
    format!("{text}Z").parse::<Timestamp>().unwrap().as_second()
}

fn changed(changes: &[(&str, &str)]) -> Result<Calendar, Fault> {
    let text = changes.iter().fold(CHINA.to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{old}");
        text.replace(old, new)
    });
    Calendar::parse(text.as_bytes())
}

#[test]
fn the_next_business_day_passes_holidays_stops_at_a_working_saturday_and_is_never_guessed() {
    let calendar = changed(&[]).unwrap();
    for (day, next) in [
        ("2026-09-04", Some("2026-09-07")),
        ("2026-09-30", Some("2026-10-08")),
        ("2026-10-03", Some("2026-10-08")),
        ("2026-10-09", Some("2026-10-10")),
        ("2026-10-10", Some("2026-10-12")),
        ("2026-11-27", None),
        ("2026-08-28", None),
        ("9999-12-31", None),
    ] {
        assert_eq!(calendar.next_business_day(date(day)), next.map(date), "{day}");
    }
    assert_eq!(calendar.runs_out(), utc("2026-11-27T08:30"));
    assert_eq!(calendar.session_ends(date("2026-10-03")), []);
}

#[test]
fn a_time_happens_once_when_the_clocks_change() {
    let berlin = changed(&[
        ("Asia/Shanghai", "Europe/Berlin"),
        ("2026-09-01", "2026-01-01"),
        ("working_days = [2026-10-10]", "weekend = []"),
        (r#""09:00", "12:00""#, r#""01:30", "02:30""#),
        ("16:30", "03:10"),
    ])
    .unwrap();
    for (day, moments) in [
        ("2026-03-28", ["2026-03-28T00:30", "2026-03-28T01:30", "2026-03-28T02:10"]),
        ("2026-03-29", ["2026-03-29T00:30", "2026-03-29T01:00", "2026-03-29T01:10"]),
        ("2026-10-25", ["2026-10-24T23:30", "2026-10-25T00:30", "2026-10-25T02:10"]),
    ] {
        let ends = berlin.session_ends(date(day));
        assert_eq!([ends[0].1, ends[1].1, berlin.cut_off(date(day))], moments.map(utc), "{day}");
    }
}

#[test]
fn a_cut_off_may_lie_at_or_after_midnight() {
    for (time, moment) in [("24:00", "2026-09-30T16:00"), ("02:00 next day", "2026-09-30T18:00")] {
        assert_eq!(changed(&[("16:30", time)]).unwrap().cut_off(date("2026-09-30")), utc(moment));
    }
}

#[test]
fn only_a_date_beyond_the_next_business_day_is_ahead() {
    let calendar = changed(&[]).unwrap();
    for (day, now, open) in [
        ("2026-10-08", "2026-09-30T04:00", None),
        ("2026-10-09", "2026-09-30T04:00", Some("2026-09-30")),
        ("2026-10-09", "2026-09-30T08:30", None),
        ("2026-10-30", "2026-09-30T08:30", Some("2026-10-08")),
    ] {
        assert_eq!(calendar.date_overtaken_by(date(day), utc(now)), open.map(date), "{day} {now}");
    }
}

#[test]
fn a_moment_is_local_unless_it_has_an_offset() {
    let calendar = changed(&[]).unwrap();
    let moment = utc("2026-09-30T08:30");
    for text in ["2026-09-30 16:30", "2026-09-30T16:30:00", "2026-09-30T08:30Z", &calendar.local(moment)] {
        assert_eq!(calendar.parse_moment(text), Some(moment), "{text}");
    }
    assert_eq!(calendar.parse_moment("2026-09-30"), None);
}

#[test]
fn every_spelling_gives_the_same_calendar() {
    let (expected, week) = (changed(&[]).unwrap(), "2026-10-01..2026-10-07");
    for change in [
        ("\n", "\r\n"),
        ("\n", "\r"),
        ("journals", "\u{feff}journals"),
        ("\"interbank\"", "“interbank”"),
        ("[\"interbank\"]", "\"interbank\""),
        ("time_zone", "TimeZone"),
        ("Asia/Shanghai", " asia/shanghai "),
        ("\"16:30\"", "16:30:00"),
        ("16:30", "4:30 PM"),
        ("16:30", "１６：３０"),
        ("[\"09:00\", \"12:00\"]", "\"9:00，12:00、16:30\""),
        ("2026-10-10", "20261010"),
        ("2026-10-10", "\"2026/10/10\""),
        (week, "2026年10月1日至2026年10月7日"),
        (week, "2026.10.1 – 2026.10.7"),
        (week, "2026-10-01 to 2026-10-06, 2026-10-07"),
        (week, "2026-10-01/2026-10-07"),
        (week, "2026-10-01-2026-10-07"),
        ("working_days", "weekend = [\"周六\", \"SUNDAY\"]\nworking-days"),
    ] {
        assert_eq!(changed(&[change]).as_ref(), Ok(&expected), "{change:?}");
    }
    let utf16: Vec<u8> = format!("\u{feff}{CHINA}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let gbk_comment = [CHINA.as_bytes(), b"# \xb5\xf7\xd0\xdd"].concat();
    assert_eq!([&utf16, &gbk_comment].map(|bytes| Calendar::parse(bytes).unwrap() == expected), [true; 2]);
}

#[test]
fn a_slip_is_refused_with_its_line() {
    let week = "2026-10-01..2026-10-07";
    for (old, new, line, why) in [
        ("\"interbank\"", "", 1, "at least one"),
        ("Asia/Shanghai", "Asia/Beijing", 2, "time zone"),
        ("Asia/Shanghai", "EST", 2, "time zone"),
        ("Asia/Shanghai", "Etc/GMT+8", 2, "time zone"),
        ("2026-11-29", "2062-11-29", 4, "years"),
        ("12:00", "3:00", 5, "not later than 09:00"),
        ("16:30", "4:30", 5, "before the cut-off"),
        ("16:30", "00:00", 6, "24:00"),
        ("16:30", "12:00 am", 6, "noon"),
        ("16:30", "16:30+08:00", 6, "without a zone"),
        ("\"16:30\"", "16.30", 6, "no time"),
        ("holidays", "holiday", 7, "none of the keys"),
        (week, "01/10/2026", 8, "year first"),
        (week, "26-10-01", 8, "year first"),
        (week, "2026-09-31", 8, "does not exist"),
        (week, "2026-10-01..07", 8, "no whole date"),
        (week, "2026-10-07..2026-10-01", 8, "ends before"),
        (week, "2025-10-01", 8, "not within"),
        (week, "2026-10-11..2026-11-17", 8, "no business day in the month"),
        (week, "2026-10-01, 2026-10-01", 8, "as line 8 does"),
        ("\", # 国庆节", ", #", 8, "TOML"),
        ("2026-10-10", "2026-10-03", 10, "line 8 makes a holiday"),
        ("2026-10-10", "2026-10-09", 10, "Friday"),
        ("working_days", "cutoff", 10, "given on line 6"),
    ] {
        let fault = changed(&[(old, new)]).expect_err(new);
        assert!(fault.line == Some(line) && fault.to_string().contains(why), "{new}: {fault}");
    }
}

#[test]
fn no_part_of_a_file_panics() {
    for end in 0..CHINA.len() {
        let (before, after) = CHINA.as_bytes().split_at(end);
        for bytes in
            [before.to_vec(), [before, &after[1..]].concat(), [before, "十".as_bytes(), after].concat()]
        {
            let _ = Calendar::parse(&bytes).map(|calendar| calendar.describe());
        }
    }
}
