//! Autoscaling: changes the instance counts of processes based on the load that their owners
//! report.
//!
//! ```text
//! every scale_interval_ms, network by network:
//!   what went through processes -> plan::scale (bounds, stabilisation, up limit)
//!                                -> as far as worker and pool have the resources -> ScaleProcesses { changes, basis }
//!   or, where that is not enough -> shards -> ApplyNetwork { another number of shards, basis }
//! ```
//!
//! If an owner reports no rates, the partition's load is used for each of its processes. A new
//! leader has no history and treats the current counts as recommended, so it waits one
//! stabilization window before scaling down.

mod instances;
mod observed;
mod room;
mod shards;
mod targets;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use quorate_core::{Name, Network, Settings, State, internal::shard_set::ShardSet};
use quorate_plan::{ScaleHistory, Strategies};
use quorate_platform::log;

pub(super) use self::instances::needed;
pub use self::instances::{ScalePlan, plan_now};
use self::instances::{plan, policy};
pub(super) use self::observed::{load, throughput};
use self::{
    room::SpareCapacity,
    shards::{Pass, Resharder},
};
use super::runner::{Controller, Now, Pace, Plan, held};

use crate::activity::{ControllerName, HoldReason};

/// The autoscaling controller.
#[derive(Debug, Default)]
pub(super) struct Scaler {
    /// Past recommended and actual instance counts, by network.
    histories: BTreeMap<Name, ScaleHistory>,
    resharders: BTreeMap<Name, Resharder>,
}

impl Controller for Scaler {
    const NAME: ControllerName = ControllerName::Scaler;
    const PACE: Pace = Pace::Every(|settings| settings.scale_interval_ms);

    fn held(settings: &Settings) -> Option<HoldReason> {
        held(settings, settings.scale_enabled)
    }

    fn plan(&mut self, state: &State, _: &Strategies, now: Now) -> Plan {
        let policy = policy(state.settings());
        let mut room = SpareCapacity::of(state);
        let mut histories = BTreeMap::new();
        let mut acts = Vec::new();
        let mut resharders = std::mem::take(&mut self.resharders);
        for (name, Network { spec, .. }) in state.all::<Network>() {
            if ShardSet::get(state, &name).is_some() {
                continue;
            }
            let mut resharder = resharders.remove(&name).unwrap_or_default();
            let pass = Pass { state, name: &name, spec, room: &room, now_ms: now.elapsed_ms };
            let reshard = resharder.plan(&pass).unwrap_or_else(|error| {
                log::warn!(network = %name, %error, "a network cannot be resharded");
                None
            });
            self.resharders.insert(name.clone(), resharder);
            let is_resharded = reshard.is_some();
            acts.extend(reshard);
            let history = self.histories.remove(&name).unwrap_or_default();
            match plan(state, &name, &policy, &history, now.elapsed_ms, &mut room) {
                Ok(None) => {}
                Ok(Some(planned)) => {
                    // A reshard would make the basis of the scaling command stale.
                    acts.extend(planned.act().filter(|_| !is_resharded));
                    histories.insert(name, planned.history);
                }
                Err(error) => {
                    log::error!(network = %name, %error, "a network cannot be scaled");
                }
            }
        }
        self.histories = histories;
        Ok(acts)
    }
}
