//! What all calls share: errors, limits, overload and cost.

mod cost;
mod errors;
mod interface;
mod overload;
pub(crate) mod pipeline;
