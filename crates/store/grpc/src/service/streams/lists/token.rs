//! Page tokens: a protobuf message in hex, so that members of later releases can read it. Pure.
//!
//! A token is not signed and grants nothing: every page is authorized by its own request.

use bytes::Bytes;
use prost::Message;
use quorate_proto::{ConvertError, ErrorDetails, Reason, convert::Header};
use tonic::Status;

/// Where a listing continues.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Token {
    #[prost(fixed64, tag = "1")]
    pub(super) cluster_id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) restore_epoch: u64,
    #[prost(uint64, tag = "3")]
    pub(super) revision: u64,
    #[prost(uint64, tag = "4")]
    pub(super) log_index: u64,
    #[prost(uint32, tag = "5")]
    pub(super) section: u32,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) key: Bytes,
}

impl Token {
    /// Returns the text, which is valid only with the same encoded `query`.
    pub(super) fn text(&self, query: &[u8]) -> String {
        let body = self.encode_to_vec();
        body.iter().chain(&checksum(query, &body)).map(|byte| format!("{byte:02x}")).collect()
    }

    /// Checks that the token is from the cluster that responds with `header`.
    pub(super) fn check_cluster(&self, header: &Header) -> Result<(), Status> {
        if self.cluster_id == header.cluster_id.get()
            && self.restore_epoch == header.restore_epoch.get()
        {
            return Ok(());
        }
        let message = "the page token is from another cluster, or from before a restore";
        Err(ErrorDetails::new(Reason::WrongCluster, message).into())
    }

    pub(super) fn parse(text: &str, query: &[u8]) -> Result<Self, ConvertError> {
        let parse = || {
            let byte = |at| u8::from_str_radix(text.get(at..at + 2)?, 16).ok();
            let bytes: Vec<u8> = (0..text.len()).step_by(2).map(byte).collect::<Option<_>>()?;
            let (body, sum) = bytes.split_last_chunk()?;
            Self::decode(body).ok().filter(|_| *sum == checksum(query, body))
        };
        let rule = "must be a next_page_token of the same list with the same filters";
        parse().ok_or_else(|| ConvertError::new("page_token", rule))
    }
}

/// FNV-1a, which is the same in every build.
fn checksum(query: &[u8], body: &[u8]) -> [u8; 4] {
    let step = |sum: u32, byte: &u8| (sum ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    query.iter().chain(body).fold(0x811c_9dc5, step).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_complete_token_of_the_same_query_is_accepted() {
        let token = Token { revision: 7, key: Bytes::from_static(b"\xff\0"), ..Token::default() };
        let text = token.text(b"a");
        assert_eq!(Token::parse(&text, b"a").unwrap(), token);
        assert!(Token::parse(&text, b"b").is_err());
        assert!((0..text.len()).all(|end| Token::parse(&text[..end], b"a").is_err()));
        assert!(Token::parse("aéa", b"a").is_err());
    }
}
