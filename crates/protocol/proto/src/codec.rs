//! The codec of the generated services: like tonic's, with smaller buffers and for messages of any type.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::Message;
use tonic::{
    Status,
    codec::{BufferSettings, Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

/// Every call allocates two buffers, which grow as needed. With tonic's 8 KiB, concurrent calls exceed the CPU's cache.
const INITIAL_BYTES: usize = 512;
/// A stream sends its ready messages together up to this size, as with tonic's default.
const BATCH_BYTES: usize = 32 << 10;

/// A message that can be sent.
pub(crate) trait Encode: Send + Sync + 'static {
    fn write_to(&self, buffer: &mut EncodeBuf<'_>);
}

/// A message that can be received.
pub(crate) trait Decode: Sized + Send + 'static {
    fn read_from(bytes: Bytes) -> Result<Self, Status>;
}

impl<M: Message + 'static> Encode for M {
    fn write_to(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode(buffer).expect("the buffer grows as needed");
    }
}

impl<M: Message + Default + 'static> Decode for M {
    fn read_from(bytes: Bytes) -> Result<Self, Status> {
        Self::decode(bytes).map_err(malformed)
    }
}

/// gRPC specifies `INTERNAL` for a message that does not parse.
fn malformed(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Encodes `T` and decodes `U`.
pub(crate) struct SmallBuffers<T, U>(PhantomData<(T, U)>);

/// One direction of [`SmallBuffers`].
pub(crate) struct Half<M>(PhantomData<M>);

impl<T, U> Default for SmallBuffers<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Encode, U: Decode> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Half<T>;
    type Decoder = Half<U>;

    fn encoder(&mut self) -> Self::Encoder {
        Half(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        Half(PhantomData)
    }
}

impl<M: Encode> Encoder for Half<M> {
    type Item = M;
    type Error = Status;

    fn encode(&mut self, message: M, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.write_to(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BYTES, BATCH_BYTES)
    }
}

impl<M: Decode> Decoder for Half<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        // This splits the buffer, and copies nothing.
        M::read_from(buffer.copy_to_bytes(buffer.remaining())).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(INITIAL_BYTES, BATCH_BYTES)
    }
}
