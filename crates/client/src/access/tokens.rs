//! When tokens were last used.

use quorate_proto::{rpc::token, v1};

use crate::{call::Call, client::Client, config::Endpoint};

/// Asks one coordinator for the uses that it has seen.
pub fn token_uses(
    client: &Client,
    endpoint: &Endpoint,
) -> Call<token::ListUses, v1::ListTokenUsesResponse> {
    Call::read(client, token::ListUses(Default::default())).decode(Ok).via(endpoint)
}
