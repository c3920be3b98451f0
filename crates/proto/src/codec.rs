//! The codec of the generated services: tonic's, with smaller buffers.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstCodec, ProstDecoder, ProstEncoder};

/// Every call allocates two buffers, which grow as needed. With tonic's 8 KiB, concurrent calls exceed the CPU's cache.
const INITIAL_BYTES: usize = 512;
/// A stream sends its ready messages together up to this size, as with tonic's default.
const BATCH_BYTES: usize = 32 << 10;

/// Encodes `T` and decodes `U`.
#[derive(Default)]
pub(crate) struct SmallBuffers<T, U>(PhantomData<(T, U)>);

impl<T: Message + 'static, U: Message + Default + 'static> Codec for SmallBuffers<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(INITIAL_BYTES, BATCH_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(INITIAL_BYTES, BATCH_BYTES))
    }
}
