//! Items that Quorate's own crates share. They are not public API and can change in any release.

pub use crate::cluster::join::{Joiners, rebalance_without, share_with};
