//! How far a restore goes: `--epoch`, `--until TIME` and `--through JOURNAL:SEQ`, as people type them.

use tercet_recovery::restore::{EpochChoice, Through};

/// The value of `--epoch`.
pub(super) fn parse_epoch(text: &str) -> Result<EpochChoice, &'static str> {
    let epoch = text.parse().map(EpochChoice::Number).or_else(|_| text.parse().map(EpochChoice::Named));
    epoch.map_err(|_| "name an epoch by its number, or as NUMBER-ID; `tercet backup list` shows them")
}

/// The value of `--through`.
pub(super) fn parse_through(text: &str) -> Result<Through, String> {
    let parts = text.trim().rsplit_once(':').filter(|(journal, _)| !journal.is_empty());
    let through =
        parts.and_then(|(journal, seq)| Some(Through { journal: journal.into(), seq: seq.parse().ok()? }));
    through.ok_or_else(|| "name the last entry to keep by its journal and seq, as in interbank:4711".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::moments::parse_time;

    #[test]
    fn one_moment_may_be_written_in_many_ways() {
        let moment = 1_767_592_980_000_000;
        for text in [
            "2026-01-05T06:03:00Z",
            "2026-01-05t06:03z",
            " 2026-01-05 6:03 UTC ",
            "2026-01-05T14:03:00+08:00",
            "2026-01-05 14:03:00 +0800",
            "2026-01-05 14:03+08",
            "2026-01-05 14:03 UTC+8",
            "2026-01-05T02:33-03:30",
            "1767592980000000",
        ] {
            assert_eq!(parse_time(text), Ok(moment), "{text}");
        }
        assert_eq!(parse_time("2026-01-05T06:03:00,123456789+00:00"), Ok(moment + 123_456));
    }

    #[test]
    fn a_time_is_never_guessed() {
        assert!(parse_time("2026-01-05 14:03").is_err_and(|why| why.contains("ambiguous")));
        for text in [
            "",
            "14:03",
            "14:03 UTC",
            "2026-01-05",
            "2026-01-05 14:03 CST",
            "2026-01-05 02:03 PM",
            "2026-02-30T14:03Z",
            "2026-01-05T14:03+8:0",
            "2026-01-05T14:03+-8",
            "2026-01-05T14:03+80",
            "2026-01-05T14:03+08:60",
            "2026-01-05T14:03+八8",
            "1767592980",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_seq_stands_behind_the_last_colon() {
        assert_eq!(parse_through("a:b:7"), Ok(Through { journal: "a:b".into(), seq: 7 }));
        for text in ["j", "j:", ":7", "j:-1", "j:1,000", "j:99999999999999999999"] {
            assert!(parse_through(text).is_err(), "{text}");
        }
    }
}
