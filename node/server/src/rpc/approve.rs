//! Takes what people have approved, and lets operators' calls pass that have an approval; `crate::approval` says what is enough.
//!
//! An approval is an entry of the journal `_audit`, and so is each use of it (docs/contributors/design-storage.md). A key of that journal has one entry only,
//! so the log decides that an approved call succeeds once, whichever nodes are asked.
//!
//! Invariants: signatures and roles are judged by the access table that this node follows at the moment of the call, and not only when the
//! approval is handed in; `attempt` decides whether an approved call may begin.

mod attempt;

use std::sync::Arc;

use prost::Message;
use serde_json::{Value, json};
use tercet_proto::reason::Reason;
use tercet_proto::refusal::{Cause, Refusal};
use tercet_proto::tls::Subject;
use tercet_proto::v1;
use tonic::{Code, Status};

pub(super) use self::attempt::{Attempt, Turn, keep_answer};
use super::record::{PAYLOAD_BYTES_MAX, append, entry};
use super::refuse;
use crate::access::Table;
use crate::approval::{Asked, Call, Here};
use crate::clock::now_us;
use crate::data_dir::{hex, unhex};
use crate::epoch::{Record, Standing};
use crate::node::Node;

/// The most signatures of an approval, and the most bytes of certificates under them.
const SIGNATURES_MAX: usize = 8;
const CERTIFICATES_BYTES_MAX: usize = 6 << 10;

fn refused(why: impl Into<String>) -> Refusal {
    Refusal::new(Reason::ApprovalNeeded, "", why)
}

fn missing(needed: usize) -> Refusal {
    refused(format!(
        "{needed} other {} to approve this",
        if needed == 1 { "person has" } else { "people have" }
    ))
    .because(Cause::ApprovalMissing)
}

fn here(node: &Node) -> Here {
    Here { cluster: node.identity.cluster_id(), epoch: node.identity.epoch_number(), now_us: now_us() }
}

/// Verifies the signatures, and whether those people are enough.
fn sound(node: &Node, table: &Table, approval: &v1::Approval) -> Result<Asked, String> {
    let certs = node.identity.certs().ok_or("without TLS nobody knows who has signed")?.current();
    let bytes = approval.signatures.iter().flat_map(|one| &one.certificates).map(|der| der.len());
    if approval.signatures.len() > SIGNATURES_MAX || bytes.sum::<usize>() > CERTIFICATES_BYTES_MAX {
        return Err(format!("more than {SIGNATURES_MAX} signatures, or certificates that are too large"));
    }
    let asked = Asked::parse(&approval.asked)?;
    let mut signers = Vec::new();
    for v1::Signature { certificates, signature } in &approval.signatures {
        let certificates: Vec<Vec<u8>> = certificates.iter().map(|der| der.to_vec()).collect();
        let who = certs.signer_of(&certificates, approval.asked.as_bytes(), signature)?;
        let serial = certificates.first().map(|first| Subject::of(first)).transpose()?;
        if serial.is_some_and(|subject| table.denies(&who, &subject.serial)) {
            return Err(format!("the access table denies the certificate with which {who} has signed"));
        }
        signers.push(who);
    }
    asked.judge(&here(node), table, &signers)?;
    Ok(asked)
}

/// Writes down an approval, so that its calls can be made.
///
/// # Errors
/// APPROVAL_NEEDED: it is not sound, or it is somebody else's.
pub(super) async fn hand_in(
    node: &Node,
    author: Option<Arc<str>>,
    approval: &v1::Approval,
) -> Result<(), Status> {
    // Without a table nothing needs an approval.
    let Some(table) = node.access.borrow().clone() else { return Ok(()) };
    let asked = Asked::parse(&approval.asked).map_err(refused).map_err(refuse)?;
    ensure_requester(&asked, author.as_deref()).map_err(refuse)?;
    if asked.calls.iter().all(|call| call.needs(table.approvals()) == 0) {
        // Whatever nobody has to approve is not written down: it could be anything.
        return Ok(());
    }
    sound(node, &table, approval).map_err(refused).map_err(refuse)?;
    let (key, told) = (format!("approval/{}", asked.nonce), told(approval));
    if told.to_string().len() > PAYLOAD_BYTES_MAX {
        return Err(refuse(refused("it is too large to be kept in the audit")));
    }
    match append(node, author, key.clone(), &told).await {
        Err(status) if status.code() == Code::AlreadyExists => {
            let known = entry(node, &key).await?.map(|(_, known)| known);
            if known == Some(told) {
                Ok(())
            } else {
                Err(refuse(refused("it was handed in with other signatures: ask again")))
            }
        }
        written => written.map(drop),
    }
}

/// An approval as the audit shows it.
pub(super) fn told(approval: &v1::Approval) -> Value {
    let signature = |one: &v1::Signature| {
        let certificates: Vec<String> = one.certificates.iter().map(|der| hex(der)).collect();
        json!({ "certificates": certificates, "signature": hex(&one.signature) })
    };
    json!({ "asked": approval.asked, "signatures": approval.signatures.iter().map(signature).collect::<Vec<_>>() })
}

/// Reads what [`told`] has written.
fn read(told: &Value) -> Option<v1::Approval> {
    let bytes = |hex: &Value| unhex(hex.as_str()?).map(bytes::Bytes::from);
    let signature = |one: &Value| {
        let certificates = one["certificates"].as_array()?.iter().map(bytes).collect::<Option<_>>()?;
        Some(v1::Signature { certificates, signature: bytes(&one["signature"])? })
    };
    let signatures = told["signatures"].as_array()?.iter().map(signature).collect::<Option<_>>()?;
    Some(v1::Approval { asked: told["asked"].as_str()?.to_owned(), signatures })
}

fn ensure_requester(asked: &Asked, caller: Option<&str>) -> Result<(), Refusal> {
    match caller {
        Some(caller) if caller == asked.requester => Ok(()),
        _ => Err(refused(format!("{} has asked for it, and only they may use it", asked.requester))),
    }
}

/// Lets a call pass if it needs no approval, or has one.
///
/// # Errors
/// APPROVAL_NEEDED; the journal `_audit` cannot be read or written.
pub(super) async fn ensure(
    node: &Node,
    author: Option<&Arc<str>>,
    nonce: Option<&str>,
    call: &Call,
    attempt: &Attempt,
) -> Result<Turn, Status> {
    let Some(table) = node.access.borrow().clone() else { return Ok(Turn::Free) };
    let needed = call.needs(table.approvals());
    if needed == 0 {
        return Ok(Turn::Free);
    }
    let nonce = nonce.ok_or_else(|| refuse(missing(needed)))?;
    let known = entry(node, &format!("approval/{nonce}")).await?.and_then(|(_, told)| read(&told));
    let known = known.ok_or_else(|| refuse(refused("this approval was not handed in")))?;
    let asked = sound(node, &table, &known).map_err(refused).map_err(refuse)?;
    ensure_requester(&asked, author.map(|author| &**author)).map_err(refuse)?;
    let at = match call.in_every_group().and_then(|general| position(&asked, &general).ok()) {
        Some(at) => {
            // Each group has its own single use. Protobuf JSON omits group 0.
            format!("{at}.{}", call.request["group"].as_u64().unwrap_or(0))
        }
        None => position(&asked, call).map_err(refuse)?.to_string(),
    };
    attempt.begin(node, author, &format!("approval/{nonce}/{at}")).await
}

fn position(asked: &Asked, call: &Call) -> Result<usize, Refusal> {
    let at = asked.calls.iter().position(|approved| approved == call);
    at.ok_or_else(|| {
        let why =
            "something else was approved than this call: ask again, with all the arguments that you use now";
        refused(format!("{why} ({})", call.call))
    })
}

/// Checks the approval of a takeover. There is no majority yet that could write it down, so it becomes a part of the takeover record.
/// Returns the people who have approved it now.
///
/// # Errors
/// APPROVAL_NEEDED.
pub(super) fn ensure_takeover(
    node: &Node,
    request: &v1::TakeoverRequest,
    caller: Option<&str>,
) -> Result<Vec<String>, Refusal> {
    // Without TLS nobody can sign, and anybody can replace the table.
    let is_open = node.identity.certs().is_none() && node.topology.security.insecure;
    let Some(table) = node.access.borrow().clone().filter(|_| !is_open) else { return Ok(Vec::new()) };
    let call = Call::of("Takeover", &request.encode_to_vec())
        .map_err(|error| Refusal::new(Reason::Internal, "", error.to_string()))?;
    let needed = call.needs(table.approvals());
    // One that was begun has been approved, and the node has kept that.
    if needed == 0 || request.resume || (caller.is_some() && has_begun_this_epoch(node, request)) {
        return Ok(Vec::new());
    }
    let approval = request.approval.as_ref().ok_or_else(|| missing(needed))?;
    let asked = sound(node, &table, approval).map_err(refused)?;
    if caller.is_some() {
        ensure_requester(&asked, caller)?;
    }
    position(&asked, &call)?;
    let signers = approval.signatures.iter().filter_map(|one| Subject::of(one.certificates.first()?).ok());
    Ok(signers.map(|subject| subject.name.who.to_string()).collect())
}

/// Whether this very request has begun the node's epoch. Its approval is for the epoch before; asking again only repeats the answer.
fn has_begun_this_epoch(node: &Node, request: &v1::TakeoverRequest) -> bool {
    let state = node.identity.epoch();
    let confirmed = state.record.as_ref().filter(|_| state.standing != Standing::Pledged);
    confirmed.is_some_and(|record| {
        record.plan_hash().as_slice() == request.plan_hash.as_ref()
            && v1::TakeoverRequest::decode(record.confirmed_by.as_slice()).is_ok_and(|first| {
                v1::TakeoverRequest { confirmers: request.confirmers.clone(), ..first } == *request
            })
    })
}

/// Checks for another survivor that the takeover was approved that this node is asked to pledge to.
///
/// # Errors
/// APPROVAL_NEEDED.
pub(super) fn ensure_pledge(node: &Node, chosen: &Record) -> Result<(), Refusal> {
    if node.identity.epoch().has_judged(chosen) {
        return Ok(());
    }
    let confirmed: v1::TakeoverRequest =
        tercet_proto::census::decode(chosen.confirmed_by.clone().into()).unwrap_or_default();
    let confirmed = v1::TakeoverRequest { resume: false, ..confirmed };
    ensure_takeover(node, &confirmed, None)?;
    let is_this = confirmed.approval.is_none() || confirmed.plan_hash == chosen.plan_hash().as_slice();
    if is_this { Ok(()) } else { Err(refused("what was approved is another takeover")) }
}
