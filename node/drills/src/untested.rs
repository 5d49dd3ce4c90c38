//! The targets that a drill could not have missed, as its report states them.

use serde::{Deserialize, Serialize};

/// The verdict of a drill that has met its targets.
pub const PASSED: &str = "passed";

/// For each target, why it was not tested. None: it was tested, or there is no such target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NotTested {
    pub rto: Option<String>,
    pub rpo: Option<String>,
}

impl NotTested {
    pub const fn is_empty(&self) -> bool {
        self.rto.is_none() && self.rpo.is_none()
    }

    /// Adds the names of these targets to the verdict of a drill that has passed. The console recognises the added words.
    pub fn qualify(&self, verdict: String) -> String {
        let targets = match (&self.rto, &self.rpo) {
            (None, None) => return verdict,
            (Some(_), None) => "RTO target was",
            (None, Some(_)) => "RPO target was",
            (Some(_), Some(_)) => "RTO and RPO targets were",
        };
        match verdict.strip_prefix(PASSED) {
            None => verdict,
            Some("") => format!("{verdict}: but the {targets} not tested"),
            Some(_) => format!("{verdict}; the {targets} not tested"),
        }
    }

    /// A sentence for each such target.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        [("RTO", &self.rto), ("RPO", &self.rpo)]
            .into_iter()
            .filter_map(|(name, why)| Some(format!("The {name} target was not tested: {}.", why.as_ref()?)))
    }
}
