//! Simulation of coordinators that are configured with seeds.
//!
//! `world` runs machines and checks the invariants on every tick; the other modules are scenarios.

mod deploys;
mod founding;
mod holders;
mod leases;
mod membership;
mod mistakes;
mod offline;
mod rivals;
mod separate;
mod transport;
mod world;
