//! Reads Quorate's own format. `docs/reference/network-file.md` lists its keys.
//!
//! Invariant: unknown keys are rejected at every level.

use std::collections::BTreeMap;

use quorate_core::{
    ConnectionPolicy, Name, NetworkSpec, Parallelism, PartitionPolicy, Process, Resources,
    base::{
        label::{LABEL_BYTES_MAX, LABELS_MAX},
        units::Unit,
    },
    dataflow::network::{COMPONENT_BYTES_MAX, PARALLELISM_MAX},
    internal::{
        ATTEMPTS_MAX, SCALE_TARGET_PPM_MAX, SHARDS_MAX, STATE_TTL_MS_MAX, TIMEOUT_MS_MAX,
        lease::DEFAULT_TENANT, policy::HOLD_MS_MAX, replicas::STANDBYS_MAX, validate_config,
    },
};

use super::{
    canonical::Processes,
    field::{Field, Invalid},
};
use crate::dataflow::definition::{
    DeadLetterOverflow, EdgeOptions, EdgeShare, NetworkDefinition, NetworkOptions,
    OwnershipOptions, ProcessOptions, ShardCount, Spread,
};

/// The key that makes partitions wait for their pool grant below feature level 13. From then on, all do.
const WAIT_FOR_GRANT: &str = "wait_for_grant";
/// The key of the autoscaling target load.
const SCALE_TARGET: &str = "scale_target_ppm";
/// The key that selects what happens when a dead-letter queue is full.
const OVERFLOW: &str = "dead_letter_overflow";

/// Reads a network and its options from a document.
pub(super) fn network(root: &Field<'_, '_>) -> Result<NetworkDefinition, Invalid> {
    root.only(&["policy", "ownership", "connection", "processes", "connections"])?;
    let list = root.required("processes")?;
    let mut processes = Processes::default();
    let mut options = NetworkOptions::default();
    for field in list.items()? {
        let process = process(&field)?;
        let of_it = process_options(&field)?;
        if of_it != ProcessOptions::default() {
            options.processes.insert(process.id.clone(), of_it);
        }
        processes.add(process, &field)?;
    }
    let policy = match root.optional("policy")? {
        Some(field) => {
            options.scale_target_ppm = scale_target(&field)?;
            options.dead_letter_overflow = overflow(&field)?;
            let policy = policy(&field, list.items()?.len())?;
            if let Some(waits) = field.optional(WAIT_FOR_GRANT)? {
                options.wait_for_grant = waits.bool()?;
                if options.wait_for_grant && policy.pool.is_none() {
                    return Err(waits.invalid("must be given with pool"));
                }
            }
            policy
        }
        None => PartitionPolicy::default(),
    };
    if let Some(field) = root.optional("ownership")? {
        options.ownership = ownership(&field)?;
    }
    let connections = match root.optional("connections")? {
        Some(list) => connections(&list, &processes, &mut options)?,
        None => BTreeMap::new(),
    };
    let connection = match root.optional("connection")? {
        Some(field) => connection(&field)?,
        None => ConnectionPolicy::default(),
    };
    let spec = processes.into_spec(connections, policy, &list)?;
    Ok(NetworkDefinition::new(NetworkSpec { connection, ..spec }, options))
}

fn ownership(field: &Field<'_, '_>) -> Result<OwnershipOptions, Invalid> {
    field.only(&["restart_grace_ms", "warm_up_ms", "release_deadline_ms", "spread", "standbys"])?;
    let duration = |key| field.optional(key)?.map(|it| it.millis(1, HOLD_MS_MAX)).transpose();
    let mut options = OwnershipOptions::default();
    options.restart_grace_ms = duration("restart_grace_ms")?;
    options.warm_up_ms = duration("warm_up_ms")?;
    options.release_deadline_ms = duration("release_deadline_ms")?;
    options.standbys =
        field.optional("standbys")?.map_or(Ok(0), |it| it.integer_u32(0, STANDBYS_MAX))?;
    if let Some(spread) = field.optional("spread")? {
        options.spread = match spread.text()? {
            "preferred" => Spread::Preferred,
            "required" => Spread::Required,
            _ => return Err(spread.invalid("must be \"preferred\" or \"required\"")),
        };
    }
    Ok(options)
}

fn connection(field: &Field<'_, '_>) -> Result<ConnectionPolicy, Invalid> {
    let mut policy = ConnectionPolicy::default();
    field.only(&policy.fields().map(|(name, _)| name))?;
    for (name, _) in policy.fields() {
        if let Some(field) = field.optional(name)?
            && let Some(setting) = ConnectionPolicy::setting(name)
        {
            let value = field.number(setting.unit, setting.min, setting.max)?;
            policy.field_mut(name).into_iter().for_each(|it| *it = value);
        }
    }
    if let Some(longest) = field.optional("backoff_ms_max")?
        && policy.backoff_ms_max < policy.backoff_ms
    {
        let (first, given) = (policy.backoff_ms, policy.backoff_ms_max);
        let rule = format!("must be at least backoff_ms, which is {first}, is {given}");
        return Err(longest.invalid(rule));
    }
    Ok(policy)
}

fn policy(field: &Field<'_, '_>, processes: usize) -> Result<PartitionPolicy, Invalid> {
    field.only(&[
        "partitions",
        "strategy",
        "shares",
        "pool",
        "tenant",
        WAIT_FOR_GRANT,
        SCALE_TARGET,
        OVERFLOW,
    ])?;
    let mut policy = PartitionPolicy::default();
    if let Some(partitions) = field.optional("partitions")? {
        let number = partitions.integer_u32(1, u32::MAX)?;
        if number as usize > processes {
            let rule = "must be at most the number of processes, which is";
            return Err(partitions.invalid(format!("{rule} {processes}, is {number}")));
        }
        policy.partitions = number;
    }
    if let Some(strategy) = field.optional("strategy")? {
        policy.strategy = strategy.name()?;
    }
    if let Some(list) = field.optional("shares")? {
        policy.shares = shares(&list, policy.partitions as usize, processes)?;
    }
    let (pool, tenant) = (field.optional("pool")?, field.optional("tenant")?);
    if let (None, Some(tenant)) = (&pool, &tenant) {
        return Err(tenant.invalid("must be given with pool".to_owned()));
    }
    policy.pool = pool.map(|pool| pool.name()).transpose()?;
    policy.tenant = tenant.map(|tenant| tenant.name()).transpose()?;
    if policy.pool.is_some() && policy.tenant.is_none() {
        policy.tenant = Some(Name::new(DEFAULT_TENANT).expect("the constant is a valid name"));
    }
    Ok(policy)
}

fn shares(field: &Field<'_, '_>, partitions: usize, processes: usize) -> Result<Vec<u32>, Invalid> {
    let items = field.items()?;
    let given = items.len();
    if partitions != 0 && given != partitions {
        return Err(field.invalid(format!("must be one per partition, {partitions}, are {given}")));
    }
    if given == 0 || given > processes {
        let rule = format!("must be 1 to the number of processes, {processes}, are {given}");
        return Err(field.invalid(rule));
    }
    items.map(|share| share.integer_u32(1, u32::MAX)).collect()
}

fn process(field: &Field<'_, '_>) -> Result<Process, Invalid> {
    field.only(&[
        "id",
        "component",
        "needs",
        "parallelism",
        "requires",
        "affinity",
        "anti_affinity",
        "config",
        "attempts",
        SCALE_TARGET,
        "timeout_ms",
        "shards",
        "state_ttl_ms",
    ])?;
    let group = |key| field.optional(key)?.map(|group| group.name()).transpose();
    let component = field.required("component")?.bounded_text(COMPONENT_BYTES_MAX)?.to_owned();
    Ok(Process {
        id: field.required("id")?.name()?,
        component,
        needs: field
            .optional("needs")?
            .map_or_else(|| Ok(Resources::default()), |f| f.resources())?,
        parallelism: match field.optional("parallelism")? {
            Some(bounds) => parallelism(&bounds)?,
            None => Parallelism { min: 1, max: 1 },
        },
        requires: field
            .optional("requires")?
            .map_or_else(|| Ok(BTreeMap::new()), |f| labels(&f))?,
        affinity: group("affinity")?,
        anti_affinity: group("anti_affinity")?,
    })
}

fn process_options(field: &Field<'_, '_>) -> Result<ProcessOptions, Invalid> {
    let mut options = ProcessOptions::default();
    if let Some(config) = field.optional("config")? {
        options.config = (&config.json()?).into();
        validate_config(&options.config).map_err(|rule| config.invalid(rule))?;
    }
    if let Some(timeout) = field.optional("timeout_ms")? {
        options.timeout_ms = Some(timeout.millis(1, TIMEOUT_MS_MAX)?);
    }
    if let Some(attempts) = field.optional("attempts")? {
        options.attempts = Some(attempts.integer_u32(1, ATTEMPTS_MAX)?);
    }
    if let Some(ttl) = field.optional("state_ttl_ms")? {
        options.state_ttl_ms = Some(ttl.millis(1, STATE_TTL_MS_MAX)?);
    }
    if let Some(shards) = field.optional("shards")? {
        options.shards = match shards.text() {
            Ok("auto") => ShardCount::Auto,
            Ok(_) => return Err(shards.invalid("must be a whole number or \"auto\"")),
            Err(_) => ShardCount::Fixed(shards.integer_u32(1, SHARDS_MAX)?),
        };
    }
    options.scale_target_ppm = scale_target(field)?;
    Ok(options)
}

fn scale_target(field: &Field<'_, '_>) -> Result<Option<u32>, Invalid> {
    field
        .optional(SCALE_TARGET)?
        .map(|target| target.integer_u32(1, SCALE_TARGET_PPM_MAX))
        .transpose()
}

fn overflow(policy: &Field<'_, '_>) -> Result<DeadLetterOverflow, Invalid> {
    let Some(field) = policy.optional(OVERFLOW)? else { return Ok(DeadLetterOverflow::default()) };
    match field.text()? {
        "drop" => Ok(DeadLetterOverflow::Drop),
        "block" => Ok(DeadLetterOverflow::Block),
        _ => Err(field.invalid("must be \"drop\" or \"block\"")),
    }
}

fn edge_options(field: &Field<'_, '_>) -> Result<EdgeOptions, Invalid> {
    let mut options = EdgeOptions::default();
    options.port = field.optional("port")?.map(|port| port.name()).transpose()?;
    options.share = match field.optional("share")? {
        None => EdgeShare::Copy,
        Some(share) => match share.text()? {
            "copy" => EdgeShare::Copy,
            "key" => EdgeShare::Key,
            _ => return Err(share.invalid("must be \"copy\" or \"key\"")),
        },
    };
    Ok(options)
}

pub(super) fn labels(field: &Field<'_, '_>) -> Result<BTreeMap<String, String>, Invalid> {
    let mut labels = BTreeMap::new();
    for (name, value) in field.entries()? {
        if name.is_empty() || name.len() > LABEL_BYTES_MAX {
            let rule =
                format!("a label's name has 1 to {LABEL_BYTES_MAX} bytes, not {}", name.len());
            return Err(field.invalid(rule));
        }
        let text = value.text()?;
        if text.len() > LABEL_BYTES_MAX {
            let rule = format!("must have at most {LABEL_BYTES_MAX} bytes, has {}", text.len());
            return Err(value.invalid(rule));
        }
        labels.insert(name.to_owned(), text.to_owned());
    }
    if labels.len() > LABELS_MAX {
        let rule = format!("must be at most {LABELS_MAX} labels, are {}", labels.len());
        return Err(field.invalid(rule));
    }
    Ok(labels)
}

fn parallelism(field: &Field<'_, '_>) -> Result<Parallelism, Invalid> {
    if !field.is_table() {
        let number = field.integer_u32(1, PARALLELISM_MAX)?;
        return Ok(Parallelism { min: number, max: number });
    }
    field.only(&["min", "max"])?;
    let min = match field.optional("min")? {
        Some(min) => min.integer_u32(1, PARALLELISM_MAX)?,
        None => 1,
    };
    let max = match field.optional("max")? {
        Some(field) => {
            let max = field.integer_u32(1, PARALLELISM_MAX)?;
            if max < min {
                return Err(
                    field.invalid(format!("must be at least min, which is {min}, is {max}"))
                );
            }
            max
        }
        None => min,
    };
    Ok(Parallelism { min, max })
}

const RATES_OVERFLOW: &str = "the sum of all rates must be below 2^64";

fn connections(
    list: &Field<'_, '_>,
    processes: &Processes,
    options: &mut NetworkOptions,
) -> Result<BTreeMap<(Name, Name), u64>, Invalid> {
    let mut rates = BTreeMap::new();
    let mut total = 0_u64;
    for field in list.items()? {
        field.only(&["from", "to", "rate", "port", "share"])?;
        let from = processes.named_by(&field.required("from")?)?;
        let to = processes.named_by(&field.required("to")?)?;
        let rate = match field.optional("rate")? {
            Some(rate) => {
                let bytes = rate.number(Unit::Bytes, 0, u64::MAX)?;
                let sum = total.checked_add(bytes);
                total = sum.ok_or_else(|| rate.invalid(RATES_OVERFLOW))?;
                bytes
            }
            None => 0,
        };
        let of_it = edge_options(&field)?;
        if of_it != EdgeOptions::default() {
            options.connections.entry(from.clone()).or_default().insert(to.clone(), of_it);
        }
        let rule =
            format!("there is already a connection {from} -> {to}; at most one per ordered pair");
        if rates.insert((from, to), rate).is_some() {
            return Err(field.invalid(rule));
        }
    }
    Ok(rates)
}
