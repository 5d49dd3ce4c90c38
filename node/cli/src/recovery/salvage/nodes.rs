//! Copies old data directories from the nodes that have them, for as long as one salvage runs.
//!
//! Invariants: the files stay as they are stored, so the copy of an encrypted directory is encrypted, and only this process knows a key
//! that opens it; a copy that has failed is no source.

use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use tercet_base::durable::{self, Access};
use tercet_datadir::ends::in_epoch;
use tercet_datadir::identity::key;
use tercet_datadir::identity::old_directory::{PIECE_BYTES, is_handed_out};
use tercet_ledger::epoch::Epoch;
use tercet_proto::client::{Client, ClientError};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::read_old_directory_response::File;
use tercet_recovery::abandoned::{Abandoned, AtHand, owner_of};
use tercet_storage::cipher::{Key, WrappingKeys};
use tercet_storage::files;

use crate::common::exit::Failure;
use crate::common::output::{notice, printable};
use crate::common::scratch::ScratchDir;
use crate::common::views::{NodeView, ask_all};

/// So many pieces are asked for at once, because the line between the sites is long.
const PIECES_IN_FLIGHT: usize = 4;

/// An old directory that a running node has.
pub(in crate::recovery) struct OnNode {
    directory: String,
    /// Its end has no records, because nothing is read yet.
    pub(in crate::recovery) found: AtHand,
}

/// The directories of abandoned histories that these nodes show in their status.
pub(in crate::recovery) fn on_nodes(views: &[NodeView], all: &[Abandoned]) -> Vec<OnNode> {
    let look = |node: &v1::NodeInfo, shown: &v1::OldDirectory| {
        let epoch = Epoch { number: shown.epoch, id: shown.epoch_id.as_ref().try_into().ok()? };
        let owner = owner_of(all, &shown.cluster_id, epoch)?;
        let end = in_epoch(all[owner].record.cluster_id, epoch);
        let end = v1::OldEnd { node_id: node.id, node: node.name.clone(), ..end };
        Some(OnNode { directory: shown.name.clone(), found: AtHand { owner, end } })
    };
    let mut found = Vec::new();
    for view in views {
        let shown = view.status.iter().flat_map(|status| &status.old_directories);
        found.extend(shown.filter_map(|shown| look(&view.info, shown)));
    }
    found
}

/// The copies. Dropping this removes them.
pub(super) struct Fetched {
    pub(super) dirs: Vec<PathBuf>,
    wrapper: Key,
    _scratch: ScratchDir,
}

impl Fetched {
    /// The operator's keys, and the one that opens the copies.
    pub(super) fn keys_with(&self, given: &WrappingKeys) -> WrappingKeys {
        given.available().iter().chain([&self.wrapper]).cloned().collect::<Vec<_>>().into()
    }
}

/// Copies the directories whose histories are `wanted` into a temporary folder in `parent`.
///
/// # Errors
/// The caller lacks the role, or the folder cannot be written. A node that fails is only named, because the others may be enough.
pub(super) async fn fetch(
    client: &Client,
    all: &[Abandoned],
    wanted: &dyn Fn(usize) -> bool,
    parent: Option<&Path>,
) -> Result<Fetched, Failure> {
    let views = ask_all(client, client.topology().await?.nodes).await;
    let (scratch, secret) = (ScratchDir::new(parent, &[])?, rand::random::<[u8; 32]>());
    let mut dirs = Vec::new();
    for (number, OnNode { directory, found }) in on_nodes(&views, all).into_iter().enumerate() {
        if !wanted(found.owner) {
            continue;
        }
        let name = printable(&format!("{}: {directory}", found.end.node)).to_string();
        let request = v1::ReadOldDirectoryRequest { node: found.end.node, directory, ..Default::default() };
        let target = scratch.path.join(number.to_string());
        notice(&format!("{name}: reading it from the node"));
        match copy(client, &request, secret, &target).await {
            Ok(()) => dirs.push(target),
            Err(Fault::Node(error))
                if error.refusal().is_none_or(|it| it.reason != Reason::PermissionDenied) =>
            {
                notice(&printable(&format!("{name}: NOT READ: {error}")));
            }
            Err(Fault::Node(error)) => {
                let need =
                    "reading old logs from the nodes needs the role clearing-operator for the journals \"*\"";
                return Err(Failure::from(error).while_doing(need));
            }
            Err(Fault::Disk(error)) => {
                return Err(Failure::failed(format!(
                    "{}: {error}; --scratch names another place",
                    target.display()
                )));
            }
        }
    }
    Ok(Fetched { dirs, wrapper: Key::from_bytes(secret), _scratch: scratch })
}

#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error(transparent)]
    Node(#[from] ClientError),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

async fn copy(
    client: &Client,
    directory: &v1::ReadOldDirectoryRequest,
    secret: [u8; 32],
    target: &Path,
) -> Result<(), Fault> {
    let request =
        v1::ReadOldDirectoryRequest { wrapping_key: Bytes::copy_from_slice(&secret), ..directory.clone() };
    let listed = client.read_old_directory(request).await?;
    durable::make_dirs(target, Access::Own)?;
    for File { name, size } in listed.files.iter().filter(|file| is_handed_out(&file.name)) {
        let path = target.join(name);
        durable::make_dirs(path.parent().unwrap_or(target), Access::Own)?;
        let file = files::open_or_make(&path)?;
        let read = |offset| async move {
            let request = v1::ReadOldDirectoryRequest { file: name.clone(), offset, ..directory.clone() };
            client.read_old_directory(request).await.map(|answer| (offset, answer.piece))
        };
        let offsets = (0..size.div_ceil(PIECE_BYTES)).map(|number| number * PIECE_BYTES);
        let mut pieces = stream::iter(offsets).map(read).buffer_unordered(PIECES_IN_FLIGHT);
        while let Some((offset, piece)) = pieces.try_next().await? {
            file.write_all_at(&piece, offset)?;
        }
        file.set_len(*size)?;
    }
    if !listed.key_file.is_empty() {
        files::open_or_make(&target.join(key::NAME))?.write_all(&listed.key_file)?;
    }
    Ok(())
}
