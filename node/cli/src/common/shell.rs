//! Parts of the commands that are printed to be pasted into a shell.

use std::path::Path;

pub(crate) use tercet_clearing::text::shell_word as word;

/// ` --certs DIR`, unless the environment names that directory.
pub(crate) fn certs_flag(certs: Option<&Path>) -> String {
    let named = certs.filter(|dir| std::env::var_os("TERCET_CERTS").is_none_or(|own| own != dir.as_os_str()));
    named.map_or_else(String::new, |dir| format!(" --certs {}", word(&dir.to_string_lossy())))
}
