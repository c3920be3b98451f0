//! Recognizes operators' actions, and adds their [`Action`] record to a command's changes.
//!
//! Invariants: a command without effect records nothing; the record counts against no limit, so that an
//! operator can still act on a full store. Its texts are replicated state, and cannot change once released.

use std::sync::Arc;

use crate::{
    allocations::grant::PoolCommand,
    base::{
        key::{Key, Kind},
        level::WITH_ACTIONS,
        name::Name,
    },
    cluster::action::{self, Action, MemberAction},
    keys::reserved::NETWORKS,
    registry::{
        policy::PolicyCommand,
        set::{SetCommand, definition_key},
    },
    store::{
        apply::{Effects, draft::Draft},
        command::{Command, Origin},
        kind::RecordValue as _,
        record::{Entry, Network, Record},
        state::State,
    },
    streams::{event::Change, notice::NoticeKind},
};

/// Adds the record of the action that a command is, if it is one.
pub(crate) fn record(state: &State, command: &Command, origin: &Origin, effects: &mut Effects) {
    if state.level() < WITH_ACTIONS || is_own_release(state, command, origin) {
        return;
    }

    let mut draft = Draft::new(state);
    match command {
        Command::DeleteNetwork { name } | Command::Set(SetCommand::Delete(name)) => {
            forget(&mut draft, &Key::network(name));
        }
        Command::DeletePool { name } => forget(&mut draft, &Key::pool(name)),
        _ => {}
    }
    if let Some((kind, action)) = of_command(state, command, effects) {
        // Nothing would delete the record of a network that does not exist.
        let exists = |key: &Key| {
            let stored = key.id::<Network>().map(|name| definition_key(state, &name));
            kind == NoticeKind::PoolCreated || state.get(stored.as_ref().unwrap_or(key)).is_some()
        };
        let key = action::key(kind, action.scope(kind).filter(exists).as_ref());
        draft.put(&key, Record::Action(Arc::new(action)));
    }
    effects.changes.extend(draft.into_changes());
}

/// Returns whether a holder releases its own allocation, as far as its account and label show, and gives no reason.
fn is_own_release(state: &State, command: &Command, origin: &Origin) -> bool {
    let Command::ReleaseAllocation { id, .. } = command else { return false };
    let holder = state.allocation(id).and_then(|it| state.session(it.session()?));
    origin.reason.is_empty() && holder.is_some_and(|it| it.label == origin.label)
}

/// Deletes the actions of a network or pool.
fn forget(draft: &mut Draft<'_>, scope: &Key) {
    let keys = NoticeKind::ALL.iter().map(|kind| action::key(*kind, Some(scope)));
    for key in keys.filter(|it| action::scope_of_key(it).as_ref() == Some(scope)) {
        draft.delete(&key);
    }
}

fn of_command(state: &State, command: &Command, effects: &Effects) -> Option<(NoticeKind, Action)> {
    let changes = &effects.changes;
    Some(match command {
        Command::RecordAction(MemberAction::Transferred(id)) => {
            (NoticeKind::LeaderTransferred, Action::on([id]))
        }
        Command::RecordAction(MemberAction::Promoted(id)) => {
            (NoticeKind::MemberPromoted, Action::on([id]))
        }
        Command::RecordAction(MemberAction::Elected { member, term, former }) => {
            let detail = format!("term {term}, after member {former}");
            (NoticeKind::LeaderElected, Action::on([member]).with_detail(&detail))
        }
        Command::SetQuota(command) => match command.changed_limit(state)? {
            (prefix, None) => (NoticeKind::QuotaReset, Action::on([prefix])),
            (prefix, Some(bytes)) => {
                (NoticeKind::QuotaSet, Action::on([prefix]).with_detail(&format!("{bytes} bytes")))
            }
        },
        _ if changes.is_empty() && effects.policies.is_empty() => return None,
        Command::Policy(PolicyCommand::Configure(..)) => of_entries(changes)?,
        Command::Policy(command) => of_policy(command)?,
        Command::PutPool { name, .. } => (pool_event(state, name), Action::on([name])),
        Command::Pool(
            PoolCommand::Create(name, change)
            | PoolCommand::CreateIfAbsent(name, change)
            | PoolCommand::Set(name, change),
        ) => {
            let settings = serde_json::to_string(change).unwrap_or_default();
            (pool_event(state, name), Action::on([name]).with_detail(&settings))
        }
        Command::DeletePool { name } => (NoticeKind::PoolDeleted, Action::on([name])),
        Command::ReleaseAllocation { id, .. } => (NoticeKind::AllocationReleased, Action::on([id])),
        Command::RetryConnection { id } => (NoticeKind::ConnectionRetried, Action::on([id])),
        Command::ScaleProcesses(command) => {
            let counts =
                command.changes.iter().map(|it| format!("{}={}", it.process, it.parallelism));
            let detail = counts.collect::<Vec<_>>().join(", ");
            (NoticeKind::ProcessesScaled, Action::on([&command.network]).with_detail(&detail))
        }
        // The network's own record shows that change.
        Command::DefineNetwork(_) if changes.iter().any(|it| it.key.kind == Kind::Network) => {
            return None;
        }
        Command::DefineNetwork(_) | Command::Transaction(_) => of_entries(changes)?,
        _ => return None,
    })
}

fn pool_event(state: &State, pool: &Name) -> NoticeKind {
    if state.pool(pool).is_some() { NoticeKind::PoolChanged } else { NoticeKind::PoolCreated }
}

fn of_policy(command: &PolicyCommand) -> Option<(NoticeKind, Action)> {
    let on_worker = |name: &Name| Action::on([name]).with_worker(Some(name));
    Some(match command {
        PolicyCommand::Cordon(name) | PolicyCommand::CordonServing(name) => {
            (NoticeKind::WorkerCordoned, on_worker(name))
        }
        PolicyCommand::Uncordon(name) => (NoticeKind::WorkerUncordoned, on_worker(name)),
        PolicyCommand::Pin(ids, worker) => {
            (NoticeKind::PartitionPinned, Action::on(ids).with_worker(worker.as_ref()))
        }
        PolicyCommand::PinAlone(id, worker) => {
            let action = Action::on([id]).with_worker(Some(worker));
            (NoticeKind::PartitionPinned, action.with_detail("alone"))
        }
        PolicyCommand::Unpin(ids) => (NoticeKind::PartitionUnpinned, Action::on(ids)),
        PolicyCommand::Resume(ids) => (NoticeKind::PartitionResumed, Action::on(ids)),
        _ => return None,
    })
}

/// Returns the first action among changes of reserved keys, with all networks that it applies to.
fn of_entries(changes: &[Change]) -> Option<(NoticeKind, Action)> {
    let mut found = changes.iter().filter_map(|it| of_entry(it, changes));
    let (kind, network, detail) = found.next()?;
    let mut networks = vec![network];
    networks.extend(found.filter(|it| it.0 == kind).map(|it| it.1));
    networks.dedup();
    Some((kind, Action::on(networks).with_detail(&detail)))
}

/// Returns the type, network and detail of the action that a change of a reserved key is.
fn of_entry(change: &Change, all: &[Change]) -> Option<(NoticeKind, Name, String)> {
    let (network, rest) = split_key(change)?;
    let value = change.current.as_ref().and_then(|it| Entry::of(&it.value)).map(|it| &it.value);

    let mut detail = String::new();
    let kind = match (rest, value) {
        (b"/options", _) => NoticeKind::NetworkOptionsChanged,
        (b"/deploy/pending", Some(value)) if value.starts_with(b"pending") => {
            NoticeKind::NetworkChangeRequested
        }
        (b"/suspend/pause", Some(_)) if change.created() => NoticeKind::NetworkPaused,
        (b"/suspend/pause", None) => NoticeKind::NetworkResumed,
        (b"/suspend/journal", Some(value)) if change.created() => {
            detail = journal_command(value).unwrap_or_default();
            NoticeKind::NetworkStateChanged
        }
        (b"/suspend/lock", None) if is_single_rewind(all) => {
            detail = "rewind".to_owned();
            NoticeKind::NetworkStateChanged
        }
        (_, None) if rest.starts_with(b"/failed/") => NoticeKind::DeadLetterRemoved,
        _ => return None,
    };
    Some((kind, Name::new(str::from_utf8(network).ok()?).ok()?, detail))
}

/// Splits the key `networks/NETWORK/REST` into `NETWORK` and `/REST`.
fn split_key(change: &Change) -> Option<(&[u8], &[u8])> {
    let below = change.key.bytes.strip_prefix(NETWORKS.as_bytes())?;
    Some(below.split_at(below.iter().position(|byte| *byte == b'/')?))
}

/// The rewind of one source needs no journal: its transaction sets the offset, and then releases the lock.
fn is_single_rewind(changes: &[Change]) -> bool {
    // The bound keeps a deletion of many locks linear.
    let mut first = changes.iter().take(16).filter_map(split_key).map(|(_, rest)| rest);
    first.clone().any(|it| it.starts_with(b"/position/"))
        && !first.any(|it| it == b"/suspend/journal")
}

/// Returns the command line in the journal of a rewind, reset or rename.
fn journal_command(journal: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Journal {
        command: String,
    }
    serde_json::from_slice::<Journal>(journal).ok().map(|it| it.command)
}
