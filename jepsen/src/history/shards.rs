//! The vocabulary of the workload `shards`: increments and reads of carts, and the cluster's membership.

use std::fmt;

use quorate_core::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

use super::Event;

/// The copies on the first hosts are the seeds.
pub(crate) const SEEDS: usize = 3;

/// The number of shards to which the workload grows the service. The workload uses one cart in each.
pub(crate) const SHARDS: u32 = 64;

/// An increment begins or ends. HTTP responses have no header of the cluster, so the stamp has only
/// `member`: the host that served the request.
pub(crate) type CartEvent = Event<CartCall, CartAnswer>;

/// A request to the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "f", rename_all = "snake_case")]
pub(crate) enum CartCall {
    /// Adds one to a cart's counter.
    Increment {
        /// The cart.
        cart: u32,
    },
    /// Reads a cart's counter at its owner, which needs no quorum.
    Read {
        /// The cart.
        cart: u32,
    },
}

/// A successful response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub(crate) enum CartAnswer {
    /// The request was served.
    Counted {
        /// The counter after it. Also 0 if the body was not a number.
        count: u64,
    },
}

/// The voters and learners, from a linearizable read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Roster {
    /// Ordered by id.
    pub(crate) members: Vec<Member>,
}

/// A voter or learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Its id.
    pub(crate) id: MemberId,
    /// Whether it votes.
    pub(crate) voter: bool,
    /// The host whose copy responds with this id. None: it is down, or its data is gone.
    pub(crate) host: Option<MemberId>,
}

/// The status of a seed after a majority of the seeds was wiped and cut off from the other copies.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stranded {
    /// Its host.
    pub(crate) node: MemberId,
    /// The cluster that it belongs to, if any.
    pub(crate) cluster: Option<ClusterId>,
    /// What it waits for.
    pub(crate) waits_for: String,
}

impl CartCall {
    /// The cart.
    pub(crate) const fn cart(self) -> u32 {
        let (Self::Increment { cart } | Self::Read { cart }) = self;
        cart
    }
}

impl Roster {
    /// The number of voters, whether they respond or not.
    pub(crate) fn voters(&self) -> usize {
        self.members.iter().filter(|member| member.voter).count()
    }

    /// Whether the members are exactly the running copies, with as many voters as seeds.
    pub(crate) fn is_complete(&self, copies: usize) -> bool {
        let all_run = self.members.iter().all(|member| member.host.is_some());
        all_run && self.members.len() == copies && self.voters() == SEEDS
    }
}

impl fmt::Display for CartCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Increment { cart } => write!(f, "increment cart {cart}"),
            Self::Read { cart } => write!(f, "read cart {cart}"),
        }
    }
}

impl fmt::Display for CartAnswer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Counted { count } = self;
        write!(f, "{count}")
    }
}
