//! Bounds the memory of decoded requests.
//!
//! The size of a request says little about that memory: two bytes encode an empty list item, which
//! decodes to a struct of hundreds. So a request is scanned before it is decoded. The scan allocates
//! nothing for the request's items, and estimates what the decoder will allocate.
//!
//! Invariants: a request above the limit is never decoded. The others reserve their estimate in a
//! pool, which bounds their sum.
//!
//! The limits on counts, such as `transaction_operations_max`, are checked after decoding. This limit
//! is far above them, so that a request that is only somewhat too large gets the more exact error.

mod json;
mod protobuf;
mod schema;

use std::sync::{Arc, LazyLock};

use quorate_proto::{DESCRIPTORS, ErrorDetails, Reason};
use quorate_replica::{config::Limits, memory};
use tonic::Status;

use self::json::JsonScan;
pub(super) use self::protobuf::{ProtobufScan, ScanError};
pub use self::schema::Schema;
use super::{
    request_memory::{Pool, Reservation},
    request_size::{is_large, large_bytes_max},
};
use crate::{identity::Identity, metrics::Shedding};

/// A message up to this size is not scanned. It cannot decode to more than some 100 KiB.
pub(super) const UNSCANNED_BYTES_MAX: usize = 1 << 10;
/// An estimate up to this size needs no reservation, so a keep-alive of many sessions is never shed.
const UNRESERVED_BYTES_MAX: usize = 128 << 10;
/// The least that a list item or map entry counts as, since handlers convert and index them.
const ITEM_BYTES_MIN: usize = 96;
/// How many times its size limit a request may decode to.
const EXPANSION_MAX: usize = 16;
/// A lowered size limit does not lower the limit of decoding below this.
const LIMIT_BYTES_MIN: usize = 64 << 20;
/// A coordinator with less than this recommended minimum has the same limits.
const MEMORY_BYTES_MIN: usize = 512 << 20;
/// The pool of ordinary calls is the coordinator's memory divided by this. Handlers convert and copy what was
/// decoded, so they may need twice as much.
const ORDINARY_DIVISOR: usize = 16;
/// Likewise for the pool of networks and of all other requests that decode to much.
const HEAVY_DIVISOR: usize = 4;
/// A call with a higher estimate is heavy. A flood of those must not shed the batches of a pipeline.
const ORDINARY_BYTES_MAX: usize = 4 << 20;
/// A scan of JSON checks its limit after each piece of this size.
const JSON_PIECE_BYTES: usize = 64 << 10;
/// A tree of JSON values is converted to a second one.
const JSON_TREES: usize = 2;

/// The schema of Quorate's own services. Parsed when the first large message arrives.
pub(crate) static OWN_SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::new(DESCRIPTORS));

/// The budgets for decoded requests. Clones share them.
#[derive(Debug, Clone)]
pub struct Decoding {
    calls: Arc<Budget>,
    networks: Arc<Budget>,
}

/// The limit for one decoded request, and the pools that it reserves in.
#[derive(Debug)]
pub struct Budget {
    /// `None` for networks, which may wait long for their plans.
    ordinary: Option<Pool>,
    heavy: Pool,
    bytes_max: usize,
    /// The configuration that `bytes_max` follows from, for errors.
    rule: String,
}

impl Decoding {
    /// Creates the budgets of a coordinator. `memory_bytes` is `node.memory_bytes`.
    pub fn new(limits: &Limits, memory_bytes: Option<u64>, shedding: &Shedding) -> Self {
        let memory = usize::try_from(memory::limit(memory_bytes).bytes).unwrap_or(usize::MAX);
        let memory = memory.max(MEMORY_BYTES_MIN);
        let ordinary = Pool::of_size(memory / ORDINARY_DIVISOR, shedding);
        let pool_bytes = memory / HEAVY_DIVISOR;
        let heavy = Pool::of_size(pool_bytes, shedding);

        let budget = |request_bytes_max: usize, ordinary| {
            let expanded = request_bytes_max.saturating_mul(EXPANSION_MAX).max(LIMIT_BYTES_MIN);
            let rule = if expanded <= pool_bytes {
                format!("limits.request_bytes_max = {}", limits.request_bytes_max)
            } else {
                format!("1/{HEAVY_DIVISOR} of the coordinator's memory")
            };
            let bytes_max = expanded.min(pool_bytes);
            Arc::new(Budget { ordinary, heavy: heavy.clone(), bytes_max, rule })
        };

        Self {
            calls: budget(limits.request_bytes_max, Some(ordinary)),
            networks: budget(large_bytes_max(limits), None),
        }
    }

    /// Returns the budget of the method at a gRPC path.
    pub fn of(&self, path: &str) -> &Arc<Budget> {
        if is_large(path) { &self.networks } else { &self.calls }
    }
}

impl Budget {
    /// Refuses JSON whose lists are too long for its message to be decoded, which saves converting it.
    ///
    /// # Errors
    /// Fails with `LIMIT_EXCEEDED`.
    pub fn check_json_lists(&self, text: &[u8]) -> Result<(), Status> {
        self.estimate_json(text, |scan| scan.items().saturating_mul(ITEM_BYTES_MIN)).map(drop)
    }

    /// Reserves the memory to parse JSON into a tree of values, and to convert that.
    ///
    /// # Errors
    /// Fails with `LIMIT_EXCEEDED` if the tree is too large, and with `OVERLOADED` if the pool is full.
    pub fn reserve_json_tree(
        &self,
        caller: &Identity,
        text: &[u8],
    ) -> Result<Option<Reservation>, Status> {
        let bytes =
            self.estimate_json(text, |scan| scan.tree_bytes().saturating_mul(JSON_TREES))?;
        self.reserve(caller, bytes)
    }

    /// Starts to scan a request of `length` bytes. `None` if the schema has no method at `path`.
    pub(super) fn scan<'a>(
        &self,
        schema: &'a Schema,
        path: &str,
        length: usize,
    ) -> Option<ProtobufScan<'a>> {
        Some(ProtobufScan::new(schema, schema.request(path)?, length, self.bytes_max))
    }

    /// Reserves the estimate of a finished scan.
    pub(super) fn reserve(
        &self,
        caller: &Identity,
        bytes: usize,
    ) -> Result<Option<Reservation>, Status> {
        match &self.ordinary {
            _ if bytes <= UNRESERVED_BYTES_MAX => Ok(None),
            Some(ordinary) if bytes <= ORDINARY_BYTES_MAX => ordinary.reserve(caller, bytes),
            _ => self.heavy.reserve(caller, bytes),
        }
    }

    /// Returns the response to a request whose scan has failed.
    pub(super) fn refusal(&self, error: ScanError) -> Status {
        match error {
            ScanError::TooLarge { field } => self.exceeded(&field),
            // gRPC specifies this code for a message that does not parse.
            ScanError::Malformed => Status::internal("failed to decode Protobuf message"),
        }
    }

    fn estimate_json(&self, text: &[u8], bytes: fn(&JsonScan) -> usize) -> Result<usize, Status> {
        let mut scan = JsonScan::default();
        for piece in text.chunks(JSON_PIECE_BYTES) {
            scan.feed(piece);
            if bytes(&scan) > self.bytes_max {
                return Err(self.exceeded("body"));
            }
        }
        Ok(bytes(&scan))
    }

    fn exceeded(&self, field: &str) -> Status {
        let message = format!(
            "{field} has too many items: the decoded request would take more than {} MiB, a limit that follows \
             from {}; send fewer items in one request",
            self.bytes_max >> 20,
            self.rule
        );
        ErrorDetails::new(Reason::LimitExceeded, message).with_field(field, &self.rule).into()
    }
}

#[cfg(test)]
mod tests;
