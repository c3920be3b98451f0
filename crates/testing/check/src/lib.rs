//! Rules that both the simulation (`testkit`) and the fault tests (`jepsen`) apply to histories.
//!
//! Each module defines one property as pure functions. A harness converts its own history into the
//! arguments, and formats the violations. Rules that need evidence which only one harness has stay
//! in that harness: the simulation sees every applied revision, while the fault tests see only
//! what clients received.
//!
//! Must not know clocks, history formats or how a cluster is run.

pub mod agreement;
pub mod order;
pub mod ownership;
pub mod stream;
