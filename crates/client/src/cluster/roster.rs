//! Calls of `RosterService`.

use quorate_core::MemberId;
use quorate_proto::{ConvertError, v1};

use crate::{
    call::{Audited, Call, Carried, Operation, Read, rpc},
    client::Client,
};

/// Removes members, which then cannot rejoin through seeds.
pub fn shrink(client: &Client, ids: Vec<MemberId>) -> Call<Shrink> {
    Call::new(client, Shrink { ids })
}

/// Lists the members that were stopped gracefully.
pub fn stopped(client: &Client) -> Call<ListStopped> {
    Call::new(client, ListStopped)
}

/// See [`shrink`].
#[derive(Debug, Clone)]
pub struct Shrink {
    ids: Vec<MemberId>,
}

impl Audited for Shrink {}

impl Operation for Shrink {
    type Output = ();
    rpc!(
        Repeatable,
        roster_service_client::RosterServiceClient.shrink(ShrinkRequest) -> ShrinkResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ShrinkRequest {
            ids: self.ids.iter().map(|id| id.get()).collect(),
            context: carried.context,
        }
    }

    fn read(&self, _answer: Self::Answer) -> Result<(), ConvertError> {
        Ok(())
    }
}

/// See [`stopped`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ListStopped;

impl Read for ListStopped {}

impl Operation for ListStopped {
    type Output = Vec<MemberId>;
    rpc!(
        Read,
        roster_service_client::RosterServiceClient.list_stopped(ListStoppedRequest)
            -> ListStoppedResponse
    );

    fn request(&self, carried: Carried) -> Self::Request {
        v1::ListStoppedRequest { read: Some(carried.read.into()) }
    }

    fn read(&self, answer: Self::Answer) -> Result<Self::Output, ConvertError> {
        Ok(answer.ids.into_iter().map(MemberId).collect())
    }
}
