//! The destination of an append stream, and the answers that come back.

use std::sync::Arc;

use futures::future::BoxFuture;
use tercet_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;

use super::carrier::{CarriedAnswers, Carrier};
use super::lane::Lane;

/// The destination of an append stream.
pub enum Way {
    /// This lane's connection. The number is that of the connection when the stream was opened.
    Grpc(Arc<Lane>, u64),
    /// This node of a simulation.
    Carried(Arc<dyn Carrier>, u64),
}

impl Way {
    /// Opens a stream. Requests wait until it is open.
    pub(super) fn open(
        &mut self,
        requests: mpsc::UnboundedReceiver<v1::PeerAppendRequest>,
    ) -> BoxFuture<'static, Result<Answers, String>> {
        match self {
            Self::Grpc(lane, number) => {
                let (mut client, present) = lane.client();
                *number = present;
                Box::pin(async move {
                    let opened = client.append_entries(UnboundedReceiverStream::new(requests)).await;
                    opened
                        .map(|answers| Answers::Grpc(answers.into_inner()))
                        .map_err(|status| status.to_string())
                })
            }
            Self::Carried(carrier, to_node) => {
                let opened = carrier.append_entries(*to_node, requests);
                Box::pin(async move { opened.await.map(Answers::Carried) })
            }
        }
    }

    /// Replaces the last stream's connection, because nothing has been heard on it.
    pub(super) fn renew(&self) {
        match self {
            Self::Grpc(lane, number) => lane.renew(*number),
            Self::Carried(..) => {}
        }
    }
}

/// The answers of an open append stream.
pub(super) enum Answers {
    Grpc(Streaming<v1::PeerAppendResponse>),
    Carried(CarriedAnswers),
}

impl Answers {
    /// The next answer. None: the peer has closed the stream. Cancel-safe: dropping the future loses nothing.
    pub(super) async fn message(&mut self) -> Result<Option<v1::PeerAppendResponse>, String> {
        match self {
            Self::Grpc(answers) => answers.message().await.map_err(|status| status.to_string()),
            Self::Carried(answers) => answers.recv().await.transpose(),
        }
    }
}
