//! Quorate's JSON representation: records and changes, as `--output json` prints them and the HTTP
//! API returns them, and every message of the gRPC API.
//!
//! ```text
//! records --values--> objects --changes--> lines of a change stream
//!                        |
//!                        +--messages--> requests and responses of all gRPC methods, by their descriptors
//! ```
//!
//! Field names are a stable interface: fields are added, never renamed. Must not know the caller or
//! the transport.

pub mod bytes_field;
pub mod changes;
pub mod messages;
pub mod notices;
pub mod time;
pub mod values;
