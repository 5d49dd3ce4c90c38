//! How far a group's copy is, for status.

use tercet_proto::v1;

/// What a copy is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Asking,
    Fetching,
    Installing,
}

/// See the module's description.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    pub(super) stage: Stage,
    /// The name of the node that has made the offer, and the index of the offered state.
    pub(super) from: String,
    pub(super) index: u64,
    pub(super) copied_bytes: u64,
    pub(super) total_bytes: u64,
    pub(super) copied_files: u64,
    pub(super) total_files: u64,
    pub(super) reused_bytes: u64,
    pub(super) waits_for: String,
}

impl Progress {
    /// A description for people.
    #[must_use]
    pub fn describe(&self) -> String {
        let Self { from, copied_files, total_files, .. } = self;
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let what = match self.stage {
            Stage::Asking => "asks the other nodes for a copy of its files".to_owned(),
            Stage::Fetching => format!(
                "copies files from {from}: {:.1} of {:.1} MiB ({} %), {copied_files} of {total_files} files",
                mib(self.copied_bytes),
                mib(self.total_bytes),
                u128::from(self.copied_bytes) * 100 / u128::from(self.total_bytes.max(1)),
            ),
            Stage::Installing => format!("installs the files that it has copied from {from}"),
        };
        if self.waits_for.is_empty() { what } else { format!("{what}; waits: {}", self.waits_for) }
    }

    /// The same for programs.
    #[must_use]
    pub fn to_proto(&self) -> v1::CopyStatus {
        let stage = match self.stage {
            Stage::Asking => "asking",
            Stage::Fetching => "fetching",
            Stage::Installing => "installing",
        };
        v1::CopyStatus {
            stage: stage.into(),
            from: self.from.clone(),
            index: self.index,
            copied_bytes: self.copied_bytes,
            total_bytes: self.total_bytes,
            copied_files: self.copied_files,
            total_files: self.total_files,
            reused_bytes: self.reused_bytes,
            waits_for: self.waits_for.clone(),
        }
    }
}
