//! The word count in Rust that `tests/benchmarks/state` measures. The hidden `worker run --bench` has these components.

use std::collections::HashMap;

use bytes::Bytes;
use quorate_worker::{Components, Failure, Message, Output, Process};

/// Registers the word count components.
pub(crate) fn with_word_count(components: Components) -> Components {
    components
        .process("bench-split", || Split)
        .process("bench-count", || Count { forwards: false })
        .process("bench-count-and-forward", || Count { forwards: true })
        .process("bench-count-in-memory", CountInMemory::default)
}

struct Split;

impl Process for Split {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        for word in str::from_utf8(&message.data).map_err(Failure::refuse)?.split_whitespace() {
            let word = message.data.slice_ref(word.as_bytes());
            output.send("out", word.clone()).key(word);
        }
        Ok(())
    }
}

struct Count {
    forwards: bool,
}

impl Process for Count {
    const KEEPS_STATE: bool = true;

    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        let before = output.parsed_state::<u64>()?.unwrap_or(0);
        output.save((before + 1).to_string());
        if self.forwards {
            output.send("out", message.data.clone());
        }
        Ok(())
    }
}

/// A counter that saves no state. Responds to a message without a key with all counts, as JSON.
#[derive(Default)]
struct CountInMemory(HashMap<Bytes, u64>);

impl Process for CountInMemory {
    async fn handle(&mut self, message: &Message, output: &mut Output) -> Result<(), Failure> {
        if message.key.is_empty() {
            let counts = self.0.iter().map(|(word, count)| (String::from_utf8_lossy(word), count));
            output.answer(serde_json::to_vec(&counts.collect::<HashMap<_, _>>())?);
        } else {
            *self.0.entry(message.key.clone()).or_default() += 1;
        }
        Ok(())
    }
}
