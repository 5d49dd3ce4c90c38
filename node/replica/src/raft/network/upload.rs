//! Forwards a client's append from a follower to the leader, and splits large ones into pieces.
//!
//! Sent in one piece on a slow line, a large append would delay this node's answers to heartbeats and the pings of its own
//! connection.
//!
//! Invariants: the upload is given up when nothing is heard for too long, whatever its size; before the last piece is sent, nothing
//! can have been carried out, and the refusal says so.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_proto::reason::Reason;
use tercet_proto::refusal::Refusal;
use tercet_proto::v1;
use tercet_proto::v1::peer_forward_response::Result as Said;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::pace::Pace;
use super::peers::Peers;
use super::pieces::{Cut, Piece};

/// Smaller requests are sent whole: a line of 64 kB/s carries this many bytes in a second.
pub const WHOLE_BYTES_MAX: usize = 64 << 10;
/// After this much silence the line counts as stuck.
const SILENCE: Duration = Duration::from_secs(5);

/// A request that is being uploaded.
struct Upload {
    header: v1::Header,
    cut: Cut,
    pace: Pace,
    pieces: mpsc::UnboundedSender<v1::PeerForwardRequest>,
    /// For each piece in flight: when it was sent, its size, and the bytes in flight at that time.
    sent: VecDeque<(Instant, usize, usize)>,
    in_flight: usize,
}

impl Upload {
    /// Sends as many pieces as the window allows.
    fn send(&mut self, now: Instant) {
        while !self.cut.is_sent() && self.in_flight < self.pace.window() {
            let Piece { bytes, from, of } = self.cut.next(self.pace.piece());
            self.in_flight += bytes.len();
            self.sent.push_back((now, bytes.len(), self.in_flight));
            let piece = Some(v1::PeerPiece { bytes, from, of });
            // The send fails only if the receiver is gone. Then the stream of answers ends, too.
            let _ = self.pieces.send(v1::PeerForwardRequest { header: Some(self.header.clone()), piece });
        }
    }

    fn received(&mut self, held_us: u64) {
        let now = Instant::now();
        if let Some((sent, bytes, flight)) = self.sent.pop_front() {
            self.in_flight -= bytes;
            let line = now.saturating_duration_since(sent).saturating_sub(Duration::from_micros(held_us));
            self.pace.answered(flight, line, now);
        }
        self.send(now);
    }

    async fn answer(
        &mut self,
        answers: &mut Streaming<v1::PeerForwardResponse>,
        patience: Duration,
    ) -> Result<Said, Status> {
        loop {
            let patience = if self.cut.is_sent() { patience + SILENCE } else { SILENCE };
            let heard = timeout_at(Instant::now() + patience, answers.message()).await;
            let heard = heard.map_err(|_| Status::deadline_exceeded("nothing was heard in time"))??;
            match heard.map(|answer| (answer.result, answer.held_us)) {
                Some((Some(Said::Received(_)), held_us)) => self.received(held_us),
                Some((Some(said), _)) => return Ok(said),
                Some((None, _)) | None => return Err(Status::unavailable("the leader's answers have ended")),
            }
        }
    }
}

/// Forwards an append to a node in pieces. `request` carries the metadata of a forwarded call. Once everything is sent, the answer
/// may take `patience`.
///
/// # Errors
/// The leader's refusal, NO_LEADER if the request did not get through, or the transport's error.
pub async fn upload(
    peers: &Peers,
    to: u64,
    request: Request<v1::AppendRequest>,
    patience: Duration,
) -> Result<Response<v1::AppendResponse>, Status> {
    match send(peers, to, request, patience).await? {
        Said::Appended(appended) => Ok(Response::new(appended)),
        _ => Err(another_answer()),
    }
}

/// Like [`upload`], for a bundle of appends.
pub async fn upload_bundle(
    peers: &Peers,
    to: u64,
    bundle: Request<v1::PeerBundle>,
    patience: Duration,
) -> Result<v1::PeerBundleAnswer, Status> {
    match send(peers, to, bundle, patience).await? {
        Said::Bundle(answer) => Ok(answer),
        _ => Err(another_answer()),
    }
}

fn another_answer() -> Status {
    Status::internal("the answer belongs to another kind of request")
}

async fn send(
    peers: &Peers,
    to: u64,
    request: Request<impl prost::Message>,
    patience: Duration,
) -> Result<Said, Status> {
    let (metadata, extensions, message) = request.into_parts();
    let mut client = peers.bulk_client(to).map_err(|error| Status::unavailable(error.to_string()))?;
    let cut = Cut::new(&message).ok_or_else(|| Status::out_of_range("larger than a peer takes"))?;
    drop(message);
    let (pieces, outgoing) = mpsc::unbounded_channel();
    let now = Instant::now();
    let header = peers.header(to, 0);
    let mut upload =
        Upload { header, cut, pace: Pace::new(now), pieces, sent: VecDeque::new(), in_flight: 0 };
    upload.send(now);
    let stream = Request::from_parts(metadata, extensions, UnboundedReceiverStream::new(outgoing));
    let answered = async {
        let opened = timeout_at(now + SILENCE, client.forward(stream)).await;
        let mut answers =
            opened.map_err(|_| Status::deadline_exceeded("no answer to a new stream"))??.into_inner();
        upload.answer(&mut answers, patience).await
    };
    let answered = answered.await;
    answered.map_err(|status| {
        if upload.cut.is_sent() || Refusal::from_status(&status).is_some() {
            return status;
        }
        let why = format!("the request did not get through to the leader: {}", status.message());
        Refusal::new(Reason::NoLeader, "", why).into_status()
    })
}
