//! A worker's calls, through something like a bad proxy: it loses, delays and repeats requests, and loses and delays responses.

use std::{future::pending, time::Duration};

use quorate_core::MemberId;
use quorate_proto::v1::{
    HeartbeatRequest, HeartbeatResponse, partition_service_client::PartitionServiceClient,
};
use quorate_testkit::{SimProgram, internal::Channel};
use tokio::time::{sleep, timeout};
use tonic::{Request, Status};

use crate::world::World;

/// The timeout that the manual recommends.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The connections of one worker.
pub(crate) struct Calls {
    world: World,
    channels: Vec<Channel>,
    current: usize,
    /// Whether every request goes to the next coordinator, as behind a load balancer.
    is_balanced: bool,
}

impl Calls {
    pub(crate) fn new(world: &World, program: &SimProgram) -> Self {
        Self {
            world: world.clone(),
            channels: (1..=3).map(|id| program.channel(MemberId(id))).collect(),
            current: world.draw(0..3) as usize,
            is_balanced: world.draw(0..2) == 0,
        }
    }

    /// Sends a heartbeat. After an error, the next one goes to another coordinator.
    pub(crate) async fn send(
        &mut self,
        request: &HeartbeatRequest,
    ) -> Result<HeartbeatResponse, Status> {
        // A request with reports is the one that could do harm.
        let percent = if request.reports.is_empty() { 10 } else { 50 };
        if self.world.fault("a request is repeated later", percent) {
            let delay = self.world.millis(0..12_000);
            let late = call(self.channels[self.world.draw(0..3) as usize].clone(), request.clone());
            tokio::spawn(async move {
                sleep(delay).await;
                drop(timeout(TIMEOUT, late).await);
            });
        }

        let outcome = timeout(TIMEOUT, self.exchange(request)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")));
        if outcome.is_err() || self.is_balanced {
            self.current = (self.current + 1) % self.channels.len();
        }
        outcome
    }

    async fn exchange(&self, request: &HeartbeatRequest) -> Result<HeartbeatResponse, Status> {
        if self.world.fault("a request is lost", 3) {
            return pending().await;
        }
        if self.world.fault("a request is late", 5) {
            sleep(self.world.millis(0..3_000)).await;
        }
        let response = call(self.channels[self.current].clone(), request.clone()).await?;
        if self.world.fault("a response is lost", 4) {
            return pending().await;
        }
        if self.world.fault("a response is late", 5) {
            sleep(self.world.millis(0..3_000)).await;
        }
        Ok(response)
    }
}

async fn call(channel: Channel, request: HeartbeatRequest) -> Result<HeartbeatResponse, Status> {
    let mut request = Request::new(request);
    request.set_timeout(TIMEOUT);
    Ok(PartitionServiceClient::new(channel).heartbeat(request).await?.into_inner())
}
