//! Notices about workers, networks, sessions, settings, members, alerts, roles and accounts.

use super::{ChangedRecord, Context, NoticeBody, NoticeKind};
use crate::{
    access::{Account, Role},
    base::key::Key,
    cluster::{
        alert::{Alert, AlertId},
        setting,
    },
    store::record::{Member, MemberState, Network, Session, Worker, WorkerState},
};

/// Builds a notice that names no network and no worker.
fn body(change: ChangedRecord<'_>, kind: NoticeKind, text: impl Into<String>) -> NoticeBody {
    let subject = change.key.text().into_owned();
    NoticeBody { kind, subject, text: text.into(), network: None, worker: None }
}

pub(crate) fn worker(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    use WorkerState::{Active, Down, Draining, Joining};
    let (previous, current) = change.values::<Worker>();
    let (kind, text) = match (previous.map(|it| it.state), current.map(|it| it.state)) {
        (Some(_), None) => (NoticeKind::WorkerLeft, "left"),
        (None, Some(Active | Joining | Draining)) => (NoticeKind::WorkerJoined, "joined"),
        (Some(Down), Some(Active | Joining | Draining)) => {
            (NoticeKind::WorkerJoined, "joined again")
        }
        (Some(Active | Joining | Draining) | None, Some(Down)) => {
            (NoticeKind::WorkerLost, "its session ended")
        }
        (Some(Active | Joining), Some(Draining)) => {
            (NoticeKind::WorkerDraining, "its partitions move to other workers")
        }
        (Some(Joining | Draining), Some(Active)) => {
            (NoticeKind::WorkerActive, "accepts partitions")
        }
        _ => return None,
    };
    Some(NoticeBody { worker: change.key.id::<Worker>(), ..body(change, kind, text) })
}

pub(crate) fn network(change: ChangedRecord<'_>, context: &Context) -> Option<NoticeBody> {
    let name = change.key.id::<Network>()?;
    // A set that takes the place of its network has the notice.
    if context.definitions.contains(&Key::set(&name)) {
        return None;
    }

    let what = |network: &Network| {
        if let Some(text) = super::set::describe_former(&name, network) {
            return text;
        }
        let (processes, partitions) =
            (network.spec.processes.len(), network.spec.policy.partitions);
        let generation = network.generation;
        format!("generation {generation}: {processes} processes in {partitions} partitions")
    };
    let (kind, text) = match change.values::<Network>() {
        (None, Some(network)) => (NoticeKind::NetworkCreated, what(network)),
        (Some(_), Some(network)) => (NoticeKind::NetworkChanged, what(network)),
        (Some(_), None) => (NoticeKind::NetworkDeleted, "deleted".to_owned()),
        (None, None) => return None,
    };
    Some(NoticeBody { network: Some(name), ..body(change, kind, text) })
}

pub(crate) fn session(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let (session, kind, what) = match change.values::<Session>() {
        (Some(session), None) => (session, NoticeKind::SessionEnded, "ended"),
        (Some(session), Some(_)) => (session, NoticeKind::SessionEvicted, "was evicted"),
        (None, _) => return None,
    };
    let text = match session.own_label() {
        "" => format!("a session {what}"),
        label => format!("the session of {label} {what}"),
    };
    Some(body(change, kind, text))
}

pub(crate) fn setting(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let definition = setting::definition_of(&change.key.bytes)?;
    let default = definition.default.to_string();
    let (previous, current) = change.values::<str>();
    // A change does not say at which feature level it was made, so such a default is unknown.
    let default = if definition.has_former_default() { "its default" } else { default.as_str() };
    let (before, after) = (previous.unwrap_or(default), current.unwrap_or(default));
    if before == after {
        return None;
    }
    let (kind, text) = match (definition.name, after) {
        ("maintenance", "0") => {
            (NoticeKind::MaintenanceOff, "the leader moves partitions again".into())
        }
        ("maintenance", _) => (
            NoticeKind::MaintenanceOn,
            "the leader moves only partitions that must leave their worker".into(),
        ),
        _ => (NoticeKind::SettingChanged, format!("changed from {before} to {after}")),
    };
    Some(body(change, kind, text))
}

pub(crate) fn member(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let (previous, current) = change.values::<Member>();
    let Member { state, client, .. } = current?;
    let (kind, text) = match state {
        _ if previous.is_some_and(|previous| previous.state == *state) => return None,
        MemberState::Active => (NoticeKind::MemberAdded, format!("serves clients on {client}")),
        MemberState::Removed => (NoticeKind::MemberRemoved, "its id cannot be used again".into()),
    };
    Some(body(change, kind, text))
}

/// Begins the message of an alert whose recovery action was just due. That is an event even for a standing alert.
pub const ACTION_PREFIX: &str = "the action ";

pub(crate) fn alert(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let has_acted = |before: &Alert, after: &Alert| {
        after.message.starts_with(ACTION_PREFIX) && before.message != after.message
    };
    let (kind, text) = match change.values::<Alert>() {
        (Some(before), Some(after))
            if before.severity == after.severity && !has_acted(before, after) =>
        {
            return None;
        }
        (_, Some(alert)) => {
            (NoticeKind::AlertRaised, format!("{}: {}", alert.severity, alert.message))
        }
        (Some(alert), None) => (NoticeKind::AlertCleared, format!("cleared: {}", alert.message)),
        (None, None) => return None,
    };
    let id = change.key.id::<Alert>();
    let network = id.as_ref().and_then(AlertId::network);
    let of_worker = id.filter(|id| id.check.as_str().starts_with("worker_"));
    let worker = of_worker.and_then(|id| id.subject.parse().ok());
    Some(NoticeBody { network, worker, ..body(change, kind, text) })
}

pub(crate) fn role(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let text = match change.values::<Role>() {
        (_, Some(role)) if role.permissions.is_empty() => "allows nothing".to_owned(),
        (_, Some(role)) => format!("allows {}", list(&role.permissions)),
        (_, None) => "deleted".to_owned(),
    };
    Some(body(change, NoticeKind::RoleChanged, text))
}

pub(crate) fn account(change: ChangedRecord<'_>, _: &Context) -> Option<NoticeBody> {
    let mut text = match change.values::<Account>() {
        (_, Some(Account { roles, tokens })) => match (roles.len(), tokens.len()) {
            (0, 0) => "no roles".to_owned(),
            (0, tokens) => format!("no roles, {tokens} tokens"),
            (_, 0) => format!("roles {}", list(roles)),
            (_, tokens) => format!("roles {}, {tokens} tokens", list(roles)),
        },
        (_, None) => "deleted".to_owned(),
    };
    if let (Some(before), Some(after)) = change.values::<Account>() {
        for id in before.tokens.keys().filter(|id| !after.tokens.contains_key(*id)) {
            text += &format!("; token {id} was revoked");
        }
    }
    Some(body(change, NoticeKind::AccountChanged, text))
}

fn list<'a, T: ToString + 'a>(all: impl IntoIterator<Item = &'a T>) -> String {
    all.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
