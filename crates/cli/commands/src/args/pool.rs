//! Arguments of `pool` and `allocation`.

use std::{collections::BTreeMap, ffi::OsString, time::Duration};

use clap::{ArgGroup, Args, Subcommand};
use quorate_core::{
    AllocationId, Epoch, Name, PartitionId, PoolChange, Resources, SessionId, TenantChange,
    base::amount,
};

use super::{Follow, values};

/// What to do with pools.
#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Create a resource pool; fails if it exists with other settings
    Create(PoolCreate),
    /// Change some settings of a pool, and leave the others as they are
    Set(PoolSet),
    /// Wait for resources of a pool, and run a command while they are granted
    Run(PoolRun),
    /// List pools with their capacity and the granted amounts
    #[command(after_help = LIST_EXAMPLES)]
    List(Follow),
    /// Delete a pool; it must have no allocations, and no network may use it
    #[command(after_help = DELETE_EXAMPLES)]
    Delete {
        /// Name of the pool
        #[arg(value_name = "NAME", value_parser = values::name)]
        name: Name,
    },
}

/// Creates a pool.
#[derive(Debug, Args)]
#[command(
    after_help = CREATE_EXAMPLES,
    override_usage = "quorate pool create [OPTIONS] <NAME> --capacity <RESOURCE=AMOUNT,...>"
)]
pub(crate) struct PoolCreate {
    /// Name of the pool
    #[arg(value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// Total resources of the pool. Give cpu in cores, and memory in bytes or with a unit, such as
    /// 64GiB. Give other resources as whole numbers or as lists of named units, such as `gpu=[0,1]`
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = capacity)]
    capacity: PoolChange,
    /// Tenant that shares the pool; repeat the option for each tenant. Format (only NAME is
    /// required): 'NAME weight=2 guarantee=cpu=4 limit=cpu=8 priority=1'
    #[arg(long, value_name = "TENANT", value_parser = tenant)]
    tenant: Vec<(Name, TenantChange)>,
    /// Grace period: how long a client may keep an allocation after the leader has revoked it
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = values::duration)]
    grace: Duration,
    /// Once a request has waited this long, reserve freed resources for it, so that smaller
    /// requests cannot overtake it forever. The value `never` applies only to requests from
    /// `allocation request`: other requests, such as those of `pool run`, still get a reservation
    /// after 30s [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = millis_or_never)]
    starving_after: Option<u64>,
    /// End an allocation if its holder has not reported it as in use for this long [default: never]
    #[arg(long, value_name = "DURATION", value_parser = millis_or_never)]
    idle_timeout: Option<u64>,
}

/// Changes some settings of a pool.
#[derive(Debug, Args)]
#[command(after_help = SET_EXAMPLES, override_usage = "quorate pool set [OPTIONS] <NAME>")]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub(crate) struct PoolSet {
    /// Name of the pool
    #[arg(value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// New capacity of these resources, each as an amount or as a list of named units. An amount of
    /// 0 removes the resource
    #[arg(long, group = "change", value_name = "RESOURCE=AMOUNT,...", value_parser = capacity)]
    capacity: Option<PoolChange>,
    /// Tenant to add or change, with the settings to change: 'NAME weight=2 guarantee=cpu=4
    /// limit=cpu=8 priority=1'. To remove a guarantee, write guarantee=cpu=0. To remove a limit,
    /// write limit=cpu=none
    #[arg(long, group = "change", value_name = "TENANT", value_parser = tenant)]
    tenant: Vec<(Name, TenantChange)>,
    /// Tenant to remove; it must have no allocations, and no network may name it
    #[arg(long, group = "change", value_name = "NAME", value_parser = values::name)]
    remove_tenant: Vec<Name>,
    /// Grace period: how long a client may keep an allocation after the leader has revoked it
    #[arg(long, group = "change", value_name = "DURATION", value_parser = values::duration)]
    grace: Option<Duration>,
    /// Once a request has waited this long, reserve freed resources for it, so that smaller
    /// requests cannot overtake it forever. The value `never` applies only to requests from
    /// `allocation request`: other requests, such as those of `pool run`, still get a reservation
    /// after 30s
    #[arg(long, group = "change", value_name = "DURATION", value_parser = millis_or_never)]
    starving_after: Option<u64>,
    /// End an allocation if its holder has not reported it as in use for this long. `never` turns
    /// this off
    #[arg(long, group = "change", value_name = "DURATION", value_parser = millis_or_never)]
    idle_timeout: Option<u64>,
}

/// Runs a command with an allocation.
#[derive(Debug, Args)]
#[command(
    after_help = RUN_EXAMPLES,
    override_usage = "quorate pool run [OPTIONS] <POOL> --amount <RESOURCE=AMOUNT,...> -- <COMMAND>..."
)]
pub(crate) struct PoolRun {
    /// Name of the pool
    #[arg(value_name = "POOL", value_parser = values::name)]
    pub(crate) pool: Name,
    /// Resources to request. Give cpu in cores, memory in bytes or with a unit, such as 4GiB, and
    /// other resources as whole numbers
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) amount: Resources,
    /// Tenant that the allocation is charged to. Omit this option if the pool has no tenants
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) tenant: Option<Name>,
    /// Priority among the requests of the same tenant; higher numbers go first
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) priority: u32,
    /// Session TTL: how long the allocation stays held if this process or its machine dies
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = values::duration)]
    pub(crate) ttl: Duration,
    /// Maximum time to wait for the allocation and for the cluster to be reachable. With 0, the
    /// allocation is granted only if the resources are free now. If the request is within its
    /// tenant's guarantee, the pool starts to preempt other jobs even with 0. Without this option,
    /// the command fails if the cluster is down when it starts, and otherwise waits without a limit
    #[arg(long, value_name = "DURATION", value_parser = values::wait)]
    pub(crate) wait: Option<Duration>,
    /// If the command ends normally, do not stop the background processes (daemons) that it has
    /// detached. They keep running without the allocation
    #[arg(long)]
    pub(crate) keep_daemons: bool,
    /// Command to run, with its arguments
    #[arg(value_name = "COMMAND", last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

impl PoolCreate {
    /// Returns the pool's settings.
    pub(crate) fn settings(&self) -> PoolChange {
        let mut change = self.capacity.clone();
        change.tenants.extend(self.tenant.iter().cloned());
        change.grace_ms = Some(millis(self.grace));
        change.starving_after_ms = self.starving_after;
        change.idle_timeout_ms = self.idle_timeout;
        change
    }
}

impl PoolSet {
    /// Returns the settings to change.
    pub(crate) fn change(&self) -> PoolChange {
        let mut change = self.capacity.clone().unwrap_or_default();
        for (name, new) in &self.tenant {
            let all = change.tenants.entry(name.clone()).or_default();
            (all.weight, all.priority) = (new.weight.or(all.weight), new.priority.or(all.priority));
            all.guarantee.extend(new.guarantee.clone());
            all.limit.extend(new.limit.clone());
        }
        change.removed_tenants.extend(self.remove_tenant.iter().cloned());
        (change.grace_ms, change.starving_after_ms) = (self.grace.map(millis), self.starving_after);
        change.idle_timeout_ms = self.idle_timeout;
        change
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn millis_or_never(text: &str) -> Result<u64, String> {
    if text == "never" {
        Ok(0)
    } else {
        values::duration(text).map(millis).map_err(|it| format!("{it}, or never"))
    }
}

/// Splits `RESOURCE=VALUE,...` at the commas outside brackets. The resources get their full names, such as `cpu_millis`.
fn assignments(text: &str) -> Result<BTreeMap<Name, (&str, &str)>, String> {
    let (mut all, mut is_in_list) = (BTreeMap::new(), false);
    let parts = text.split(|it| {
        is_in_list = it == '[' || is_in_list && it != ']';
        it == ',' && !is_in_list
    });
    for part in parts.map(str::trim).filter(|part| !part.is_empty()) {
        let (name, value) = part
            .split_once('=')
            .ok_or("expected RESOURCE=AMOUNT, such as cpu=4, cpu=0.5 or memory=8GiB")?;
        let (resource, _) = read((name.trim(), "0"))?;
        if all.insert(resource, (name.trim(), value.trim())).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    Ok(all)
}

fn read((name, value): (&str, &str)) -> Result<(Name, u64), String> {
    amount::read(name, value).map_err(|error| format!("{name}: {error}"))
}

/// Parses amounts and lists of units: `memory=64GiB,gpu=[0,1]`.
pub(super) fn capacity(text: &str) -> Result<PoolChange, String> {
    let mut change = PoolChange::default();
    for (resource, (name, value)) in assignments(text)? {
        let Some(list) = value.strip_prefix('[') else {
            change.capacity.insert(resource, read((name, value))?.1);
            continue;
        };
        let list =
            list.strip_suffix(']').ok_or(format!("{name}: expected a list such as [0,1]"))?;
        if resource.as_str() != name {
            return Err(format!(
                "{name} is a quantity: list the units under another name, such as core=[0,1]"
            ));
        }
        let units: Vec<_> =
            list.split(',').map(str::trim).filter(|it| !it.is_empty()).map(String::from).collect();
        if let Some(range) = range_among(&units) {
            return Err(format!(
                "{name}: the range {range} is not expanded; list each unit, such as [0,1,2,3]"
            ));
        }
        change.units.insert(resource, units);
    }
    Ok(change)
}

/// Returns a unit that was meant as a range, such as `0-3`. Beside a unit such as `0-0`, which cannot be one, pairs
/// of numbers are names: a device and its slice, for example.
fn range_among(units: &[String]) -> Option<&str> {
    let mut first = None;
    for unit in units {
        let Some((from, to)) = unit.split_once("..").or_else(|| unit.split_once('-')) else {
            continue;
        };
        match (from.parse::<u16>(), to.parse::<u16>()) {
            (Ok(from), Ok(to)) if from < to => first = first.or(Some(unit.as_str())),
            (Ok(_), Ok(_)) => return None,
            _ => {}
        }
    }
    first
}

/// What to do with allocations.
#[derive(Debug, Subcommand)]
pub(crate) enum AllocationCommand {
    /// List allocations: what was requested and what is granted
    #[command(after_help = ALLOCATIONS_EXAMPLES)]
    List {
        /// Show only allocations of this pool
        #[arg(long, value_name = "NAME", value_parser = values::name)]
        pool: Option<Name>,
        /// Follow changes
        #[command(flatten)]
        follow: Follow,
    },
    /// Request resources of a pool for a session or a partition
    Request(AllocationRequest),
    /// Release an allocation, or withdraw a waiting one
    #[command(after_help = RELEASE_EXAMPLES)]
    Release {
        /// Allocation, such as batch/17
        #[arg(value_name = "ID", value_parser = allocation)]
        id: AllocationId,
        /// Release the allocation only if its grant has this fencing token. This option is required
        /// for a granted allocation that was made with `allocation request`
        #[arg(long, value_name = "TOKEN")]
        token: Option<i64>,
        /// Like --token, but takes the fencing token as an epoch, as JSON output shows it
        #[arg(long, value_name = "EPOCH", value_parser = epoch, conflicts_with = "token")]
        epoch: Option<Epoch>,
    },
}

/// Asks for an amount of a pool.
#[derive(Debug, Args)]
#[command(
    after_help = REQUEST_EXAMPLES,
    override_usage = "quorate allocation request [OPTIONS] <POOL> --tenant <NAME> \
                      --amount <RESOURCE=AMOUNT,...> <--session <ID>|--partition <ID>>"
)]
#[command(group = ArgGroup::new("holder").required(true).args(["session", "partition"]))]
pub(crate) struct AllocationRequest {
    /// Name of the pool
    #[arg(value_name = "POOL", value_parser = values::name)]
    pub(crate) pool: Name,
    /// Tenant that the allocation is charged to
    #[arg(long, value_name = "NAME", value_parser = values::name)]
    pub(crate) tenant: Name,
    /// Resources to request. Give cpu in cores, memory in bytes or with a unit, such as 4GiB, and
    /// other resources as whole numbers
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) amount: Resources,
    /// Priority among the allocations of the same tenant; higher numbers go first
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) priority: u32,
    /// Session that holds the allocation; the allocation ends with it
    #[arg(long, value_name = "ID", value_parser = session)]
    pub(crate) session: Option<SessionId>,
    /// Partition that holds the allocation, such as net/0; its owner uses the resources
    #[arg(long, value_name = "ID", value_parser = values::partition)]
    pub(crate) partition: Option<PartitionId>,
}

/// Parses a tenant: its name, followed by optional `key=value` settings.
fn tenant(text: &str) -> Result<(Name, TenantChange), String> {
    const RULE: &str = "expected 'NAME weight=N guarantee=RESOURCES limit=RESOURCES priority=N', \
                        of which only NAME is required";
    let mut words = text.split_whitespace();
    let name = values::name(words.next().ok_or(RULE)?)?;
    let mut tenant = TenantChange::default();
    for word in words {
        let (field, value) = word.split_once('=').ok_or(RULE)?;
        match field {
            "weight" => {
                let weight = value.parse().ok().filter(|weight| *weight > 0);
                tenant.weight =
                    Some(weight.ok_or("the weight must be a whole number of at least 1")?);
            }
            "guarantee" => {
                tenant.guarantee =
                    assignments(value)?.into_values().map(read).collect::<Result<_, _>>()?
            }
            "limit" => {
                for (resource, it) in assignments(value)? {
                    tenant
                        .limit
                        .insert(resource, if it.1 == "none" { None } else { Some(read(it)?.1) });
                }
            }
            "priority" => tenant.priority = Some(value.parse().map_err(|_| RULE)?),
            _ => return Err(RULE.to_owned()),
        }
    }
    Ok((name, tenant))
}

fn allocation(text: &str) -> Result<AllocationId, String> {
    AllocationId::parse(text).ok_or_else(|| "expected POOL/NUMBER, such as batch/17".to_owned())
}

fn session(text: &str) -> Result<SessionId, String> {
    SessionId::parse(text)
        .ok_or_else(|| "expected a session id as shown by `session list`, such as 0.7".to_owned())
}

fn epoch(text: &str) -> Result<Epoch, String> {
    Epoch::parse(text).ok_or_else(|| {
        "expected an epoch such as 0.18; for a fencing token, use --token".to_owned()
    })
}

const CREATE_EXAMPLES: &str = "\
Tenants share the pool in proportion to their weights. A tenant gets its guaranteed amount first,
even if the leader has to revoke allocations of other tenants. A tenant never gets more than its
limit. Tenants with a higher priority are served first.

A pool without tenants is a counting semaphore. To change an existing pool, use `pool set`, because
`pool create` fails if the pool exists with other settings.

Examples:
  quorate pool create connections --capacity slot=20
  quorate pool create batch --capacity cpu=16,memory=64GiB \\
      --tenant reports --tenant 'ads weight=2'
  quorate pool create gpus --capacity 'gpu=[0,1,2,3]' --idle-timeout 10m \\
      --tenant 'train guarantee=gpu=2' --tenant 'try limit=gpu=1'";

const SET_EXAMPLES: &str = "\
You can lower a capacity or a limit while the pool is in use. Existing allocations are not revoked,
but nothing more is granted above the new capacity or limit. A named unit that you remove from the
list is not granted again.

Examples:
  quorate pool set gpus --capacity 'gpu=[0,1,3]'
  quorate pool set batch --tenant 'ads weight=3' --tenant mail --remove-tenant reports
  quorate pool set batch --grace 2m --starving-after never";

const RUN_EXAMPLES: &str = "\
Waits for the resources, and prints why it has to wait. Then it runs the command in its own process
group, and releases the allocation when the command ends. A request that can never be granted fails
immediately.

If the allocation is revoked, the command and all its descendants get SIGTERM, and SIGKILL at the
end of the pool's grace period. Nobody else is granted the allocation's resources until all these
processes have exited. `pool run` behaves like `lock` when it gets a signal, when it cannot reach
the cluster, when it is killed, and when the command leaves processes running. In a pool with an
idle timeout, a job is idle while none of its processes consumes CPU time.

Exit code: that of the command (128 + N if signal N ended it); 1 if nothing was granted; 2 if the
command cannot be started; 3 if the pool or tenant is unknown; 6 if the allocation was revoked or
lost while the command ran. The code 6 replaces the command's own exit code, even if the revocation
was cancelled later.

Environment variables of the command:
  QUORATE_UNITS_GPU      the granted units of the resource gpu, such as 0,1, if the pool names them
  CUDA_VISIBLE_DEVICES   the same, so that CUDA programs see only these GPUs
  QUORATE_GRANT_TOKEN    fencing token: an integer above that of every earlier holder of its resources
  QUORATE_GRANT_EPOCH    the fencing token in two parts, such as 0.12; do not compare it as a number
  QUORATE_GRANT_ID       id of the allocation
  QUORATE_GRANT_SESSION  session that holds the allocation

Examples:
  quorate pool run gpus --tenant train --amount gpu=2 -- ./train.sh
  quorate pool run connections --amount slot=1 --wait 5m -- ./report.sh";

const LIST_EXAMPLES: &str = "\
Examples:
  quorate pool list
  quorate pool list --output json
  quorate pool list --watch";

const DELETE_EXAMPLES: &str = "\
Examples:
  quorate pool delete batch";

const ALLOCATIONS_EXAMPLES: &str = "\
Examples:
  quorate allocation list
  quorate allocation list --pool batch --output json
  quorate allocation list --watch";

const REQUEST_EXAMPLES: &str = "\
The allocation waits until the whole amount can be granted. The command returns before that:
`quorate allocation list --watch` shows when it is granted. The allocation ends with its session or
partition. If the allocation is revoked, release it within the pool's grace period. Otherwise the
cluster evicts the holder's session. To wait for an allocation and use it, see `pool run`.

Examples:
  quorate allocation request batch --tenant reports --amount cpu=2,memory=4GiB --session 0.17
  quorate allocation request batch --tenant ads --amount cpu=1 --partition clicks/0";

const RELEASE_EXAMPLES: &str = "\
Allocations that a network requires for its partitions (`pool` in its policy) cannot be released
here: change the network instead. If a client is using the allocation, as `pool run` does, this
command revokes the allocation, which then ends when the client has stopped. A granted allocation
that was made with `allocation request` is freed immediately. So make sure that its holder has
stopped, and give its fencing token in --token.

Examples:
  quorate allocation release batch/17
  quorate allocation release batch/17 --token 18";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_is_a_name_and_what_is_said_of_it() {
        let (name, plain) = tenant("reports").unwrap();
        assert_eq!((name.as_str(), plain), ("reports", TenantChange::default()));
        let (_, all) = tenant("a weight=2 guarantee=cpu=1,gpu=3 limit=cpu=0.5 priority=7").unwrap();
        assert_eq!((all.weight, all.priority), (Some(2), Some(7)));
        assert_eq!(all.guarantee[&Name::new("gpu").unwrap()], 3);
        assert_eq!(all.limit[&Name::new(Resources::CPU_MILLIS).unwrap()], Some(500));
        for wrong in
            ["", "a/b", "a weight=0", "a weight", "a share=1", "a limit=cpu", "a priority=x"]
        {
            assert!(tenant(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_capacity_has_amounts_and_lists_of_units() {
        let read = capacity("cpu=0.5, gpu=[0, 1,GPU-8f/2],slot=0").unwrap();
        assert_eq!(read.capacity.values().collect::<Vec<_>>(), [&500, &0]);
        assert_eq!(read.units[&Name::new("gpu").unwrap()], ["0", "1", "GPU-8f/2"]);
        for wrong in ["gpu=[0,1", "gpu=0,1]", "gpu=[0],gpu=1", "cpu=[0]", "[0,1]", "gpu=[0]x"] {
            assert!(capacity(wrong).is_err(), "{wrong}");
        }
    }
}
