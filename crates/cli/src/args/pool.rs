//! Arguments of `pool` and `allocation`.

use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use quorate_core::{AllocationId, Epoch, Name, PartitionId, Resources, SessionId, Tenant};

use super::{Follow, values};

/// What to do with pools.
#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Create a resource pool, or replace its capacity, tenants and policy
    Create(PoolCreate),
    /// List pools with their capacity and what is granted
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

/// Creates or replaces a pool.
#[derive(Debug, Args)]
#[command(
    after_help = CREATE_EXAMPLES,
    override_usage = "quorate pool create [OPTIONS] <NAME> --capacity <RESOURCE=AMOUNT,...>"
)]
pub(crate) struct PoolCreate {
    /// Name of the pool
    #[arg(value_name = "NAME", value_parser = values::name)]
    pub(crate) name: Name,
    /// Total resources: cpu in cores, memory in bytes or as 64GiB, others as whole numbers
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) capacity: Resources,
    /// Tenant that shares the pool; repeat the option for each tenant. Format (only NAME is
    /// required): 'NAME weight=2 guarantee=cpu=4 limit=cpu=8 priority=1'
    #[arg(long, value_name = "TENANT", value_parser = tenant)]
    pub(crate) tenant: Vec<(Name, Tenant)>,
    /// Grace period: how long a holder may keep a grant after the leader has revoked it
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = values::duration)]
    pub(crate) grace: Duration,
    /// Reserve released resources for an allocation that has waited this long [default: never]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) starving_after: Option<Duration>,
    /// End a grant after this time without reported use [default: never]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub(crate) idle_timeout: Option<Duration>,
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
        /// Release only the grant with this epoch [default: the current grant]
        #[arg(long, value_name = "EPOCH", value_parser = epoch)]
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
    /// Amount: cpu in cores, memory in bytes or as 4GiB, others as whole numbers
    #[arg(long, value_name = "RESOURCE=AMOUNT,...", value_parser = values::resources)]
    pub(crate) amount: Resources,
    /// Priority among the allocations of the same tenant; higher numbers go first
    #[arg(long, value_name = "NUMBER", default_value_t = 0)]
    pub(crate) priority: u32,
    /// Session that holds the allocation; the allocation ends with it
    #[arg(long, value_name = "ID", value_parser = session)]
    pub(crate) session: Option<SessionId>,
    /// Partition that holds the allocation, such as net/0; its owner uses the grant
    #[arg(long, value_name = "ID", value_parser = values::partition)]
    pub(crate) partition: Option<PartitionId>,
}

/// Parses a tenant: its name, followed by optional `key=value` settings.
fn tenant(text: &str) -> Result<(Name, Tenant), String> {
    const RULE: &str = "expected 'NAME weight=N guarantee=RESOURCES limit=RESOURCES priority=N', \
                        of which only NAME is required";
    let mut words = text.split_whitespace();
    let name = values::name(words.next().ok_or(RULE)?)?;
    let mut tenant = Tenant::default();
    for word in words {
        let (field, value) = word.split_once('=').ok_or(RULE)?;
        match field {
            "weight" => {
                let weight = value.parse().ok().filter(|weight| *weight > 0);
                tenant.weight = weight.ok_or("the weight must be a whole number of at least 1")?;
            }
            "guarantee" => tenant.guarantee = values::resources(value)?,
            "limit" => {
                let limit = values::resources(value)?;
                tenant.limit = limit.iter().map(|(name, most)| (name.clone(), most)).collect();
            }
            "priority" => tenant.priority = value.parse().map_err(|_| RULE)?,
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
    Epoch::parse(text)
        .ok_or_else(|| "expected an epoch as shown by `allocation list`, such as 0.18".to_owned())
}

const CREATE_EXAMPLES: &str = "\
Tenants share the pool by weight. A tenant gets its guarantee first, even if the leader has to
revoke grants of others, and never more than its limit. Tenants with a higher priority are
served first.

An existing pool cannot shrink below what is granted, nor lose a tenant that has allocations or
that a network names.

Examples:
  quorate pool create batch --capacity cpu=16,memory=64GiB \\
      --tenant reports --tenant 'ads weight=2'
  quorate pool create gpus --capacity gpu=8 --idle-timeout 10m \\
      --tenant 'train guarantee=gpu=4' --tenant 'try limit=gpu=2'";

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
`quorate allocation list --watch` shows when it is granted. The allocation ends with its session
or partition.

Examples:
  quorate allocation request batch --tenant reports --amount cpu=2,memory=4GiB --session 0.17
  quorate allocation request batch --tenant ads --amount cpu=1 --partition clicks/0";

const RELEASE_EXAMPLES: &str = "\
Allocations that a network requires for its partitions (`pool` in its policy) cannot be released
here: change the network instead.

Examples:
  quorate allocation release batch/17
  quorate allocation release batch/17 --epoch 0.18";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_is_a_name_and_what_is_said_of_it() {
        let (name, plain) = tenant("reports").unwrap();
        assert_eq!((name.as_str(), plain), ("reports", Tenant::default()));
        let (_, all) = tenant("a weight=2 guarantee=cpu=1,gpu=3 limit=cpu=0.5 priority=7").unwrap();
        assert_eq!((all.weight, all.priority), (2, 7));
        assert_eq!(all.guarantee.get(&Name::new("gpu").unwrap()), 3);
        assert_eq!(all.limit[&Name::new(Resources::CPU_MILLIS).unwrap()], 500);
        for wrong in
            ["", "a/b", "a weight=0", "a weight", "a share=1", "a limit=cpu", "a priority=x"]
        {
            assert!(tenant(wrong).is_err(), "{wrong}");
        }
    }
}
