//! ReadOldDirectory: a salvage reads an old data directory from the node that has it.
//!
//! Invariants: a member of the present epoch judges the caller and writes the audit, because a fenced node's access table is outdated;
//! a fenced node answers only other nodes.

use serde_json::json;
use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::text::quote;
use tercet_proto::v1::{ReadOldDirectoryRequest, ReadOldDirectoryResponse};
use tercet_storage::cipher::Key;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{AdminService, FORWARD_TIMEOUT};
use crate::node::Node;
use crate::raft::runtime::run_blocking;
use crate::rpc::audit::record_change;
use crate::rpc::{asker_of, refuse};

impl AdminService {
    pub(in crate::rpc) async fn read_old_directory(
        &self,
        request: Request<ReadOldDirectoryRequest>,
    ) -> Result<Response<ReadOldDirectoryResponse>, Status> {
        if self.from_peers {
            return read_here(&self.node, request.into_inner()).await.map(Response::new).map_err(refuse);
        }
        let (asker, request) = (asker_of(&self.node, &request, false)?, request.into_inner());
        self.node.group_zero().map_err(refuse)?;
        let holder = self.named(&request.node, "node")?.id;
        let connection = asker.connection.as_ref();
        if let Some(who) = connection.and_then(|connection| connection.caller()) {
            self.node.audit.read(who, &format!("{}/{:.64}", request.node, request.directory));
        }
        if let Some(author) = asker.caller.author.clone().filter(|_| request.file.is_empty()) {
            let what = json!({ "node": request.node, "directory": format!("{:.256}", request.directory) });
            record_change(&self.node, author, ("ReadOldDirectory", what), std::future::ready(())).await?;
        }
        if holder == self.node.id() {
            return read_here(&self.node, request).await.map(Response::new).map_err(refuse);
        }
        let name = request.node.clone();
        // The reason is one that no client retries: the node is not this one, so asking another would not help.
        let silent =
            |why: &dyn std::fmt::Display| refuse(unreadable(format!("{name} does not answer: {why}")));
        let mut client = self.node.peers.admin(holder).map_err(|unknown| silent(&unknown))?;
        match timeout(FORWARD_TIMEOUT, client.read_old_directory(request)).await {
            Ok(Ok(answer)) => Ok(Response::new(answer.into_inner())),
            Ok(Err(status)) => Err(match Refusal::from_status(&status) {
                Some(refusal) if refusal.reason == Reason::PermissionDenied => silent(&refusal),
                Some(refusal) => refuse(refusal),
                None => silent(&status.message()),
            }),
            Err(elapsed) => Err(silent(&elapsed)),
        }
    }
}

fn unreadable(why: String) -> Refusal {
    Refusal::new(Reason::TakeoverRefused, "directory", why)
}

async fn read_here(
    node: &Node,
    request: ReadOldDirectoryRequest,
) -> Result<ReadOldDirectoryResponse, Refusal> {
    let ReadOldDirectoryRequest { directory: name, file, offset, wrapping_key, .. } = request;
    let found = node.old_directories().find(|(shown, _)| shown.name == name);
    let (_, directory) =
        found.ok_or_else(|| unreadable(format!("{} has no old directory {}", node.name, quote(&name))))?;
    let what = quote(&format!("{name}/{file}"));
    let read = if file.is_empty() {
        let malformed = |_| Refusal::new(Reason::RequestMalformed, "wrapping_key", "it needs 32 bytes");
        let wrapper = Key::from_bytes(wrapping_key.as_ref().try_into().map_err(malformed)?);
        run_blocking(move || directory.list(wrapper)).await
    } else {
        let answer = |piece: Vec<u8>| ReadOldDirectoryResponse { piece: piece.into(), ..Default::default() };
        run_blocking(move || directory.read(&file, offset).map(answer)).await
    };
    let read = read.map_err(|_| Refusal::new(Reason::Recovering, "", "the node is stopping"))?;
    read.map_err(|error| unreadable(format!("{} cannot read {what}: {error}", node.name)))
}
