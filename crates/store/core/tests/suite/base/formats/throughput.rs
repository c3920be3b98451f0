//! What went through processes, as it is stored.

use std::sync::Arc;

use quorate_core::{EdgeThroughput, ProcessThroughput, Throughput, fixtures::name};

pub(super) fn throughput() -> Arc<Throughput> {
    let sent = EdgeThroughput {
        to: name("c"),
        messages: 300,
        bytes: 70_000,
        unfinished: 2,
        oldest_ms: 1_500,
        is_full: true,
    };
    let process = ProcessThroughput {
        process: name("b"),
        instances: 2,
        interval_ms: 10_000,
        busy_us: 4_000_000,
        handled: 299,
        arrived: 7,
        waiting: 1,
        sent: vec![sent],
    };
    Arc::new(Throughput { processes: vec![process] })
}
