//! Logs cluster events. The leader logs each event that it applies.

use quorate_core::{State, notice};
use quorate_platform::log;
use tokio_util::sync::CancellationToken;

use super::new_events::EventCursor;
use crate::{
    activity::HealthActivity,
    coordinator::{Coordinator, HasStore},
};

/// Runs until `stop`.
pub(super) async fn run(coordinator: Coordinator, stop: CancellationToken) {
    let mut applied = coordinator.applied();
    let mut log = EventLog {
        activity: coordinator.health_activity().clone(),
        cursor: EventCursor::default(),
    };
    loop {
        applied.mark_unchanged();
        let leads = coordinator.store().leads().is_some();
        log.follow(&coordinator.view().state, leads);
        let next = async {
            (leads || coordinator.store().may_lead().await) && applied.changed().await.is_ok()
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => return,
            is_running = next => if !is_running { return },
        }
    }
}

struct EventLog {
    activity: HealthActivity,
    cursor: EventCursor,
}

impl EventLog {
    fn follow(&mut self, state: &State, leads: bool) {
        for event in self.cursor.of(state, leads) {
            for notice in notice::of_event(event) {
                self.activity.event(notice.kind);
                log::info!(
                    revision = %notice.revision,
                    kind = notice.kind.as_str(),
                    subject = notice.subject,
                    account = notice.origin.account(),
                    by = notice.origin.own_label(),
                    reason = &*notice.origin.reason,
                    "{}",
                    notice.text
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{
        ClusterId, Command, Identity, MemberId, NoticeKind, RestoreEpoch, Stamp, apply,
    };

    use super::*;

    fn add(state: &mut State, id: u64) {
        let (peer, client) = ("p:1".into(), "c:1".into());
        let command = Command::AddMember { id: MemberId(id), peer, client };
        assert!(apply(state, Stamp::at(1), &command).event.is_some());
    }

    #[test]
    fn each_event_is_logged_once_by_who_leads() {
        let identity = Identity { cluster_id: ClusterId(1), restore_epoch: RestoreEpoch(1) };
        let mut state = State::new(identity);
        let mut log =
            EventLog { activity: HealthActivity::default(), cursor: EventCursor::default() };
        let logged =
            |log: &EventLog| log.activity.counts().events.get(&NoticeKind::MemberAdded).copied();
        add(&mut state, 1);
        log.follow(&state, false);
        log.follow(&state, true);
        assert_eq!(logged(&log), None, "that was before it led");
        add(&mut state, 2);
        add(&mut state, 3);
        log.follow(&state, true);
        log.follow(&state, true);
        assert_eq!(logged(&log), Some(2));
        log.follow(&state, false);
        add(&mut state, 4);
        log.follow(&state, true);
        assert_eq!(logged(&log), Some(2));
    }
}
