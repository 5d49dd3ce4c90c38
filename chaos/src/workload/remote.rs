//! Implements the workload's [`Ledger`] for a real cluster, with the Rust client.
//!
//! Invariants: an outcome is `refused` only if the client says that the request had no effect and will have none; a success is recorded
//! as one, also if its answer is not complete, and the checker judges that; everything else is `unknown`.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt;
use tercet_proto::client::{Client, ClientError, ClientOptions};
use tercet_proto::tls::Certs;
use tercet_proto::v1;

use super::{Known, Ledger};
use crate::history::{Attested, Class, EntrySeen, Hash32, HexBytes, Outcome, ReceiptSeen, refused_bytes};

/// The address where clients reach a node.
#[derive(Debug, Clone)]
pub struct Seat {
    /// The node's id.
    pub id: u64,
    /// The node's name.
    pub node: String,
    /// `host:port`
    pub address: String,
    /// The client's certificates, if the node speaks TLS.
    pub certs: Option<Arc<Certs>>,
}

/// One client's connection to the cluster.
#[derive(Debug)]
pub struct Remote {
    /// One Rust client per node, or a single one that follows the leader.
    seats: Vec<(String, Client)>,
    current: AtomicUsize,
    timeout: Duration,
}

impl Remote {
    /// Creates a client that stays with the node `first` until [`Ledger::move_on`].
    ///
    /// # Errors
    /// An address is invalid.
    pub fn pinned(seats: &[Seat], first: usize, timeout: Duration) -> Result<Self, ClientError> {
        let connected = seats
            .iter()
            .map(|seat| {
                let certs = seat.certs.clone();
                let options = ClientOptions { follow_leader: false, certs, ..options(timeout) };
                Ok((seat.node.clone(), Client::connect(vec![seat.address.clone()], options)?))
            })
            .collect::<Result<_, ClientError>>()?;
        Ok(Self { seats: connected, current: AtomicUsize::new(first), timeout })
    }

    /// Creates a client that follows the leader, beginning at the node `first`.
    ///
    /// # Errors
    /// An address is invalid.
    pub fn following(seats: &[Seat], first: usize, timeout: Duration) -> Result<Self, ClientError> {
        let mut addresses: Vec<String> = seats.iter().map(|seat| seat.address.clone()).collect();
        if !addresses.is_empty() {
            let places = addresses.len();
            addresses.rotate_left(first % places);
        }
        let address_map: HashMap<u64, String> =
            seats.iter().map(|seat| (seat.id, seat.address.clone())).collect();
        let certs = seats.first().and_then(|seat| seat.certs.clone());
        let client = Client::connect(addresses, ClientOptions { address_map, certs, ..options(timeout) })?;
        Ok(Self { seats: vec![("leader".to_owned(), client)], current: AtomicUsize::new(0), timeout })
    }

    fn seat(&self) -> Option<&(String, Client)> {
        self.seats.get(self.current.load(Ordering::Relaxed) % self.seats.len().max(1))
    }

    fn client(&self) -> Result<&Client, Outcome> {
        self.seat().map(|(_, client)| client).ok_or_else(|| refused("UNREACHABLE", "there is no node to ask"))
    }
}

fn options(timeout: Duration) -> ClientOptions {
    ClientOptions {
        deadline: timeout,
        attempt_timeout: timeout,
        connect_timeout: timeout / 2,
        ..ClientOptions::default()
    }
}

fn refused(reason: &str, message: impl Into<String>) -> Outcome {
    Outcome::Refused { reason: reason.to_owned(), message: message.into() }
}

fn unknown(message: impl Into<String>) -> Outcome {
    Outcome::Unknown { message: message.into() }
}

fn failed(error: &ClientError) -> Outcome {
    match error {
        ClientError::Refused(refusal) => refused(refusal.reason.as_str(), refusal.to_string()),
        error if error.is_definite() => refused("UNREACHABLE", error.to_string()),
        error => unknown(error.to_string()),
    }
}

/// The hash in an answer. If it is not 32 bytes long, the result is zeros, which the checker cannot find in any log.
pub(crate) fn hash(bytes: &[u8]) -> Hash32 {
    Hash32::from_slice(bytes).unwrap_or(Hash32([0; 32]))
}

/// The outcome of an acknowledged append. An entry whose receipt is missing, or is another entry's, gets one that fits no log: what was
/// acknowledged without proof is for the checker to find.
pub(crate) fn appended(request: &v1::AppendRequest, receipts: Vec<v1::Receipt>) -> Outcome {
    let is_complete = receipts.len() == request.entries.len();
    let mut receipts = receipts.into_iter();
    let of_entry = |entry: &v1::Entry| {
        let receipt = receipts.next().filter(|receipt| is_complete && receipt.key == entry.key);
        receipt.map_or_else(|| ReceiptSeen { key: entry.key.clone(), ..Default::default() }, receipt_seen)
    };
    Outcome::Appended { receipts: request.entries.iter().map(of_entry).collect() }
}

/// The outcome of a read of the head. A journal without a head gets one that fits no log, as in [`appended`].
pub(crate) fn head_seen(journal: v1::Journal) -> Outcome {
    let head = journal.head.unwrap_or_default();
    Outcome::Head { seq: head.seq, chain_hash: hash(&head.chain_hash) }
}

/// Converts a receipt for the history.
fn receipt_seen(receipt: v1::Receipt) -> ReceiptSeen {
    ReceiptSeen {
        key: receipt.key,
        seq: receipt.seq,
        entry_hash: hash(&receipt.entry_hash),
        chain_hash: hash(&receipt.chain_hash),
        recorded_at_us: receipt.recorded_at_us,
        session: receipt.session,
        // What is never recorded is in no log, so the checker finds it.
        refused: refused_bytes(receipt.refused.as_ref()).unwrap_or(HexBytes(vec![u8::MAX])),
        replayed: receipt.replayed,
        // `alone` is not a class.
        attested: receipt.attestation.filter(|attestation| !attestation.alone).map(attested),
    }
}

/// Converts a receipt's attestation for the history.
fn attested(attestation: v1::Attestation) -> Attested {
    let class = match attestation.durability_class() {
        v1::DurabilityClass::Geo => Class::Geo,
        _ => Class::City,
    };
    Attested {
        class,
        degraded: attestation.degraded,
        inherited: attestation.inherited,
        zones: attestation.zones,
    }
}

impl Ledger for Remote {
    async fn append(&self, request: &v1::AppendRequest) -> Outcome {
        let client = match self.client() {
            Ok(client) => client,
            Err(outcome) => return outcome,
        };
        match client.append_once(request, self.timeout).await {
            Ok(response) => appended(request, response.receipts),
            Err(error) => failed(&error),
        }
    }

    async fn append_stream(
        &self,
        requests: &[v1::AppendRequest],
        mut on_outcome: impl FnMut(Outcome) + Send,
    ) {
        let client = match self.client() {
            Ok(client) => client,
            Err(outcome) => return std::iter::repeat_n(outcome, requests.len()).for_each(on_outcome),
        };
        let mut unanswered = requests.iter();
        let on_result = |result: Result<v1::AppendResponse, ClientError>| {
            let Some(request) = unanswered.next() else { return };
            on_outcome(
                result.map_or_else(|error| failed(&error), |response| appended(request, response.receipts)),
            );
        };
        client.append_stream_once(requests, self.timeout, on_result).await;
    }

    async fn read_head(&self, journal: &str) -> Outcome {
        let client = match self.client() {
            Ok(client) => client,
            Err(outcome) => return outcome,
        };
        match client.get_journal(journal, v1::Consistency::Linearizable).await {
            Ok(journal) => head_seen(journal),
            Err(error) => failed(&error),
        }
    }

    async fn read_behind(&self, journal: &str, known: Known) -> Outcome {
        let client = match self.client() {
            Ok(client) => client,
            Err(outcome) => return outcome,
        };
        let mut stream = client.read(v1::ReadRequest {
            journal: journal.to_owned(),
            from_seq: known.seq + 1,
            to_seq: 0,
            consistency: v1::Consistency::Linearizable.into(),
            after_chain_hash: known.after_chain_hash(),
            ..Default::default()
        });
        let mut entries = Vec::new();
        while let Some(next) = stream.next().await {
            match next {
                Ok(entry) => entries.push(EntrySeen { seq: entry.seq, entry_hash: hash(&entry.entry_hash) }),
                Err(error) => return failed(&error),
            }
        }
        // The stream ends at the head that the read began with; an empty stream means that there is nothing after the known entry.
        let head = entries.last().map_or(known.seq, |entry| entry.seq);
        Outcome::Entries { head, entries }
    }

    fn via(&self) -> String {
        self.seat().map(|(node, _)| node.clone()).unwrap_or_default()
    }

    fn move_on(&self) {
        self.current.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: such an answer was recorded as `unknown`, the retry succeeded, and the run passed.
    #[test]
    fn a_receipt_that_does_not_fit_is_recorded_as_none() {
        let entry = |key: &str| v1::Entry { key: key.into(), ..Default::default() };
        let receipt = |key: &str, seq| v1::Receipt { key: key.into(), seq, ..Default::default() };
        let request = v1::AppendRequest { entries: vec![entry("a"), entry("b")], ..Default::default() };
        let seen = |receipts| match appended(&request, receipts) {
            Outcome::Appended { receipts } => {
                receipts.into_iter().map(|receipt| (receipt.key, receipt.seq)).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
        let both = |a, b| vec![("a".to_owned(), a), ("b".to_owned(), b)];
        assert_eq!(seen(vec![receipt("a", 4), receipt("b", 5)]), both(4, 5));
        assert_eq!(seen(vec![receipt("a", 4), receipt("other", 5)]), both(4, 0));
        assert_eq!(seen(vec![receipt("a", 4)]), both(0, 0), "too few");
        assert_eq!(seen(vec![receipt("a", 4), receipt("b", 5), receipt("c", 6)]), both(0, 0), "too many");
    }
}
