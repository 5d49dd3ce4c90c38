//! The arguments that name wrapping keys.
//!
//! Invariant: an argument names where a key is, and is never the key.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use tercet_clearing::Notice;
use tercet_storage::cipher::{KeyError, KeySource, WrappingKeys};

use crate::common::exit::{Exit, Failure};
use crate::common::output::notify;

/// Whether a key command of this process has given no key.
static COMMAND_HAS_FAILED: AtomicBool = AtomicBool::new(false);

/// What a service does about a vault that is late.
#[derive(Debug, Clone, Copy, Args)]
pub struct VaultArgs {
    /// If a key command gives no key and the start fails, exits with 1 instead of 78, so that a supervisor tries again
    #[arg(long)]
    retry_key_command: bool,
}

impl VaultArgs {
    /// Makes a failure one that supervisors retry, if the key that a command has not given may mend it.
    pub fn judge(self, failure: Failure) -> Failure {
        let may_pass = failure.exit == Exit::Directory && COMMAND_HAS_FAILED.load(Ordering::Relaxed);
        if self.retry_key_command && may_pass { Failure::failed(failure.message) } else { failure }
    }
}

/// The keys that open encrypted data, and that new data is encrypted for.
#[derive(Debug, Clone, Default, Args)]
pub struct KeyArgs {
    /// A file with a key for encrypted data (see `tercet keys new`); may be given several times
    #[arg(long, value_name = "FILE")]
    pub key_file: Vec<PathBuf>,
    /// A shell command that prints such a key; may be given several times
    #[arg(long, value_name = "COMMAND")]
    pub key_command: Vec<String>,
}

impl KeyArgs {
    /// Whether no key is named.
    pub fn is_empty(&self) -> bool {
        self.key_file.is_empty() && self.key_command.is_empty()
    }

    /// Reads the files and runs the commands. It blocks. One that fails is only a warning while another gives a key.
    pub fn load(&self) -> WrappingKeys {
        let files = self.key_file.iter().cloned().map(KeySource::File);
        let sources: Vec<_> = files.chain(self.key_command.iter().cloned().map(KeySource::Command)).collect();
        let keys = WrappingKeys::load(&sources);
        let command = KeySource::Command(String::new()).to_string();
        if keys
            .failures()
            .iter()
            .any(|why| matches!(why, KeyError::Unavailable { from, .. } if *from == command))
        {
            COMMAND_HAS_FAILED.store(true, Ordering::Relaxed);
        }
        if !keys.available().is_empty() {
            keys.failures().iter().for_each(|failure| notify(Notice::SpareKey, &failure.to_string()));
        }
        keys
    }
}

impl From<KeyError> for Failure {
    fn from(error: KeyError) -> Self {
        Self::new(Exit::Directory, error.to_string())
    }
}
