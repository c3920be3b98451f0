//! When tokens were last used.

use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Call, Carried, Operation, rpc},
    client::Client,
    config::Endpoint,
};

/// Asks one coordinator for the uses that it has seen.
pub fn token_uses(client: &Client, endpoint: &Endpoint) -> Call<ListTokenUses> {
    Call::new(client, ListTokenUses).via(endpoint)
}

/// The operation of [`token_uses`].
#[derive(Debug, Clone)]
pub struct ListTokenUses;

impl Operation for ListTokenUses {
    type Output = v1::ListTokenUsesResponse;
    rpc!(Read, token_service_client::TokenServiceClient.list_uses(ListTokenUsesRequest) -> ListTokenUsesResponse);

    fn request(&self, _carried: Carried) -> Self::Request {
        v1::ListTokenUsesRequest::default()
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(answer)
    }
}
