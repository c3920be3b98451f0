//! Derives the events of a local cluster from two consecutive status polls.
//!
//! Pure: two lists of status rows in, events out.

use serde::Serialize;

use crate::output::cluster::StatusRow;

/// A change of leadership or reachability.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum Event {
    /// A coordinator became leader, or leads in a new term.
    Leader {
        /// The leader.
        member_id: u64,
        /// Its term.
        term: u64,
    },
    /// No coordinator leads.
    NoLeader,
    /// A coordinator became unreachable.
    Lost {
        /// The member id, if known.
        member_id: Option<u64>,
        /// The client address.
        endpoint: String,
    },
    /// A coordinator is reachable again.
    Back {
        /// The member id, if known.
        member_id: Option<u64>,
        /// The client address.
        endpoint: String,
    },
}

impl Event {
    /// Formats the event as a human-readable line.
    pub(super) fn line(&self) -> String {
        match self {
            Self::Leader { member_id, term } => {
                format!("coordinator {member_id} leads, in term {term}")
            }
            Self::NoLeader => "no coordinator leads".to_owned(),
            Self::Lost { member_id, endpoint } => {
                format!("{} at {endpoint} stopped answering", member(*member_id))
            }
            Self::Back { member_id, endpoint } => {
                format!("{} at {endpoint} answers again", member(*member_id))
            }
        }
    }
}

fn member(id: Option<u64>) -> String {
    id.map_or_else(|| "the coordinator".to_owned(), |id| format!("coordinator {id}"))
}

/// Returns the events between two polls. Both lists must have the same endpoints in the same order.
pub(super) fn between(before: &[StatusRow], after: &[StatusRow]) -> Vec<Event> {
    let mut events: Vec<_> = before
        .iter()
        .zip(after)
        .filter_map(|(before, after)| match (answers(before), answers(after)) {
            (true, false) => {
                Some(Event::Lost { member_id: before.member_id, endpoint: after.endpoint.clone() })
            }
            (false, true) => {
                Some(Event::Back { member_id: after.member_id, endpoint: after.endpoint.clone() })
            }
            _ => None,
        })
        .collect();
    match (leader(before), leader(after)) {
        (old, Some(new)) if old != Some(new) => {
            events.push(Event::Leader { member_id: new.0, term: new.1 });
        }
        (Some(_), None) => events.push(Event::NoLeader),
        _ => {}
    }
    events
}

/// Returns the member id and term of the leader with the highest term.
pub(super) fn leader(rows: &[StatusRow]) -> Option<(u64, u64)> {
    rows.iter()
        .filter(|row| row.role == "leader")
        .filter_map(|row| Some((row.member_id?, row.term?)))
        .max_by_key(|(_, term)| *term)
}

fn answers(row: &StatusRow) -> bool {
    row.role != StatusRow::UNREACHABLE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(id: u64, role: &'static str, term: u64) -> StatusRow {
        StatusRow {
            member_id: Some(id),
            endpoint: format!("127.0.0.1:{id}"),
            role,
            term: Some(term),
            ..StatusRow::default()
        }
    }

    #[test]
    fn a_killed_leader_is_told_step_by_step() {
        let calm = [row(1, "leader", 1), row(2, "follower", 1)];
        let killed = [StatusRow::unreachable("127.0.0.1:1", "x".into()), row(2, "follower", 1)];
        let elected = [StatusRow::unreachable("127.0.0.1:1", "x".into()), row(2, "leader", 2)];
        let back = [row(1, "follower", 2), row(2, "leader", 2)];
        assert_eq!(between(&calm, &calm), []);
        assert_eq!(
            between(&calm, &killed),
            [Event::Lost { member_id: Some(1), endpoint: "127.0.0.1:1".into() }, Event::NoLeader]
        );
        assert_eq!(between(&killed, &elected), [Event::Leader { member_id: 2, term: 2 }]);
        assert_eq!(
            between(&elected, &back),
            [Event::Back { member_id: Some(1), endpoint: "127.0.0.1:1".into() }]
        );
    }

    #[test]
    fn a_deposed_leader_that_does_not_know_it_yet_does_not_count() {
        let rows = [row(1, "leader", 1), row(2, "leader", 2)];
        assert_eq!(leader(&rows), Some((2, 2)));
    }

    #[test]
    fn events_have_names_for_programs() {
        let json = serde_json::to_string(&Event::Leader { member_id: 2, term: 3 }).unwrap();
        assert_eq!(json, r#"{"event":"leader","member_id":2,"term":3}"#);
        let lost = Event::Lost { member_id: Some(1), endpoint: "127.0.0.1:1".into() };
        assert_eq!(lost.line(), "coordinator 1 at 127.0.0.1:1 stopped answering");
        assert_eq!(serde_json::to_string(&Event::NoLeader).unwrap(), r#"{"event":"no_leader"}"#);
    }
}
