//! Encodes and decodes messages like tonic, except that single answers begin with a small buffer, and a buffer grows in one step.
//!
//! The buffer of an answer stays allocated until the caller takes the answer. tonic begins with 8 KiB per call, but a receipt has
//! only some hundred bytes. The buffer of a stream is used for many messages, so it keeps tonic's size.

use std::any::TypeId;
use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType, skip_field};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::refusal::Refusal;
use crate::{census, v1};

/// Initial size of the buffer for a single answer.
const FIRST_BYTES: usize = 1 << 10;
/// Available messages of a stream are sent together up to this size, as in tonic.
const TOGETHER_BYTES: usize = 32 << 10;

/// Whether messages of this type are sent in streams.
fn is_streamed<T: 'static>() -> bool {
    [
        TypeId::of::<Encoded>(),
        TypeId::of::<v1::AppendRequest>(),
        TypeId::of::<v1::AppendStreamResponse>(),
        TypeId::of::<v1::PeerAppendRequest>(),
        TypeId::of::<v1::PeerAppendResponse>(),
        TypeId::of::<v1::ReadResponse>(),
    ]
    .contains(&TypeId::of::<T>())
}

/// The codec of all services of `tercet.v1`.
pub(crate) struct Frugal<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Frugal<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for Frugal<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Reserving<T>;
    type Decoder = Detaching<U>;

    fn encoder(&mut self) -> Reserving<T> {
        Reserving(PhantomData)
    }

    fn decoder(&mut self) -> Detaching<U> {
        Detaching(PhantomData)
    }
}

/// Takes a whole message out of tonic's buffer first, without a copy. Stepping through that buffer costs several checks for each tag and
/// length.
pub(crate) struct Detaching<U>(PhantomData<U>);

impl<U: Message + Default + 'static> Decoder for Detaching<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let message = from.copy_to_bytes(from.remaining());
        census::check::<U>(&message).map_err(Refusal::into_status)?;
        U::decode(message).map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

/// Makes room for a whole message first. A buffer that doubles copies a large message twice.
pub(crate) struct Reserving<T>(PhantomData<T>);

impl<T: Message + 'static> Encoder for Reserving<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.reserve(message.encoded_len());
        message.encode_raw(into);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        if is_streamed::<T>() {
            return BufferSettings::default();
        }
        BufferSettings::new(FIRST_BYTES, TOGETHER_BYTES)
    }
}

/// A message that is encoded already, and only sent. Each attempt needs a copy of its request: these share their bytes, where a copy of a
/// payment would be seven allocations.
#[derive(Debug, Clone)]
pub(crate) struct Encoded(Bytes);

impl Encoded {
    pub(crate) fn new(message: &impl Message) -> Self {
        Self(message.encode_to_vec().into())
    }

    pub(crate) fn bytes(&self) -> Bytes {
        self.0.clone()
    }
}

impl Message for Encoded {
    fn encode_raw(&self, into: &mut impl BufMut) {
        into.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    /// It knows no fields.
    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        from: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        skip_field(kind, tag, from, context)
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}
