//! Networks, and what their processes do with messages: always the same with the same message.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use quorate_core::Name;
use quorate_worker::{
    flow::{Outgoing, WindowLimits},
    message::{Cause, Message, MessageId, Origin},
};

pub(crate) fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Processes by partition, and the edges between them.
pub(crate) struct Network {
    pub(crate) partitions: Vec<Vec<&'static str>>,
    pub(crate) edges: Vec<(&'static str, &'static str)>,
    pub(crate) sources: Vec<&'static str>,
    /// Edges that are part of a cycle.
    pub(crate) cyclic: Vec<(&'static str, &'static str)>,
    pub(crate) limits: WindowLimits,
}

const LIMITS: WindowLimits = WindowLimits { messages_max: 4, bytes_max: 400 };

impl Network {
    pub(crate) fn line() -> Self {
        Self {
            partitions: vec![vec!["source"], vec!["a"], vec!["b", "sink"]],
            edges: vec![("source", "a"), ("a", "b"), ("b", "sink")],
            sources: vec!["source"],
            cyclic: vec![],
            limits: LIMITS,
        }
    }

    pub(crate) fn diamond() -> Self {
        Self {
            partitions: vec![vec!["source", "a"], vec!["b"], vec!["sink"]],
            edges: vec![("source", "a"), ("source", "b"), ("a", "sink"), ("b", "sink")],
            sources: vec!["source"],
            cyclic: vec![],
            limits: LIMITS,
        }
    }

    /// A message goes around until it has gone far enough.
    pub(crate) fn cycle() -> Self {
        Self {
            partitions: vec![vec!["source"], vec!["a"], vec!["b"], vec!["sink"]],
            edges: vec![("source", "a"), ("a", "b"), ("b", "a"), ("a", "sink")],
            sources: vec!["source"],
            cyclic: vec![("a", "b"), ("b", "a")],
            limits: LIMITS,
        }
    }

    /// Two sources whose messages pass the same connection twice.
    pub(crate) fn clickstream() -> Self {
        Self {
            partitions: vec![vec!["web", "mobile", "join"], vec!["parse", "score"], vec!["clean"]],
            edges: vec![
                ("web", "parse"),
                ("mobile", "parse"),
                ("parse", "clean"),
                ("clean", "join"),
                ("join", "score"),
            ],
            sources: vec!["web", "mobile"],
            cyclic: vec![],
            limits: LIMITS,
        }
    }

    /// What a source hands in.
    pub(crate) fn root(&self, source: &str, number: u64, settled: u64) -> Vec<Outgoing> {
        let at = self.sources.iter().position(|it| *it == source).unwrap() as u64 + 1;
        let origin = Origin { source: at, number, settled };
        let data = Bytes::from(format!("{source} {number}"));
        let key = Bytes::from(format!("key{}", number % 3));
        let id = MessageId::of_origin(Origin { settled: 0, ..origin });
        vec![Outgoing { port: "out".into(), message: Message { id, key, data, origin, hops: 1 } }]
    }

    /// What a process sends for a message: two for some, none for others; some fail.
    pub(crate) fn handle(&self, process: &str, message: &Message) -> Result<Vec<Outgoing>, Cause> {
        let number = message.origin.number;
        if number % 13 == 5 && process == "b" {
            return Err("it is the fifth of thirteen".into());
        }
        if number % 7 == 3 && process == "a" {
            return Ok(vec![]);
        }
        let goes_round =
            !self.cyclic.is_empty() && message.hops < 2 + u32::try_from(number % 4).unwrap();
        let port = if process == "a" && goes_round { "again" } else { "out" };
        let count = if number % 5 == 1 && process == "parse" { 2 } else { 1 };
        let text = String::from_utf8_lossy(&message.data);
        let root = text.rsplit(" of ").next().unwrap();
        let data = Bytes::from(format!("{process} of {root}"));
        let output = |repeats| {
            let id = MessageId::of_output(message.id, process, port, &message.key, &data, repeats);
            let (key, hops) = (message.key.clone(), message.hops + 1);
            let message = Message { id, key, data: data.clone(), origin: message.origin, hops };
            Outgoing { port: port.into(), message }
        };
        Ok((0..count).map(output).collect())
    }

    pub(crate) fn port(&self, edge: (&str, &str)) -> Arc<str> {
        if edge == ("a", "b") && !self.cyclic.is_empty() { "again".into() } else { "out".into() }
    }

    /// Everything that must be handled for a message from outside, and whether a part of it fails.
    pub(crate) fn expected(
        &self,
        source: &str,
        number: u64,
    ) -> (BTreeMap<(&'static str, MessageId), ()>, bool) {
        let (mut all, mut fails) = (BTreeMap::new(), false);
        let mut next = vec![(source.to_owned(), self.root(source, number, 0))];
        while let Some((from, outputs)) = next.pop() {
            for output in outputs {
                let ways = self.edges.iter().filter(|edge| edge.0 == from);
                for edge in ways.filter(|edge| self.port(**edge) == output.port) {
                    all.insert((edge.1, output.message.id), ());
                    match self.handle(edge.1, &output.message) {
                        Ok(outputs) => next.push((edge.1.to_owned(), outputs)),
                        Err(_) => fails = true,
                    }
                }
            }
        }
        (all, fails)
    }
}
