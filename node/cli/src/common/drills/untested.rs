//! The targets that a drill could not have missed, as its report states them.

use serde::{Deserialize, Serialize};

/// For each target, why it was not tested. None: it was tested, or there is no such target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct NotTested {
    pub(crate) rto: Option<String>,
    pub(crate) rpo: Option<String>,
}

impl NotTested {
    pub(crate) const fn is_empty(&self) -> bool {
        self.rto.is_none() && self.rpo.is_none()
    }

    /// A sentence for each such target.
    pub(crate) fn sentences(&self) -> impl Iterator<Item = String> {
        [("RTO", &self.rto), ("RPO", &self.rpo)]
            .into_iter()
            .filter_map(|(name, why)| Some(format!("The {name} target was not tested: {}.", why.as_ref()?)))
    }
}
