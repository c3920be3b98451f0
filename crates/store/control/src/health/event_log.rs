//! Logs cluster events. The leader logs each event that it applies.

use std::time::Duration;

use quorate_core::State;
use quorate_platform::log;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{
    event_lines::{Line, LineLevel, Lines},
    new_events::EventCursor,
};
use crate::{activity::HealthActivity, coordinator::Coordinator};

/// How long a line waits for further events that say the same.
const COLLECT_FOR: Duration = Duration::from_secs(1);

/// Runs until `stop`.
pub(super) async fn run(coordinator: Coordinator, stop: CancellationToken) {
    let mut applied = coordinator.applied();
    let mut log = EventLog::new(coordinator.health_activity().clone());
    loop {
        applied.mark_unchanged();
        let leads = coordinator.store().leads().is_some();
        log.follow(&coordinator.view().state, leads);
        let next = async {
            (leads || coordinator.store().may_lead().await) && applied.changed().await.is_ok()
        };
        let write_at = log.write_at;
        tokio::select! {
            biased;
            () = stop.cancelled() => break,
            () = sleep_until(write_at.unwrap_or_else(Instant::now)), if write_at.is_some() => log.write(),
            is_running = next => if !is_running { break },
        }
    }
    log.write();
}

struct EventLog {
    activity: HealthActivity,
    cursor: EventCursor,
    lines: Lines,
    /// `None` while no line waits.
    write_at: Option<Instant>,
}

impl EventLog {
    fn new(activity: HealthActivity) -> Self {
        Self { activity, cursor: EventCursor::default(), lines: Lines::default(), write_at: None }
    }

    fn follow(&mut self, state: &State, leads: bool) {
        for event in self.cursor.of(state, leads) {
            for kind in self.lines.add(event) {
                self.activity.event(kind);
            }
        }
        if self.lines.is_due() {
            self.write();
        } else if !self.lines.is_empty() {
            self.write_at.get_or_insert_with(|| Instant::now() + COLLECT_FOR);
        }
    }

    fn write(&mut self) {
        self.write_at = None;
        for line in self.lines.take() {
            write_line(&line);
        }
    }
}

fn write_line(line: &Line) {
    let notice = &line.notice;
    // The level of a call site must be a constant.
    macro_rules! write_at {
        ($level:ident) => {
            log::$level!(
                revision = %notice.revision,
                kind = notice.kind.as_str(),
                subject = line.subjects(),
                count = (line.count > 1).then_some(line.count),
                account = notice.origin.account(),
                by = notice.origin.own_label(),
                reason = Some(&*notice.origin.reason).filter(|reason| !reason.is_empty()),
                "{}",
                notice.text
            )
        };
    }
    match line.level {
        LineLevel::Debug => write_at!(debug),
        LineLevel::Info => write_at!(info),
        LineLevel::Warn => write_at!(warn),
        LineLevel::Error => write_at!(error),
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
        let mut log = EventLog::new(HealthActivity::default());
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
