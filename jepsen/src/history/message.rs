//! The vocabulary of the workload `messages`.
//!
//! Owns what processes did with messages, with times on the machine's boot clock, and how everything stood in the end. Must
//! not know the rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Something that happened to messages, or to those who handle them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "did", rename_all = "snake_case")]
pub(crate) enum MessageEvent {
    /// A process handled a message.
    Handled(Handling),
    /// A worker was struck.
    Struck {
        /// Which.
        worker: String,
        /// How.
        how: String,
    },
    /// A request to the HTTP source has ended.
    Posted {
        /// The number of the post. No number is posted twice.
        post: u64,
        /// The status of the response, if there was one.
        status: Option<u16>,
    },
    /// The dead-letter queue had these posts.
    Listed {
        /// Their numbers.
        posts: Vec<u64>,
    },
    /// The source has stopped, and everything that it had handed in is finished, or time ran out.
    Rest(Rest),
}

/// A process with a message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Handling {
    /// The process.
    pub(crate) process: String,
    /// The number of the message.
    pub(crate) number: u64,
    /// Who did it.
    pub(crate) worker: String,
    /// When it began, in microseconds.
    pub(crate) from_us: u64,
    /// When it ended.
    pub(crate) until_us: u64,
}

/// How everything stood in the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rest {
    /// The highest number that was handed in.
    pub(crate) handed_in: u64,
    /// The stored position of the source.
    pub(crate) position: u64,
    /// The saved counts, by key.
    pub(crate) counts: BTreeMap<String, u64>,
    /// How many failed messages `work` keeps.
    pub(crate) failed: u64,
    /// How often saved state has counted each post, by its number as text.
    #[serde(default)]
    pub(crate) posts: BTreeMap<String, u64>,
}

/// Keys of messages: their numbers, modulo this.
pub(crate) const KEYS: u64 = 7;
/// Of so many messages one is refused.
pub(crate) const REFUSED_IN: u64 = 50;

/// The key of a message.
pub(crate) fn key_of(number: u64) -> String {
    format!("k{}", number % KEYS)
}

/// Whether a message is refused by the first process.
pub(crate) const fn is_refused(number: u64) -> bool {
    number.is_multiple_of(REFUSED_IN)
}

/// The sink of the posts refuses these: more than its dead-letter queue holds by default.
pub(crate) const OUTAGE: std::ops::Range<u64> = 200..1_500;
