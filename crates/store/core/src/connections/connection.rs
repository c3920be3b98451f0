//! Connections between partitions: their edges, policy and status.
//!
//! Each connection has two records under one id. [`Connection`] derives from the network alone, and
//! [`ConnectionStatus`] from the owners of the two partitions, their [`Link`](crate::Link) and their reports. Moving a partition
//! therefore does not rewrite the edges of its connections.
//!
//! ```text
//! an endpoint has no owner: no status
//!       |  both have owners              retried, up to attempts_max times
//!       v                         +--------------------------------+
//!   connecting --------- up       v                                |
//!       |   ^            |    connecting ---> up               (back-off)
//!       |   |  attempts  |                                         |
//!       +---+----------- broken -----------------------------------+---> failed
//! ```
//!
//! Invariant: a status names exactly the current grants of both ends, and ends when either grant
//! ends.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    base::{
        id::{Epoch, Revision, SessionId},
        key::ConnectionId,
        name::Name,
    },
    cluster::setting::{self, Settings},
    store::{
        record::{NetworkSpec, ProcessEdge},
        rejection::Rejection,
    },
};

/// Maximum length of a stored connection error, in bytes.
pub const CONNECTION_ERROR_BYTES_MAX: usize = 128;

/// The process edges that cross from one partition to another of the same network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// The edges, sorted by (from, to). Never empty.
    pub edges: Vec<ProcessEdge>,
    /// The policy, with defaults resolved from the settings when the network was applied.
    pub policy: ConnectionPolicy,
}

/// The retry, timeout and flow-control policy of connections. A field of 0 defers to the cluster
/// setting, and occurs only in a network spec.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionPolicy {
    /// Maximum number of consecutive retries before the connection is marked as failed.
    pub attempts_max: u64,
    /// Each backoff as a percentage of the previous one.
    pub backoff_factor_percent: u64,
    /// The initial backoff, in milliseconds.
    pub backoff_ms: u64,
    /// The maximum backoff, in milliseconds.
    pub backoff_ms_max: u64,
    /// Maximum number of unacknowledged bytes in flight.
    pub bytes_in_flight_max: u64,
    /// The time within which the connection must come up, in milliseconds.
    pub connect_timeout_ms: u64,
    /// Maximum number of unacknowledged messages in flight.
    pub messages_in_flight_max: u64,
    /// The time within which a request must get a response, in milliseconds.
    pub request_timeout_ms: u64,
}

impl ConnectionPolicy {
    /// Returns the fields with their names. Each has the bounds and the default of the setting with
    /// the same name prefixed by `connection_`.
    #[must_use]
    pub const fn fields(&self) -> [(&'static str, u64); 8] {
        [
            ("attempts_max", self.attempts_max),
            ("backoff_factor_percent", self.backoff_factor_percent),
            ("backoff_ms", self.backoff_ms),
            ("backoff_ms_max", self.backoff_ms_max),
            ("bytes_in_flight_max", self.bytes_in_flight_max),
            ("connect_timeout_ms", self.connect_timeout_ms),
            ("messages_in_flight_max", self.messages_in_flight_max),
            ("request_timeout_ms", self.request_timeout_ms),
        ]
    }

    /// Returns the field with this name, or `None` if there is no such field.
    pub fn field_mut(&mut self, name: &str) -> Option<&mut u64> {
        match name {
            "attempts_max" => Some(&mut self.attempts_max),
            "backoff_factor_percent" => Some(&mut self.backoff_factor_percent),
            "backoff_ms" => Some(&mut self.backoff_ms),
            "backoff_ms_max" => Some(&mut self.backoff_ms_max),
            "bytes_in_flight_max" => Some(&mut self.bytes_in_flight_max),
            "connect_timeout_ms" => Some(&mut self.connect_timeout_ms),
            "messages_in_flight_max" => Some(&mut self.messages_in_flight_max),
            "request_timeout_ms" => Some(&mut self.request_timeout_ms),
            _ => None,
        }
    }

    /// Returns the minimum and maximum value of a field.
    #[must_use]
    pub fn bounds(field: &str) -> (u64, u64) {
        Self::setting(field).map_or((1, u64::MAX), |it| (it.min, it.max))
    }

    /// Returns the setting that gives a field its unit, bounds and default.
    #[doc(hidden)]
    #[must_use]
    pub fn setting(field: &str) -> Option<&'static setting::SettingDefinition> {
        setting::definition(&Name::new(&format!("connection_{field}")).ok()?)
    }

    /// Returns whether every field is 0, and so defers to the settings.
    #[must_use]
    pub fn is_open(&self) -> bool {
        *self == Self::default()
    }

    /// Validates the fields that are set.
    ///
    /// # Errors
    /// Fails with the first violated rule and the field's path in the network spec.
    pub fn validate(&self) -> Result<(), Rejection> {
        for (name, value) in self.fields().into_iter().filter(|(_, value)| *value > 0) {
            let (min, max) = Self::bounds(name);
            if !(min..=max).contains(&value) {
                let rule = format!("from {min} to {max}, not {value}");
                return Err(Rejection::invalid(format!("connection.{name}"), rule));
            }
        }
        if self.backoff_ms_max > 0 && self.backoff_ms_max < self.backoff_ms {
            let rule = format!("at least backoff_ms, {}", self.backoff_ms);
            return Err(Rejection::invalid("connection.backoff_ms_max", rule));
        }
        Ok(())
    }

    /// Returns a copy with unset fields taken from the settings. The maximum backoff is raised to
    /// at least the initial one.
    #[must_use]
    pub fn resolved(&self, settings: &Settings) -> Self {
        let or = |given: u64, setting: u64| if given > 0 { given } else { setting };
        let backoff_ms = or(self.backoff_ms, settings.connection_backoff_ms);
        let longest = or(self.backoff_ms_max, settings.connection_backoff_ms_max);
        Self {
            attempts_max: or(self.attempts_max, settings.connection_attempts_max),
            backoff_factor_percent: or(
                self.backoff_factor_percent,
                settings.connection_backoff_factor_percent,
            ),
            backoff_ms,
            backoff_ms_max: longest.max(backoff_ms),
            bytes_in_flight_max: or(
                self.bytes_in_flight_max,
                settings.connection_bytes_in_flight_max,
            ),
            connect_timeout_ms: or(self.connect_timeout_ms, settings.connection_connect_timeout_ms),
            messages_in_flight_max: or(
                self.messages_in_flight_max,
                settings.connection_messages_in_flight_max,
            ),
            request_timeout_ms: or(self.request_timeout_ms, settings.connection_request_timeout_ms),
        }
    }

    /// Returns the backoff in milliseconds after a break that follows `attempts` retries.
    #[must_use]
    pub fn backoff_after(&self, attempts: u32) -> u64 {
        let mut backoff = self.backoff_ms;
        for _ in 0..attempts {
            let next = backoff.saturating_mul(self.backoff_factor_percent) / 100;
            if next >= self.backoff_ms_max || next <= backoff {
                backoff = next.max(backoff);
                break;
            }
            backoff = next;
        }
        backoff.min(self.backoff_ms_max)
    }
}

impl NetworkSpec {
    /// Returns the network's connection policy, with unset fields taken from the settings.
    #[must_use]
    pub fn connection_policy(&self, settings: &Settings) -> ConnectionPolicy {
        self.connection.resolved(settings)
    }
}

/// The status of a connection whose two partitions both have owners.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionStatus {
    /// The grant of the sending partition.
    pub from: ConnectionEnd,
    /// The grant of the receiving partition.
    pub to: ConnectionEnd,
    /// The current state.
    pub state: ConnectionState,
    /// The number of retries since the connection was last up for longer than the maximum backoff,
    /// or since its owners changed.
    pub attempts: u32,
    /// When the connection entered this state, in milliseconds by the state's clock.
    pub since_ms: u64,
    /// When the next retry is due, in milliseconds by the state's clock. 0 if none is scheduled.
    pub retry_at_ms: u64,
    /// The last error since the connection was up. At most [`CONNECTION_ERROR_BYTES_MAX`] bytes.
    pub error: Arc<str>,
}

impl ConnectionStatus {
    /// Returns whether it is broken because its link is, and has no retry because its sender dials on its own schedule.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_link(&self) -> bool {
        self.state == ConnectionState::Broken && self.retry_at_ms == 0
    }
}

/// A grant at one end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionEnd {
    /// The partition's epoch.
    pub epoch: Epoch,
    /// Its owner's session.
    pub session: SessionId,
}

named_enums! {
    /// The state of a connection whose two partitions both have owners.
    ConnectionState {
        /// The owners are expected to establish the connection.
        Connecting = "connecting",
        /// The connection carries messages.
        Up = "up",
        /// The connection is down, and is retried after a backoff.
        Broken = "broken",
        /// The connection has used all the retries that its policy allows.
        Failed = "failed",
        /// The sender has not reported on the connection. Only connections of sets have this state.
        Unknown = "unknown",
    }
}

/// A report on a connection from the owner of one end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionReport {
    /// The connection.
    pub id: ConnectionId,
    /// The epoch of the sending partition.
    pub from_epoch: Epoch,
    /// The epoch of the receiving partition.
    pub to_epoch: Epoch,
    /// The observed state.
    pub seen: ConnectionObservation,
}

/// The state of a connection as a worker observed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConnectionObservation {
    /// The connection carries messages.
    Up,
    /// The connection is down, with this error.
    Broken(String),
}

/// A timeout or retry that is due for a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionStep {
    /// The connection.
    pub id: ConnectionId,
    /// The `modified` revision of the status that the step applies to. The step is skipped if the
    /// status has changed.
    pub modified: Revision,
    /// The action that is due.
    pub due: ConnectionAction,
}

/// A timer-driven transition of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConnectionAction {
    /// The backoff of a broken connection has elapsed: it reconnects, or fails if it has no retries
    /// left.
    Retry,
    /// The connect timeout has elapsed: the connection becomes broken.
    TimeOut,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_of_a_policy_has_its_setting() {
        for (field, value) in ConnectionPolicy::default().resolved(&Settings::default()).fields() {
            let name = Name::new(&format!("connection_{field}")).unwrap();
            assert_eq!(setting::definition(&name).map(|it| it.default), Some(value), "{field}");
            let mut policy = ConnectionPolicy::default();
            *policy.field_mut(field).unwrap() = 7;
            assert!(policy.fields().iter().all(|(name, it)| (*it == 7) == (*name == field)));
        }
    }

    #[test]
    fn back_offs_grow_up_to_the_longest() {
        let policy = ConnectionPolicy {
            backoff_ms: 100,
            backoff_factor_percent: 250,
            backoff_ms_max: 1_000,
            ..ConnectionPolicy::default()
        };
        let backoffs = [0, 1, 2, 3, 4, u32::MAX].map(|attempts| policy.backoff_after(attempts));
        assert_eq!(backoffs, [100, 250, 625, 1_000, 1_000, 1_000]);
        let even = ConnectionPolicy { backoff_factor_percent: 100, ..policy };
        assert_eq!([0, 1, u32::MAX].map(|attempts| even.backoff_after(attempts)), [100; 3]);
        let least = ConnectionPolicy { backoff_ms: 1, backoff_factor_percent: 150, ..policy };
        assert_eq!(least.backoff_after(u32::MAX), 1);
    }

    #[test]
    fn what_is_given_is_within_bounds() {
        let refused = |change: fn(&mut ConnectionPolicy)| {
            let mut policy = ConnectionPolicy::default();
            change(&mut policy);
            let rejection = policy.validate().unwrap_err();
            (rejection.field, rejection.rule)
        };
        let expected = |field: &str, rule: &str| (format!("connection.{field}"), rule.to_owned());
        assert_eq!(ConnectionPolicy::default().validate(), Ok(()));
        assert_eq!(
            refused(|it| it.attempts_max = 1_001),
            expected("attempts_max", "from 1 to 1000, not 1001")
        );
        assert_eq!(
            refused(|it| it.connect_timeout_ms = 9),
            expected("connect_timeout_ms", "from 10 to 3600000, not 9")
        );
        assert_eq!(
            refused(|it| (it.backoff_ms, it.backoff_ms_max) = (20, 19)),
            expected("backoff_ms_max", "at least backoff_ms, 20")
        );
        // What is left open cannot contradict what is given.
        let long = ConnectionPolicy { backoff_ms: 3_600_000, ..ConnectionPolicy::default() };
        assert_eq!(long.validate(), Ok(()));
        assert_eq!(long.resolved(&Settings::default()).backoff_ms_max, 3_600_000);
    }
}
