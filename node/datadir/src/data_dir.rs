//! Checks that only the user who runs the node can change its data directory.
//!
//! | directory | refused when |
//! |---|---|
//! | the data directory | another user owns it, or its group or everybody may write to it |
//! | the directory above it | everybody may write to it, and no sticky bit prevents renaming other users' files |
//!
//! Kubernetes gives every directory of a volume to the pod's `fsGroup`, writable and with the setgid bit, and may do so at each start. A data
//! directory with that bit is therefore closed to its group again, and not refused.
//!
//! `text` writes the small files in the data directory, and `nocow` prepares it on btrfs.
//!
//! Invariant: a refused directory has not been changed.

mod nocow;
mod text;

use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tercet_base::durable::{self, Access, Owner};

pub use nocow::{BTRFS, file_system, set_nocow};
pub use text::{exchange, hex, unhex};

const GROUP_OR_OTHERS_WRITE: u32 = 0o022;
const OTHERS_WRITE: u32 = 0o002;
const STICKY: u32 = 0o1000;
const SETGID: u32 = 0o2000;

/// Why a data directory is not used.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// Another user owns it.
    #[error(
        "data directory {dir}: it belongs to user {owner}, and this process runs as user {own}: run as its owner, or `chown` it"
    )]
    Owner {
        /// The directory.
        dir: PathBuf,
        /// Its owner.
        owner: u32,
        /// The user who runs the node.
        own: u32,
    },
    /// Other users can put files into it.
    #[error("data directory {dir}: others may write to it (mode {mode:o}): `chmod go-w` it")]
    Writable {
        /// The directory.
        dir: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// Other users can replace it by another directory.
    #[error(
        "data directory {dir}: everybody may write to {parent} above it (mode {mode:o}, no sticky bit), and so put another directory in its place: `chmod o-w` that"
    )]
    Parent {
        /// The directory.
        dir: PathBuf,
        /// The directory above it.
        parent: PathBuf,
        /// Its mode.
        mode: u32,
    },
    /// The system returned an error.
    #[error("data directory: {operation} {path}: {source}")]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// Its path.
        path: PathBuf,
        /// The system's error.
        source: std::io::Error,
    },
}

/// Creates a data directory that only its owner can access, or checks that an existing one can be trusted.
///
/// # Errors
/// The directory is refused; see the module's description.
pub fn prepare(dir: &Path) -> Result<(), DataDirError> {
    prepare_for(dir, None)
}

/// Like [`prepare`], for root when it fills the directory of another `user`.
///
/// # Errors
/// Those of [`prepare`].
pub fn prepare_for(dir: &Path, user: Option<Owner>) -> Result<(), DataDirError> {
    let failed = |operation, path: &Path| {
        let path = path.to_path_buf();
        move |source| DataDirError::Io { operation, path, source }
    };
    // A node that root runs needs a directory of root's, wherever it lies.
    durable::make_dirs(dir, Access::Own).map_err(failed("make directory", dir))?;
    // Resolves links, so that the directory that is checked is the one that will be used.
    let dir = dir.canonicalize().map_err(failed("resolve", dir))?;
    let found = std::fs::metadata(&dir).map_err(failed("stat", &dir))?;
    let own = user.map_or_else(|| rustix::process::geteuid().as_raw(), Owner::uid);
    let closed = closed_to_group(found.mode());
    judge(&dir, (found.uid(), closed.unwrap_or(found.mode())), own)?;
    if let Some(parent) = dir.parent() {
        let above = std::fs::metadata(parent).map_err(failed("stat", parent))?;
        judge_parent(&dir, parent, above.mode())?;
    }
    if let Some(mode) = closed {
        let permissions = std::fs::Permissions::from_mode(mode);
        std::fs::set_permissions(&dir, permissions).map_err(failed("chmod", &dir))?;
        let former = found.mode() & 0o7777;
        tracing::warn!(
            "data directory {}: its group could write to it (mode {former:o}); closed",
            dir.display()
        );
    }
    Ok(())
}

/// The mode to give a directory that Kubernetes has opened to a group. None: it is no such directory. Pure.
fn closed_to_group(mode: u32) -> Option<u32> {
    let writers = mode & GROUP_OR_OTHERS_WRITE;
    (mode & SETGID != 0 && writers != 0 && writers & OTHERS_WRITE == 0).then_some(mode & (SETGID | 0o700))
}

/// Checks the data directory's owner and mode. Pure.
fn judge(dir: &Path, (owner, mode): (u32, u32), own: u32) -> Result<(), DataDirError> {
    let dir = dir.to_path_buf();
    if owner != own {
        return Err(DataDirError::Owner { dir, owner, own });
    }
    if mode & GROUP_OR_OTHERS_WRITE != 0 {
        return Err(DataDirError::Writable { dir, mode: mode & 0o7777 });
    }
    Ok(())
}

/// Checks the mode of the directory above it. Pure.
fn judge_parent(dir: &Path, parent: &Path, mode: u32) -> Result<(), DataDirError> {
    if mode & OTHERS_WRITE != 0 && mode & STICKY == 0 {
        let (dir, parent) = (dir.to_path_buf(), parent.to_path_buf());
        return Err(DataDirError::Parent { dir, parent, mode: mode & 0o7777 });
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_directory_that_others_could_change_is_refused() {
        let dir = Path::new("/d/a1");
        assert!(judge(dir, (1_000, 0o40700), 1_000).is_ok());
        assert!(judge(dir, (1_000, 0o40755), 1_000).is_ok(), "others may look");
        assert!(matches!(judge(dir, (1_000, 0o40700), 0), Err(DataDirError::Owner { .. })), "root, too");
        for mode in [0o40775, 0o40702, 0o41777] {
            assert!(matches!(judge(dir, (1_000, mode), 1_000), Err(DataDirError::Writable { .. })));
        }
        let above = |mode| judge_parent(dir, Path::new("/d"), mode);
        assert!(above(0o40755).is_ok() && above(0o41777).is_ok(), "/tmp is sticky");
        assert!(matches!(above(0o40777), Err(DataDirError::Parent { .. })));
    }

    #[test]
    fn one_that_kubernetes_has_opened_to_a_group_is_closed_again() {
        let volume = tempfile::tempdir().expect("a directory");
        let dir = volume.path().join("a1");
        prepare(&dir).expect("made");
        for (given, is_taken, left) in
            [(0o2770, true, 0o700), (0o2775, true, 0o700), (0o2777, false, 0o777), (0o770, false, 0o770)]
        {
            std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(given)).expect("changed");
            assert_eq!(prepare(&dir).is_ok(), is_taken, "{given:o}");
            assert_eq!(std::fs::metadata(&dir).expect("there").mode() & 0o777, left, "{given:o}");
        }
    }

    #[test]
    fn a_new_one_is_its_owners_alone_and_the_refusal_names_the_file() {
        let above = tempfile::tempdir().expect("a directory");
        let dir = above.path().join("data/a1");
        prepare(&dir).expect("made");
        prepare(&dir).expect("found");
        assert_eq!(std::fs::metadata(&dir).expect("there").permissions().mode() & 0o777, 0o700);
        std::fs::set_permissions(&dir, std::fs::Permissions::from_mode(0o777)).expect("changed");
        let told = prepare(&dir).unwrap_err().to_string();
        assert!(told.contains("a1") && told.contains("777"), "{told}");
        std::fs::write(above.path().join("file"), b"").expect("written");
        let told = prepare(&above.path().join("file/a1")).unwrap_err().to_string();
        assert!(told.contains("file/a1"), "{told}");
    }
}
