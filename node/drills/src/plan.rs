//! The file of a drill.
//!
//! ```toml
//! name = "zone-loss"
//! mode = "live"                               # or "observe": evaluates the steps and touches nothing
//! targets = { rto = "5s", rpo = 0 }           # seconds without an acknowledgement; acknowledged entries that are missing
//! blocked = ["Mon-Fri 08:00-18:00 +08:00"]    # no drill at these times
//! probe = "drill_probe"                       # the journal that the drill's own client appends to
//! max_gap = "15s"                             # the drill is aborted if clients wait for longer
//! steps = [
//!     { do = "fault", kind = "cut", zone = "a", for = "10s" },          # or site = "west", or between = ["a", "b"]
//!     { do = "fault", kind = "slow", by = "50ms", zone = "@leader", for = "10s" },   # the zone that leads when the step begins
//!     { do = "external", zone = "a", within = "10m" },                  # or site = "east", or nodes = ["a1"]; takeover = true
//!     { do = "switchover", to = "b" },
//!     { do = "wait", for = "5s" },
//!     { do = "takeover", at = "c1" },                                   # only evaluated
//! ]
//! ```
//!
//! Invariant: a plan that was read can be carried out: its names are checked against the cluster later, everything else here.

use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Time, Weekday};
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};
use tercet_base::hex::encode as hex;
use tercet_base::input;
use tercet_ledger::approval::DRILL;
use tercet_proto::canonical::sha256;
use tercet_proto::v1;

use crate::error::Error;
use crate::external::External;
pub(crate) use crate::span::Span;
use crate::zone::{LEADER_ZONE, zone_in_words};

/// The longest fault. The longest planned operation lasts ten minutes, too.
const FAULT_MAX: Duration = Duration::from_secs(600);
/// With the drill's time and the number of an append, a name must fit into a key.
const NAME_BYTES_MAX: usize = 32;

/// A drill.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Drill {
    /// `[a-z0-9_-]{1,32}`
    pub name: String,
    #[serde(default)]
    pub mode: Mode,
    pub targets: Targets,
    #[serde(default)]
    pub blocked: Vec<Blocked>,
    #[serde(default = "probe")]
    pub probe: String,
    /// The drill is aborted if clients wait for longer.
    #[serde(default = "max_gap")]
    pub max_gap: Span,
    /// A fault may stop the cluster.
    #[serde(default)]
    pub expect_outage: bool,
    pub steps: Vec<Step>,
    /// Of the file, in hexadecimal.
    #[serde(skip)]
    sha256: String,
}

fn probe() -> String {
    tercet_proto::limits::DRILL_PROBE_JOURNAL.to_owned()
}

const fn max_gap() -> Span {
    Span(Duration::from_secs(15))
}

/// Whether a drill imposes anything.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// It carries out its steps.
    Live,
    /// It evaluates them.
    #[default]
    Observe,
}

/// What a drill is to show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Targets {
    /// The longest time without an acknowledgement.
    pub rto: Span,
    /// How many acknowledged entries may be missing.
    #[serde(default)]
    pub rpo: u64,
}

/// One step.
#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "do", rename_all = "lowercase", deny_unknown_fields)]
pub enum Step {
    /// Lines are cut or slow for a while.
    Fault {
        kind: Kind,
        /// With `slow`: what a round trip takes longer.
        #[serde(default)]
        by: Option<Span>,
        /// Between this zone and all others,
        #[serde(default)]
        zone: Option<String>,
        /// or between this site and all others,
        #[serde(default)]
        site: Option<String>,
        /// or between two zones.
        #[serde(default)]
        between: Option<[String; 2]>,
        r#for: Span,
    },
    /// People switch nodes off, and on again.
    External(External),
    /// Leadership moves to a zone.
    Switchover { to: String },
    /// Nothing happens for a while.
    Wait { r#for: Span },
    /// What a takeover by this node would carry on and give up. Never carried out.
    Takeover { at: String },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    Cut,
    Slow,
}

/// The lines that a fault hits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lines {
    OfZone(String),
    OfSite(String),
    Between([String; 2]),
}

impl Lines {
    /// Whether the line between two nodes is hit.
    pub fn hit(&self, one: &v1::NodeInfo, other: &v1::NodeInfo) -> bool {
        match self {
            Self::OfZone(zone) => (one.zone == *zone) != (other.zone == *zone),
            Self::OfSite(site) => (one.site == *site) != (other.site == *site),
            Self::Between([a, b]) => one.zone == *a && other.zone == *b || one.zone == *b && other.zone == *a,
        }
    }

    /// The names that the cluster must have.
    pub fn are_in(&self, nodes: &[v1::NodeInfo]) -> Result<(), String> {
        let zone = |name: &String| match nodes.iter().any(|node| node.zone == *name) {
            true => Ok(()),
            false => Err(format!("no node is in a zone {name:?}")),
        };
        match self {
            Self::OfZone(name) => zone(name),
            Self::Between([a, b]) => zone(a).and_then(|()| zone(b)),
            Self::OfSite(name) if nodes.iter().any(|node| node.site == *name) => Ok(()),
            Self::OfSite(name) => Err(format!("no node is at a site {name:?}")),
        }
    }
}

impl fmt::Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OfZone(zone) => f.write_str(&zone_in_words(zone)),
            Self::OfSite(site) => write!(f, "site {site}"),
            Self::Between([a, b]) => write!(f, "the lines between zones {a} and {b}"),
        }
    }
}

impl Step {
    /// The lines of a fault. None: the step is no fault.
    ///
    /// # Errors
    /// Not exactly one of `zone`, `site` and `between` is given.
    pub fn lines(&self) -> Result<Option<Lines>, String> {
        let Self::Fault { zone, site, between, .. } = self else { return Ok(None) };
        match (zone, site, between) {
            (Some(zone), None, None) => Ok(Some(Lines::OfZone(zone.clone()))),
            (None, Some(site), None) => Ok(Some(Lines::OfSite(site.clone()))),
            (None, None, Some(zones)) if zones[0] != zones[1] => Ok(Some(Lines::Between(zones.clone()))),
            _ => Err("a fault hits a zone, a site, or the lines between two zones: give one of them".into()),
        }
    }

    /// None: the step is no external fault.
    pub const fn external(&self) -> Option<&External> {
        if let Self::External(step) = self { Some(step) } else { None }
    }

    /// Whether the step's zone is [`LEADER_ZONE`].
    pub fn names_leader_zone(&self) -> bool {
        match self {
            Self::Fault { zone, .. } | Self::External(External { zone, .. }) => {
                zone.as_deref() == Some(LEADER_ZONE)
            }
            _ => false,
        }
    }

    /// The step as it is carried out while this zone leads.
    pub fn with_leader_in(&self, leader_zone: &str) -> Self {
        let mut step = self.clone();
        if let Self::Fault { zone, .. } | Self::External(External { zone, .. }) = &mut step
            && self.names_leader_zone()
        {
            *zone = Some(leader_zone.to_owned());
        }
        step
    }

    fn ensure_valid(&self, mode: Mode) -> Result<(), String> {
        let other_names = match (self.lines()?, self) {
            (Some(Lines::OfSite(site)), _) => vec![site],
            (Some(Lines::Between(zones)), _) => zones.into(),
            (_, Self::Switchover { to: name } | Self::Takeover { at: name }) => vec![name.clone()],
            _ => Vec::new(),
        };
        if other_names.iter().any(|name| name == LEADER_ZONE) {
            return Err(format!("only `zone` can be {LEADER_ZONE:?}"));
        }
        match self {
            Self::Fault { r#for, .. } if r#for.0.is_zero() || r#for.0 > FAULT_MAX => {
                Err(format!("a fault lasts from 1 ms to {} s", FAULT_MAX.as_secs()))
            }
            Self::Fault { kind: Kind::Slow, by, .. }
                if by.is_none_or(|by| by.0.is_zero() || by.0.as_secs() >= 10) =>
            {
                Err("a slow line takes longer by more than nothing and less than 10 s: `by`".into())
            }
            Self::Fault { kind: Kind::Cut, by: Some(_), .. } => Err("`by` is for slow lines".into()),
            Self::External(step) => step.ensure_valid(),
            Self::Takeover { .. } if mode == Mode::Live => {
                Err("a drill never takes over itself: mode = \"observe\"; or let it \
                 watch people do so: do = \"external\", takeover = true"
                    .into())
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fault { kind, by, r#for, .. } => {
                let lines = self.lines().ok().flatten().map(|lines| lines.to_string()).unwrap_or_default();
                match (kind, by) {
                    (Kind::Slow, Some(by)) => write!(f, "{lines}: slower by {by} for {}", r#for),
                    _ => write!(f, "{lines}: cut for {}", r#for),
                }
            }
            Self::External(step) => step.fmt(f),
            Self::Switchover { to } => write!(f, "switchover to zone {to}"),
            Self::Wait { r#for } => write!(f, "wait for {}", r#for),
            Self::Takeover { at } => write!(f, "takeover by {at}"),
        }
    }
}

impl Drill {
    /// Reads a file.
    ///
    /// # Errors
    /// It cannot be read, or what is wrong in it.
    pub fn load(path: &Path) -> Result<Self, Error> {
        let text = input::read_text(path, input::SMALL)
            .map_err(|error| Error::UnreadablePlan { path: path.to_owned(), error })?;
        text.parse().map_err(|why| Error::InvalidPlan { path: path.to_owned(), why })
    }

    /// The steps whose faults people cause.
    pub fn externals(&self) -> impl Iterator<Item = &External> {
        self.steps.iter().filter_map(Step::external)
    }

    /// The drill as the cluster, its audit and whoever approves it know it. It stands for the whole file.
    pub fn operation(&self) -> String {
        format!("{DRILL}{} sha256:{}", self.name, self.sha256)
    }
}

impl FromStr for Drill {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|why| tercet_proto::text::spelling::explain_toml(text, why))
    }
}

impl Drill {
    fn parse(text: &str) -> Result<Self, String> {
        let mut drill: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        drill.sha256 = hex(&sha256(text.as_bytes()));
        let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_' || c == '-';
        if !(1..=NAME_BYTES_MAX).contains(&drill.name.len()) || !drill.name.chars().all(is_plain) {
            return Err(format!("name: 1 to {NAME_BYTES_MAX} of a-z, 0-9, _ and -"));
        }
        if drill.steps.is_empty() {
            return Err("steps: there is none".into());
        }
        for (at, step) in drill.steps.iter().enumerate() {
            step.ensure_valid(drill.mode).map_err(|why| format!("steps[{at}]: {why}"))?;
            if step.external().is_some_and(|step| step.takeover) && at + 1 < drill.steps.len() {
                return Err(format!(
                    "steps[{at}]: a takeover ends the drill's operation, so it is the last step"
                ));
            }
        }
        Ok(drill)
    }
}

/// Hours in which there is no drill: `Mon-Fri 08:00-18:00 +08:00`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Blocked {
    text: String,
    days: (Weekday, Weekday),
    hours: (Time, Time),
    offset: Offset,
}

impl TryFrom<String> for Blocked {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let parts: Vec<&str> = text.split_whitespace().collect();
        let parsed = match parts.as_slice() {
            [days, hours, offset] => range(days, day).zip(range(hours, clock)).zip(zone_offset(offset)),
            _ => None,
        };
        let wrong = || format!("{text:?} is not DAY[-DAY] HH:MM-HH:MM UTC, or +08:00 in the place of UTC");
        let ((days, hours), offset) = parsed.ok_or_else(wrong)?;
        Ok(Self { days, hours, offset, text })
    }
}

fn range<T: Copy>(text: &str, one: fn(&str) -> Option<T>) -> Option<(T, T)> {
    match text.split_once('-') {
        Some((from, to)) => one(from).zip(one(to)),
        None => one(text).map(|only| (only, only)),
    }
}

fn day(text: &str) -> Option<Weekday> {
    let days = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
    let at = days.iter().position(|name| name.eq_ignore_ascii_case(text))?;
    Weekday::Monday.cycle_forward().nth(at)
}

fn clock(text: &str) -> Option<Time> {
    let (hour, minute) = text.split_once(':')?;
    match (hour.parse().ok()?, minute.parse().ok()?) {
        (24, 0) => Some(Time::MAX),
        (hour, minute) => Time::new(hour, minute, 0, 0).ok(),
    }
}

fn zone_offset(text: &str) -> Option<Offset> {
    if text == "UTC" {
        return Some(Offset::UTC);
    }
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let (hours, minutes) = text.strip_prefix(['+', '-'])?.split_once(':')?;
    let (hours, minutes) =
        (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?);
    Offset::from_seconds(sign * (i32::from(hours) * 3_600 + i32::from(minutes) * 60)).ok()
}

impl Blocked {
    /// Whether this moment is blocked. Hours that end before they begin go on over midnight.
    pub fn covers(&self, at: Timestamp) -> bool {
        let at = self.offset.to_datetime(at);
        let (from, to) = self.hours;
        let (time, day) = (at.time(), at.weekday());
        let is_day = |day: Weekday| {
            let (first, last) = (self.days.0.to_monday_zero_offset(), self.days.1.to_monday_zero_offset());
            let day = day.to_monday_zero_offset();
            if first <= last { (first..=last).contains(&day) } else { day >= first || day <= last }
        };
        if from <= to {
            is_day(day) && (from..to).contains(&time)
        } else {
            is_day(day) && time >= from || is_day(day.previous()) && time < to
        }
    }
}

impl fmt::Display for Blocked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(steps: &str, more: &str) -> Result<Drill, String> {
        format!("name = \"n\"\nmode = \"live\"\ntargets = {{ rto = \"2s\" }}\n{more}\nsteps = [{steps}]")
            .parse()
    }

    #[test]
    fn blocked_hours_are_those_of_the_place() {
        let at = |text: &str| text.parse::<Timestamp>().unwrap();
        for (hours, moment, is_blocked) in [
            // 2026-12-18 is a Friday.
            ("Mon-Fri 08:00-18:00 +08:00", "2026-12-18T00:00:00Z", true),
            ("Mon-Fri 08:00-18:00 +08:00", "2026-12-18T10:00:00Z", false),
            ("Mon-Fri 08:00-18:00 UTC", "2026-12-19T10:00:00Z", false),
            ("Sat-Mon 00:00-24:00 UTC", "2026-12-20T23:59:59Z", true),
            ("Fri 22:00-06:00 UTC", "2026-12-19T05:59:00Z", true),
            ("Fri 22:00-06:00 UTC", "2026-12-18T05:59:00Z", false),
        ] {
            let blocked = Blocked::try_from(hours.to_owned()).unwrap();
            assert_eq!(blocked.covers(at(moment)), is_blocked, "{hours} at {moment}");
        }
        for wrong in ["", "Mon 08:00-18:00", "Mon 8-18 UTC", "Someday 08:00-18:00 UTC", "Mon 08:00-18:00 CST"]
        {
            assert!(Blocked::try_from(wrong.to_owned()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_cannot_be_carried_out_is_refused_by_name() {
        let cut = r#"{ do = "fault", kind = "cut", zone = "a", for = "10s" }"#;
        assert!(with(cut, "").is_ok());
        for (steps, more, why) in [
            ("", "", "there is none"),
            (r#"{ do = "fault", kind = "cut", for = "10s" }"#, "", "steps[0]: a fault hits"),
            (r#"{ do = "fault", kind = "cut", zone = "a", site = "w", for = "1s" }"#, "", "give one"),
            (r#"{ do = "fault", kind = "slow", zone = "a", for = "10s" }"#, "", "`by`"),
            (r#"{ do = "fault", kind = "cut", zone = "a", for = "11m" }"#, "", "600 s"),
            (r#"{ do = "fault", kind = "cut", zone = "a", for = "soon" }"#, "", "is no time"),
            (r#"{ do = "takeover", at = "c1" }"#, "", "observe"),
            (r#"{ do = "external", within = "1m" }"#, "", "give one"),
            (r#"{ do = "external", zone = "a", nodes = ["c1"], within = "1m" }"#, "", "give one"),
            (r#"{ do = "external", nodes = [], within = "1m" }"#, "", "there is none"),
            (r#"{ do = "external", zone = "a", within = "9h" }"#, "", "to 8h"),
            (r#"{ do = "external", zone = "a", within = "1m", for = "1s" }"#, "", "unknown field"),
            (
                r#"{ do = "external", site = "e", within = "1m", takeover = true }, { do = "wait", for = "1s" }"#,
                "",
                "the last step",
            ),
            (cut, "colour = 1", "unknown field"),
            (r#"{ do = "fault", kind = "cut", site = "@leader", for = "1s" }"#, "", "only `zone`"),
            (r#"{ do = "fault", kind = "cut", between = ["c", "@leader"], for = "1s" }"#, "", "only `zone`"),
            (r#"{ do = "external", nodes = ["@leader"], within = "1m" }"#, "", "only `zone`"),
            (r#"{ do = "switchover", to = "@leader" }"#, "", "only `zone`"),
        ] {
            let said = with(steps, more).expect_err(steps);
            assert!(said.contains(why), "{steps}: {said}");
        }
    }

    #[test]
    fn only_the_leaders_zone_is_resolved() {
        for (step, planned, resolved) in [
            (r#"do = "fault", kind = "cut", zone = "@leader", for = "1s""#, "the leader's zone:", "zone b:"),
            (r#"do = "external", zone = "@leader", within = "1m""#, "the leader's zone:", "zone b:"),
            (r#"do = "fault", kind = "cut", zone = "leader", for = "1s""#, "zone leader:", "zone leader:"),
        ] {
            let step = with(&format!("{{ {step} }}"), "").unwrap().steps.remove(0);
            assert!(step.to_string().starts_with(planned), "{step}");
            assert!(step.with_leader_in("b").to_string().starts_with(resolved), "{step}");
        }
    }

    /// Regression: an approval named only the drill. Whoever had one could put a longer fault at another site into the file.
    #[test]
    fn an_approval_is_for_the_whole_file() {
        let call = |site: &str| {
            let steps = format!(r#"{{ do = "fault", kind = "cut", site = "{site}", for = "10s" }}"#);
            let drill = with(&steps, "").unwrap();
            let request = prost::Message::encode_to_vec(&crate::live::beginning(&drill, 7));
            tercet_ledger::approval::Call::of("SetOperation", &request).unwrap()
        };
        assert_eq!(call("west"), call("west"));
        assert_ne!(call("west"), call("east"));
        let longest =
            Drill { name: "n".repeat(NAME_BYTES_MAX), ..with(r#"{ do = "wait", for = "1s" }"#, "").unwrap() };
        assert!(longest.operation().len() <= 200, "the cluster refuses a longer one");
    }

    #[test]
    fn the_drills_that_come_with_tercet_are_valid() {
        let dir = env!("CARGO_MANIFEST_DIR");
        let mut files: Vec<_> = std::fs::read_dir(dir).unwrap().flatten().map(|file| file.path()).collect();
        files.retain(|file| file.extension().is_some_and(|it| it == "toml") && !file.ends_with("Cargo.toml"));
        assert!(files.len() >= 4);
        for file in files {
            let drill = Drill::load(&file).unwrap_or_else(|failure| panic!("{failure}"));
            assert_eq!(file.file_stem().unwrap().to_str(), Some(drill.name.as_str()));
        }
    }
}
