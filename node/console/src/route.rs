//! The views of the console and their addresses.
//!
//! Invariants: every view has an address, from which [`View::parse`] gives it back; all addresses lie directly below the secret prefix, so
//! links are relative and no page contains the prefix.

use std::fmt::Write as _;

use crate::words::Lang;

/// The five screens of the rail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Screen {
    Overview,
    Events,
    Drills,
    Journals,
    Positions,
}

/// What a page shows. Empty texts and zeros stand for the defaults, and `page` is a page token of the node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum View {
    /// `lost` is `zone:NAME` or `site:NAME`.
    Overview {
        group: u32,
        lost: String,
    },
    Node {
        name: String,
    },
    Events {
        minutes: u32,
        before_us: i64,
    },
    Drills,
    Report {
        digest: String,
    },
    Journals {
        page: String,
    },
    /// `to` pins the newest entry that is shown.
    Entries {
        journal: String,
        to: u64,
    },
    /// The entries that were recorded from `since` to before `until`, in UTC. `to` is as above.
    Span {
        journal: String,
        since: String,
        until: String,
        to: u64,
    },
    Accounts {
        journal: String,
        page: String,
    },
    Days {
        journal: String,
        date: String,
    },
    Statement {
        journal: String,
        account: String,
        from: String,
        to: String,
        page: String,
    },
    Entry {
        journal: String,
        seq: u64,
    },
    Search {
        text: String,
        journal: String,
        from: String,
    },
    Positions {
        journal: String,
        session: u32,
        all: bool,
        page: String,
    },
}

/// The decoded pairs of a query string.
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    pub(crate) fn parse(query: &str) -> Self {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    pub(crate) fn text(&self, name: &str) -> String {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.clone()).unwrap_or_default()
    }

    /// None: it is given, and is no such number.
    fn number<T: std::str::FromStr + Default>(&self, name: &str) -> Option<T> {
        let text = self.text(name);
        if text.is_empty() { Some(T::default()) } else { text.parse().ok() }
    }
}

fn decode(text: &str) -> String {
    let (mut bytes, mut rest) = (Vec::with_capacity(text.len()), text.as_bytes());
    while let [first, behind @ ..] = rest {
        let digit = |at: usize| char::from(*behind.get(at)?).to_digit(16);
        let escaped = digit(0).zip(digit(1)).and_then(|(high, low)| u8::try_from(high * 16 + low).ok());
        let (byte, skipped) = match (*first, escaped) {
            (b'%', Some(byte)) => (byte, 2),
            (b'+', _) => (b' ', 0),
            (other, _) => (other, 0),
        };
        bytes.push(byte);
        rest = &behind[skipped..];
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

impl View {
    pub(crate) fn of(screen: Screen) -> Self {
        match screen {
            Screen::Overview => Self::Overview { group: 0, lost: String::new() },
            Screen::Events => Self::Events { minutes: 0, before_us: 0 },
            Screen::Drills => Self::Drills,
            Screen::Journals => Self::Journals { page: String::new() },
            Screen::Positions => Self::positions("", 0),
        }
    }

    pub(crate) fn entries(journal: &str) -> Self {
        Self::Entries { journal: journal.into(), to: 0 }
    }

    pub(crate) fn entry(journal: &str, seq: u64) -> Self {
        Self::Entry { journal: journal.into(), seq }
    }

    /// The statement of one date. Empty: the journal's business date.
    pub(crate) fn statement(journal: &str, account: &str, date: &str) -> Self {
        Self::Statement {
            journal: journal.into(),
            account: account.into(),
            from: date.into(),
            to: date.into(),
            page: String::new(),
        }
    }

    pub(crate) fn positions(journal: &str, session: u32) -> Self {
        Self::Positions { journal: journal.into(), session, all: false, page: String::new() }
    }

    /// The view at a path below the prefix.
    pub(crate) fn parse(path: &str, query: &Query) -> Option<Self> {
        let (journal, page) = (query.text("journal"), query.text("page"));
        let (from, to) = (query.text("from"), query.text("to"));
        Some(match path {
            "" => Self::Overview { group: query.number("group")?, lost: query.text("lost") },
            "node" => Self::Node { name: query.text("name") },
            "events" => {
                Self::Events { minutes: query.number("minutes")?, before_us: query.number("before")? }
            }
            "drills" => Self::Drills,
            "report" => Self::Report { digest: query.text("digest") },
            "journals" => Self::Journals { page },
            "journal" => Self::Entries { journal, to: query.number("to")? },
            "span" => Self::Span {
                journal,
                since: query.text("since"),
                until: query.text("until"),
                to: query.number("to")?,
            },
            "accounts" => Self::Accounts { journal, page },
            "days" => Self::Days { journal, date: query.text("date") },
            "statement" => Self::Statement { journal, account: query.text("account"), from, to, page },
            "entry" => Self::Entry { journal, seq: query.number("seq")? },
            "search" => Self::Search { text: query.text("q"), journal, from },
            "positions" => {
                let all = !query.text("all").is_empty();
                Self::Positions { journal, session: query.number("session")?, all, page }
            }
            _ => return None,
        })
    }

    /// The path, and the pairs of the query that differ from their defaults.
    pub(crate) fn address(&self, lang: Lang) -> (&'static str, Vec<(&'static str, String)>) {
        fn number(value: impl ToString) -> String {
            Some(value.to_string()).filter(|text| text != "0").unwrap_or_default()
        }
        let (path, mut pairs) = match self.clone() {
            Self::Overview { group, lost } => ("./", vec![("group", number(group)), ("lost", lost)]),
            Self::Node { name } => ("node", vec![("name", name)]),
            Self::Events { minutes, before_us } => {
                ("events", vec![("minutes", number(minutes)), ("before", number(before_us))])
            }
            Self::Drills => ("drills", vec![]),
            Self::Report { digest } => ("report", vec![("digest", digest)]),
            Self::Journals { page } => ("journals", vec![("page", page)]),
            Self::Entries { to, .. } => ("journal", vec![("to", number(to))]),
            Self::Span { since, until, to, .. } => {
                ("span", vec![("since", since), ("until", until), ("to", number(to))])
            }
            Self::Accounts { page, .. } => ("accounts", vec![("page", page)]),
            Self::Days { date, .. } => ("days", vec![("date", date)]),
            Self::Statement { account, from, to, page, .. } => {
                ("statement", vec![("account", account), ("from", from), ("to", to), ("page", page)])
            }
            Self::Entry { seq, .. } => ("entry", vec![("seq", number(seq))]),
            Self::Search { text, from, .. } => ("search", vec![("q", text), ("from", from)]),
            Self::Positions { session, all, page, .. } => (
                "positions",
                vec![("session", number(session)), ("all", number(u8::from(all))), ("page", page)],
            ),
        };
        pairs.insert(0, ("journal", self.journal().to_owned()));
        pairs.push(("lang", lang.code().to_owned()));
        pairs.retain(|(_, value)| !value.is_empty());
        (path, pairs)
    }

    pub(crate) fn href(&self, lang: Lang) -> String {
        let (path, pairs) = self.address(lang);
        let mut href = path.to_owned();
        for (at, (name, value)) in pairs.iter().enumerate() {
            let _ = write!(href, "{}{name}=", if at == 0 { '?' } else { '&' });
            for byte in value.bytes() {
                if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
                    href.push(char::from(byte));
                } else {
                    let _ = write!(href, "%{byte:02X}");
                }
            }
        }
        href
    }

    /// The journal that it is about. Empty: none.
    pub(crate) fn journal(&self) -> &str {
        match self {
            Self::Entries { journal, .. }
            | Self::Span { journal, .. }
            | Self::Accounts { journal, .. }
            | Self::Days { journal, .. }
            | Self::Statement { journal, .. }
            | Self::Entry { journal, .. }
            | Self::Search { journal, .. }
            | Self::Positions { journal, .. } => journal,
            _ => "",
        }
    }

    pub(crate) const fn screen(&self) -> Screen {
        match self {
            Self::Overview { .. } | Self::Node { .. } => Screen::Overview,
            Self::Events { .. } => Screen::Events,
            Self::Drills | Self::Report { .. } => Screen::Drills,
            Self::Positions { .. } => Screen::Positions,
            _ => Screen::Journals,
        }
    }

    /// Whether an open page reads it again each second. The others make a node search its files, so they are read once.
    pub(crate) const fn is_live(&self) -> bool {
        !matches!(
            self,
            Self::Span { .. }
                | Self::Days { .. }
                | Self::Statement { .. }
                | Self::Entry { .. }
                | Self::Search { .. }
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_gives_its_view_back() {
        let odd = "<b>清算 &a=1+%41#/..";
        for view in [
            View::Overview { group: 3, lost: "zone:a".into() },
            View::Node { name: odd.into() },
            View::Events { minutes: 10, before_us: 7 },
            View::Drills,
            View::Report { digest: "0".into() },
            View::Journals { page: odd.into() },
            View::Entries { journal: "0".into(), to: u64::MAX },
            View::Span { journal: "j".into(), since: "2026-01-05T14:00".into(), until: odd.into(), to: 7 },
            View::Accounts { journal: "j".into(), page: odd.into() },
            View::Days { journal: "j".into(), date: "2026-01-05".into() },
            View::statement("j", odd, "2026-01-05"),
            View::Statement {
                journal: "j".into(),
                account: "a".into(),
                from: String::new(),
                to: String::new(),
                page: odd.into(),
            },
            View::entry("j", 1),
            View::Search { text: odd.into(), journal: String::new(), from: "2026-01-05".into() },
            View::Positions { journal: "j".into(), session: 2, all: true, page: "p".into() },
        ] {
            let href = view.href(Lang::Chinese);
            let (path, query) = href.split_once('?').unwrap();
            assert_eq!(
                View::parse(path.trim_start_matches("./"), &Query::parse(query)),
                Some(view),
                "{href}"
            );
        }
    }

    #[test]
    fn broken_queries_are_read_or_refused_without_a_panic() {
        assert_eq!(Query::parse("q=a+%zz%f%&&=").text("q"), "a %zz%f%");
        assert_eq!(Query::parse("q=%ff").text("q"), "\u{fffd}");
        assert_eq!(View::parse("entry", &Query::parse("seq=-1")), None);
        assert_eq!(View::parse("../events", &Query::parse("")), None);
    }
}
