//! The flags of a run: which ones the user gave, and the settings that its result records.
//!
//! Invariant: a flag that was given either takes effect or is refused. The one exception is a flag that only sets the length of a part that
//! is not run. It cannot mislabel a figure, so it gets a warning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use anyhow::{Result, bail};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::figures::Floor;
use crate::progress::say;

/// The flags that stand on the command line, as opposed to defaults.
///
/// It must be the first field of its struct, because clap removes each value from the matches when it fills a field.
#[derive(Debug, Clone, Default)]
pub(crate) struct Given(BTreeSet<String>);

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let ids = matches.ids().map(clap::Id::as_str);
        let given = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        Ok(Self(given.map(|id| format!("--{}", id.replace('_', "-"))).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

impl Given {
    fn without_effect(&self, flags: &[&str], is_ignored: bool, when: &str) -> Option<String> {
        let given: Vec<&str> = flags.iter().copied().filter(|flag| self.0.contains(*flag)).collect();
        (is_ignored && !given.is_empty()).then(|| format!("{} would have no effect {when}", given.join(", ")))
    }

    /// An error if one of these flags was given although the run would ignore it. `when` names the combination.
    pub(crate) fn refuse(&self, flags: &[&str], is_ignored: bool, when: &str) -> Result<()> {
        self.without_effect(flags, is_ignored, when).map_or(Ok(()), |message| bail!(message))
    }

    /// The same as a warning.
    pub(crate) fn warn(&self, flags: &[&str], is_ignored: bool, when: &str) {
        if let Some(message) = self.without_effect(flags, is_ignored, when) {
            say(&format!("warning: {message}"));
        }
    }
}

/// The values that a run used, by the name of their flag without the dashes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings(pub(crate) BTreeMap<String, String>);

impl Settings {
    pub(crate) fn with(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.0.insert(name.to_owned(), value.to_string());
        self
    }

    /// Adds the value of an enum as the user would type it.
    pub(crate) fn with_choice(self, name: &str, value: &impl ValueEnum) -> Self {
        self.with(name, value.to_possible_value().as_ref().map_or("", |value| value.get_name()))
    }

    pub(crate) fn and(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pairs: Vec<String> = self.0.iter().map(|(name, value)| format!("{name} {value}")).collect();
        f.write_str(&pairs.join(", "))
    }
}

/// The settings and the floor of a benchmark whose result has no other place for them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Setup {
    #[serde(default)]
    pub(crate) settings: Settings,
    /// The disk before the last of its clusters was started.
    pub(crate) floor: Option<Floor>,
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "settings: {}", self.settings)?;
        self.floor
            .iter()
            .try_for_each(|floor| write!(f, "\nfloor: {}, p50 {:.0} us", floor.name, floor.latency.p50_us))
    }
}
