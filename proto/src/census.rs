//! Counts the elements of a request's repeated fields before it is decoded. An empty entry has two bytes, and decodes to some hundred.
//!
//! The bounds lie above every limit of the interface, so a request that is only somewhat too large gets the exact refusal of its call.
//!
//! Invariants: counting allocates nothing that grows with the request; the decoder reads no element that was not counted.
//! It stops where the request's own fields are malformed, but follows an inner field beyond the end of its parent. So that is refused here.

use std::any::TypeId;
use std::sync::LazyLock;

use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost::{DecodeError, Message};
use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};

use crate::reason::Reason;
use crate::refusal::Refusal;
use crate::{FILE_DESCRIPTOR_SET, v1};

/// Maximum number of elements in one of the request's own fields.
const LIST_MAX: usize = 1 << 14;
/// Maximum number of elements at any depth. The largest message has fewer valid postings, because each takes at least 14 bytes.
const TOTAL_MAX: usize = 400_000;
/// A refusal names neither bound, because a request within it may still be too large.
const LIMITS: &str = "docs/reference/configuration.md has the limits";

/// A field that is repeated, or has repeated ones inside.
struct Field {
    number: u32,
    name: String,
    is_repeated: bool,
    /// Whether its elements are numbers, of which many may share one frame.
    is_packable: bool,
    inner: Vec<Self>,
}

struct Request {
    id: TypeId,
    name: &'static str,
    fields: Vec<Field>,
}

/// The requests that have repeated fields.
static REQUESTS: LazyLock<Vec<Request>> = LazyLock::new(|| {
    let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default();
    let request = |id, name| Request {
        id,
        name,
        fields: pool.get_message_by_name(name).iter().flat_map(fields_of).collect(),
    };
    macro_rules! requests {
        ($($name:ident),*) => {
            vec![$(request(TypeId::of::<v1::$name>(), concat!("tercet.v1.", stringify!($name)))),*]
        };
    }
    requests!(
        AppendRequest,
        AppendManyRequest,
        CreateJournalRequest,
        FindEntriesRequest,
        ChangeMemberRequest,
        InjectFaultRequest,
        PlanTakeoverRequest,
        RecordEndRequest,
        RecordSalvageRequest,
        SetPolicyRequest,
        TakeoverRequest,
        UseApprovalRequest,
        FetchRecordsRequest,
        HelloRequest,
        PeerAppendRequest,
        PeerBundle
    )
});

fn fields_of(message: &MessageDescriptor) -> Vec<Field> {
    let fields = message.fields().map(|field| Field {
        number: field.number(),
        name: field.name().to_owned(),
        is_repeated: field.is_list() || field.is_map(),
        is_packable: !matches!(field.kind(), Kind::Message(_) | Kind::String | Kind::Bytes),
        inner: field.kind().as_message().map(fields_of).unwrap_or_default(),
    });
    fields.filter(|field| field.is_repeated || !field.inner.is_empty()).collect()
}

/// How far the decoder goes.
#[derive(Clone, Copy)]
enum Depth {
    OwnFields,
    All,
}

/// Checks the encoded message of a type. Only requests are limited.
///
/// # Errors
/// REQUEST_TOO_LARGE, REQUEST_MALFORMED.
pub fn check<T: 'static>(message: &[u8]) -> Result<(), Refusal> {
    let id = TypeId::of::<T>();
    // The requests of AppendMany stay encoded. Each is checked in its turn, so that a refusal costs only that one.
    let depth = if id == TypeId::of::<v1::AppendManyRequest>() { Depth::OwnFields } else { Depth::All };
    check_as(&|request| request.id == id, depth, message)
}

/// Why a request was not decoded.
#[derive(Debug, PartialEq)]
pub enum Undecoded {
    /// [`check`] has refused it.
    Refused(Refusal),
    /// It is no such message.
    Malformed(DecodeError),
}

/// Checks and decodes a request that has not passed through the codec.
///
/// # Errors
/// It has too many elements, or is malformed.
pub fn decode_counted<T: Message + Default + 'static>(message: Bytes) -> Result<T, Undecoded> {
    check::<T>(&message).map_err(Undecoded::Refused)?;
    T::decode(message).map_err(Undecoded::Malformed)
}

impl From<Undecoded> for Refusal {
    fn from(undecoded: Undecoded) -> Self {
        match undecoded {
            Undecoded::Refused(refusal) => refusal,
            Undecoded::Malformed(error) => Self::new(Reason::RequestMalformed, "", error.to_string()),
        }
    }
}

/// Like [`decode_counted`], with a refusal for either fault.
///
/// # Errors
/// REQUEST_TOO_LARGE, REQUEST_MALFORMED.
pub fn decode<T: Message + Default + 'static>(message: Bytes) -> Result<T, Refusal> {
    Ok(decode_counted(message)?)
}

/// Like [`check`], for the type with this full name.
pub(crate) fn check_named(name: &str, message: &[u8]) -> Result<(), Refusal> {
    check_as(&|request| request.name == name, Depth::All, message)
}

fn check_as(is_meant: &dyn Fn(&Request) -> bool, depth: Depth, mut message: &[u8]) -> Result<(), Refusal> {
    if message.len() <= LIST_MAX {
        return Ok(());
    }
    let Some(Request { id, fields, .. }) = REQUESTS.iter().find(|request| is_meant(request)) else {
        return Ok(());
    };
    let mut lengths = vec![0; fields.len()];
    let mut total = 0;
    while let Ok(Some((at, frame))) = next_of(fields, &mut message) {
        let field = &fields[at];
        lengths[at] += field.elements_in(frame);
        total += match depth {
            Depth::OwnFields => field.elements_in(frame),
            Depth::All => field
                .all_elements_in(frame)
                .map_err(|error| Refusal::new(Reason::RequestMalformed, &field.name, error.to_string()))?,
        };
        let why = match (lengths[at] > LIST_MAX, total > TOTAL_MAX) {
            (true, _) => format!("it has far too many elements; {LIMITS}"),
            (_, true) => format!("the lists of the request have far too many elements together; {LIMITS}"),
            _ => continue,
        };
        // FetchRecords has this reason for any list that is too long.
        let is_fetch = *id == TypeId::of::<v1::FetchRecordsRequest>();
        let reason = if is_fetch { Reason::RequestMalformed } else { Reason::RequestTooLarge };
        return Err(Refusal::new(reason, &field.name, why));
    }
    Ok(())
}

/// Reads on to the next of these fields, and returns its position among them and its content. None: the message ends.
fn next_of<'m>(fields: &[Field], message: &mut &'m [u8]) -> Result<Option<(usize, &'m [u8])>, DecodeError> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(message)?;
        let before = *message;
        skip_field(wire_type, number, message, DecodeContext::default())?;
        if let Some(at) = fields.iter().position(|field| field.number == number) {
            let mut frame = &before[..before.len() - message.len()];
            if wire_type == WireType::LengthDelimited {
                decode_varint(&mut frame)?;
            }
            return Ok(Some((at, frame)));
        }
    }
    Ok(None)
}

impl Field {
    fn elements_in(&self, frame: &[u8]) -> usize {
        // Only the last byte of a varint lacks the highest bit.
        if self.is_packable {
            frame.iter().filter(|byte| **byte < 0x80).count()
        } else {
            self.is_repeated.into()
        }
    }

    /// With those of the fields inside it.
    fn all_elements_in(&self, mut frame: &[u8]) -> Result<usize, DecodeError> {
        let mut count = self.elements_in(frame);
        while !self.inner.is_empty()
            && let Some((at, inner)) = next_of(&self.inner, &mut frame)?
        {
            count += self.inner[at].all_elements_in(inner)?;
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use prost::encoding::bytes;

    use super::*;
    use crate::limits::{MAX_CONDITIONS, MAX_REQUEST_ENTRIES, MAX_REQUEST_MESSAGE_BYTES};

    /// For each repeated field at any depth: a message that has too many of its smallest elements.
    fn floods(message: &MessageDescriptor) -> Vec<Vec<u8>> {
        let mut all = Vec::new();
        for field in message.fields() {
            let framed = |content: &Vec<u8>| {
                let mut frame = Vec::new();
                bytes::encode(field.number(), content, &mut frame);
                frame
            };
            if field.is_packed() {
                all.push(framed(&vec![0; TOTAL_MAX + 1]));
            } else if field.is_list() || field.is_map() {
                all.push(framed(&Vec::new()).repeat(TOTAL_MAX + 1));
            }
            all.extend(field.kind().as_message().map(floods).iter().flatten().map(framed));
        }
        all
    }

    #[test]
    fn every_repeated_field_of_every_call_is_counted() {
        let pool = DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap();
        for service in pool.services() {
            for request in service.methods().map(|method| method.input()) {
                for flood in floods(&request) {
                    assert!(
                        check_named(request.full_name(), &flood).is_err(),
                        "{}: {:?}",
                        request.name(),
                        &flood[..16]
                    );
                }
            }
        }
    }

    #[test]
    fn no_request_within_the_limits_is_refused() {
        let posting = v1::Posting { account: "A".into(), side: 1, amount: 1, currency: "CNY".into() };
        let request = v1::AppendRequest {
            entries: vec![
                v1::Entry { postings: vec![posting; 45], ..Default::default() };
                MAX_REQUEST_ENTRIES
            ],
            conditions: vec![Default::default(); MAX_CONDITIONS],
            repeats_references_of: vec![u64::MAX; MAX_CONDITIONS],
            ..Default::default()
        };
        let bytes = request.encode_to_vec();
        assert!(bytes.len() > MAX_REQUEST_MESSAGE_BYTES as usize);
        assert_eq!(check::<v1::AppendRequest>(&bytes), Ok(()));
    }
}
