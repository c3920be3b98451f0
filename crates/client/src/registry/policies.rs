//! An operator's control over the ownership policies: cordons, pins and holds.

use std::time::Duration;

use quorate_core::{Name, PartitionId, internal::room::WITH_ROOM};
use quorate_proto::{
    ConvertError,
    convert::{each, name, optional_name, text_or_empty, texts, write::partition_id},
    rpc::ownership,
    v1,
};

use crate::{call::Call, client::Client, cluster::level, error::Error};

impl Client {
    /// Drains a worker now, and whenever it registers, until [`Client::uncordon_worker`]. It need not exist. It keeps serving
    /// each partition until another worker has room for it. Returns the number of partitions that are to move.
    pub fn cordon_worker(&self, name: &Name) -> Call<ownership::Cordon, u32> {
        let request = v1::CordonRequest { name: name.to_string(), ..Default::default() };
        Call::write(self, ownership::Cordon(request)).decode(|response| Ok(response.changed))
    }

    /// Ends a cordon and its drain. Fails with `NotFound` if there is none.
    pub fn uncordon_worker(&self, name: &Name) -> Call<ownership::Cordon, u32> {
        let mut call = self.cordon_worker(name);
        call.operation.0.uncordon = true;
        call
    }

    /// Lists the cordoned names.
    pub fn list_cordons(&self) -> Call<ownership::Cordons, Vec<Name>> {
        Call::read(self, ownership::Cordons(Default::default()))
            .decode(|response| each(response.workers, "workers", |text| name(&text, "")))
            .in_pages()
    }

    /// Moves partitions to `worker` and keeps the balancer from moving them away. With `None`, each is pinned to its owner.
    /// They still fail over, and return afterwards. Returns the number of pins that changed.
    pub fn pin_partitions(
        &self,
        partitions: &[PartitionId],
        worker: Option<&Name>,
    ) -> Call<ownership::Pin, u32> {
        let request = v1::PinRequest {
            partitions: texts(partitions),
            worker: text_or_empty(worker),
            ..Default::default()
        };
        Call::write(self, ownership::Pin(request)).decode(|response| Ok(response.changed))
    }

    /// Ends pins. Returns how many there were.
    pub fn unpin_partitions(&self, partitions: &[PartitionId]) -> Call<ownership::Pin, u32> {
        let mut call = self.pin_partitions(partitions, None);
        call.operation.0.unpin = true;
        call
    }

    /// Ends the restart grace, probation or warm-up of partitions, and forgets their crashes and former owners. Returns the
    /// number of partitions that changed.
    pub fn resume_partitions(&self, partitions: &[PartitionId]) -> Call<ownership::Resume, u32> {
        let request = v1::ResumeRequest { partitions: texts(partitions), context: None };
        Call::write(self, ownership::Resume(request)).decode(|response| Ok(response.changed))
    }

    /// Lists what the policies do to the partitions of one network, or of all.
    pub fn list_holds(&self, network: Option<&Name>) -> Call<ownership::Holds, Vec<Hold>> {
        let request =
            v1::ListHoldsRequest { network: text_or_empty(network), ..Default::default() };
        Call::read(self, ownership::Holds(request))
            .decode(|response| each(response.holds, "holds", hold))
            .in_pages()
    }

    /// Lists what the policies do to one partition.
    pub fn holds_of(&self, partition: &PartitionId) -> Call<ownership::Holds, Vec<Hold>> {
        let mut call = self.list_holds(None);
        call.operation.0.partition = partition.to_string();
        call
    }
}

/// One policy's effect on one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Hold {
    /// The partition.
    pub partition: PartitionId,
    /// `affinity`, `restart_grace`, `warm_up`, `crash_loop`, `mass_loss`, `pin`, `link`, `group`, `standby`, `resize`, `room`,
    /// `release_deadline`, `pool`, `worker`, `revoked` or `needs`. More may be added.
    pub policy: String,
    /// The worker that the partition waits for or belongs to.
    pub worker: Option<Name>,
    /// The time until it ends at the latest. `None` if it has no deadline.
    pub left: Option<Duration>,
    /// What happens, for people.
    pub text: String,
}

impl Call<ownership::Cordon, u32> {
    /// Also releases the partitions that fit on no other worker. They stay without an owner.
    pub fn force(mut self) -> Self {
        self.operation.0.force = true;
        self
    }
}

/// A drain that has begun.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub struct Drain {
    /// The number of partitions that are to move.
    pub moving: u32,
    /// How many of them fit on no other worker. Coordinators of 0.6.0 do not say.
    pub without_room: Option<u32>,
}

/// Like [`Client::cordon_worker`], and also returns how many partitions have no room.
#[doc(hidden)]
pub fn cordon_serving(client: &Client, name: &Name) -> Call<ownership::Cordon, Drain> {
    let request = v1::CordonRequest { name: name.to_string(), ..Default::default() };
    Call::write(client, ownership::Cordon(request)).decode(drain)
}

/// Returns whether the cluster's cordons wait for room. Otherwise a coordinator of 0.6.0 would force them.
///
/// # Errors
/// Fails if no coordinator responds.
#[doc(hidden)]
pub async fn cordons_wait_for_room(client: &Client) -> Result<bool, Error> {
    Ok(level::any_status(client).await?.value.level >= WITH_ROOM)
}

/// Like [`Client::drain_worker`], and also returns how many partitions have no room. It waits for room with coordinators of
/// 0.6.0 too.
#[doc(hidden)]
pub fn drain_serving(client: &Client, name: &Name) -> Call<ownership::DrainServing, Drain> {
    let request = v1::DrainServingRequest { name: name.to_string(), context: None };
    Call::write(client, ownership::DrainServing(request)).decode(drain)
}

impl Call<ownership::Pin, u32> {
    /// Gives one partition the worker for itself. The worker's other partitions move away, and it gets no others until the pin ends.
    pub fn alone(mut self) -> Self {
        self.operation.0.alone = true;
        self.with_runner(|call| level::run_with(Some("a worker for one partition alone"), call))
    }
}

fn drain(response: v1::OwnershipResponse) -> Result<Drain, ConvertError> {
    Ok(Drain { moving: response.changed, without_room: response.without_room })
}

fn hold(hold: v1::Hold) -> Result<Hold, ConvertError> {
    Ok(Hold {
        partition: partition_id(&hold.partition, "partition")?,
        worker: optional_name(&hold.worker, "worker")?,
        left: (hold.until_ms > 0).then(|| Duration::from_millis(hold.left_ms)),
        policy: hold.policy,
        text: hold.text,
    })
}
