//! What all calls share: errors, limits and overload.

mod errors;
mod interface;
mod overload;
pub(crate) mod pipeline;
