//! A network and its options entry as one unit.
//!
//! Invariants, from [`WITH_DEFINITIONS`] on: both are written at one revision and deleted at one
//! revision, and a direct write of the entry needs the permissions that applying the network needs.
//! Default options have no entry. From [`WITH_DEPLOYMENTS`] on, a pending definition is protected and deleted
//! likewise.

use serde::{Deserialize, Serialize};

use super::network;
use crate::{
    access::{Need, Right},
    base::{
        extensible::is_set,
        key::{Key, KeyRange, Kind},
        level::{WITH_DEFINITIONS, WITH_DEPLOYMENTS},
        name::Name,
    },
    dataflow::{
        definition::{NetworkOptions, validate::validate_options},
        deployment::{deploy_prefix, lock_key, pause_key, pool_of},
        network::{described::DescribedPartitions, options_key},
    },
    keys::reserved::NETWORKS,
    store::{
        apply::draft::Draft,
        command::{ApplyNetwork, Command, Origin},
        record::{Entry, Network, NetworkSpec, Record},
        rejection::Rejection,
        reply::Reply,
        state::State,
    },
    streams::event::Change,
};

/// The payload of [`Command::DefineNetwork`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefineNetwork {
    pub(crate) network: ApplyNetwork,
    described: Option<DescribedPartitions>,
    pub(crate) options: NetworkOptions,
}

/// Builds the command that stores a planned network with its options. `described` is the
/// partitioning that the author asked for, if the plan keeps partitions that the leader has split.
#[must_use]
pub fn define_network(
    network: ApplyNetwork,
    described: Option<DescribedPartitions>,
    options: NetworkOptions,
) -> Command {
    Command::DefineNetwork(Box::new(DefineNetwork { network, described, options }))
}

/// Returns whether applying these options would change the network's options entry.
///
/// # Errors
/// Fails with the rejection that apply would return for these options.
pub fn changes_options(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    options: &NetworkOptions,
) -> Result<bool, Rejection> {
    Ok(stored(state, name) != entry(state, name, spec, options)?.as_ref())
}

pub(crate) fn define(draft: &mut Draft<'_>, command: &DefineNetwork) -> Result<Reply, Rejection> {
    let DefineNetwork { network, described, options } = command;
    let options_changed = put_options(draft, &network.name, &network.spec, options)?;
    let (outcome, generation) = network::store(draft, network, described.as_ref())?;
    Ok(Reply::DefineNetwork { outcome, generation, options_changed })
}

/// Stores a network's options. Returns whether they have changed.
pub(super) fn put_options(
    draft: &mut Draft<'_>,
    name: &Name,
    spec: &NetworkSpec,
    options: &NetworkOptions,
) -> Result<bool, Rejection> {
    let entry = entry(draft.state(), name, spec, options)?;
    if stored(draft.state(), name) == entry.as_ref() {
        return Ok(false);
    }
    match entry {
        Some(entry) => draft.put(&key(name), entry),
        None => draft.delete(&key(name)),
    }
    Ok(true)
}

pub(crate) fn delete(draft: &mut Draft<'_>, name: &Name) -> Result<Reply, Rejection> {
    let reply = network::delete(draft, name)?;
    if draft.state().level() >= WITH_DEFINITIONS {
        draft.delete(&key(name));
    }
    if draft.state().level() >= WITH_DEPLOYMENTS {
        draft.delete_range(&KeyRange::Prefix(Kind::Entry, deploy_prefix(name).into()));
        draft.delete(&Key::entry(pause_key(name)));
        // Delete only the leader's lock. A lock held by a client command ends with its session.
        let lock = Key::entry(lock_key(name));
        if draft.state().value::<Entry>(&lock).is_some_and(|it| it.session.is_none()) {
            draft.delete(&lock);
        }
    }
    Ok(reply)
}

/// Rejects a transaction that changes options or a pending definition which its account could not apply. It inspects the
/// changes rather than the operations, so range deletes are covered.
pub(crate) fn authorize(
    state: &State,
    origin: &Origin,
    changes: &[Change],
) -> Result<(), Rejection> {
    if state.level() < WITH_DEFINITIONS {
        return Ok(());
    }
    for Change { key, current, .. } in changes {
        let pending = network_of(key, b"/deploy/pending");
        let pending = pending.filter(|_| state.level() >= WITH_DEPLOYMENTS);
        let Some(name) = pending.clone().or_else(|| network_of(key, b"/options")) else { continue };
        let Some(who) = origin.attribution().filter(|who| who.is_limited) else { break };
        let key = Key::network(&name);
        let pool = match current.as_ref().map(|it| &it.value) {
            Some(Record::Entry(entry)) if pending.is_some() => pool_of(&entry.value),
            _ => state.value::<Network>(&key).and_then(|it| it.spec.policy.pool.clone()),
        };
        let pool = pool.map(|pool| Need::new(Right::Write, KeyRange::Single(Key::pool(&pool))));
        let admin = Need::new(Right::Admin, KeyRange::Single(key));
        state.allows(&who.account, [&admin].into_iter().chain(&pool))?;
    }
    Ok(())
}

/// Returns `NETWORK` if `key` is the entry `networks/NETWORK` + `suffix`.
fn network_of(key: &Key, suffix: &[u8]) -> Option<Name> {
    let name = key.bytes.strip_prefix(NETWORKS.as_bytes())?.strip_suffix(suffix)?;
    Name::new(str::from_utf8(name).ok()?).ok().filter(|_| key.kind == Kind::Entry)
}

pub(super) fn key(network: &Name) -> Key {
    Key::entry(options_key(network))
}

fn stored<'a>(state: &'a State, network: &Name) -> Option<&'a Record> {
    state.get(&key(network)).map(|record| &record.value)
}

/// Validates options and encodes them. An unchanged entry may exceed a limit that was lowered since.
fn entry(
    state: &State,
    name: &Name,
    spec: &NetworkSpec,
    options: &NetworkOptions,
) -> Result<Option<Record>, Rejection> {
    if !is_set(options) {
        return Ok(None);
    }
    validate_options(options, spec)?;
    let json = options.encode();
    let (bytes, max) = (json.len() as u64, state.settings().value_bytes_max);
    let entry = Record::Entry(Entry { value: json.into(), session: None });
    if bytes > max && stored(state, name) != Some(&entry) {
        return Err(Rejection::limit("options", "value_bytes_max", bytes, max));
    }
    Ok(Some(entry))
}
