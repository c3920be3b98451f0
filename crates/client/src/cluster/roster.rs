//! Calls of `RosterService`.

use quorate_core::MemberId;
use quorate_proto::{rpc::roster, v1};

use crate::{call::Call, client::Client};

/// Removes members, which then cannot rejoin through seeds.
pub fn shrink(client: &Client, ids: Vec<MemberId>) -> Call<roster::Shrink> {
    let ids = ids.into_iter().map(MemberId::get).collect();
    Call::repeatable(client, roster::Shrink(v1::ShrinkRequest { ids, context: None }))
}

/// Lists the members that were stopped gracefully.
pub fn stopped(client: &Client) -> Call<roster::ListStopped, Vec<MemberId>> {
    Call::read(client, roster::ListStopped(Default::default()))
        .decode(|response| Ok(response.ids.into_iter().map(MemberId).collect()))
}
