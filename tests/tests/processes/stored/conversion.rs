//! A shard set that a release stored as a network is shown as a set, and becomes a record without a change of its owners.

use anyhow::{Context as _, Result, ensure};
use quorate_core::{
    SessionId,
    internal::shard_set::{ShardSet, WorkerOptions},
};
use quorate_tests::wait::until_ok;
use serde_json::{Value, json};

use crate::stored::{holders::post, member::Member};

/// The fields of a partition that describe dummy processes.
const OF_PROCESSES: [&str; 5] = ["demand", "load_ppm", "parallelism", "processes", "requires"];

/// The names of a member's shard sets.
pub(crate) struct Sets(Vec<String>);

impl Sets {
    /// Finds the sets in a list of recorded responses, by the label that their partitions require.
    pub(crate) fn recorded_in(list: &str) -> Self {
        let labels = list.split("\"shards:").skip(1);
        let mut names: Vec<_> =
            labels.filter_map(|it| Some(it.split_once('"')?.0.to_owned())).collect();
        names.sort();
        names.dedup();
        Self(names)
    }

    /// Returns whether a command asks for a set as a network, which the command no longer does.
    pub(crate) fn is_refused(&self, line: &str) -> bool {
        line.strip_prefix("network get ").is_some_and(|name| self.has(&name.into()))
    }

    /// Takes out of a command's objects what only the former form of a set has.
    pub(crate) fn hide_form(&self, line: &str, objects: &mut Vec<Value>) {
        if line == "network list" {
            objects.retain(|row| !self.has(&row["name"]));
        }
        for object in objects {
            self.hide_in(line.strip_suffix(" list").unwrap_or_default(), object);
            let changes = object.get_mut("changes").and_then(Value::as_array_mut);
            for change in changes.into_iter().flatten() {
                let kind = change["kind"].as_str().unwrap_or_default().to_owned();
                self.hide_in(&kind, &mut change["value"]);
            }
        }
    }

    fn hide_in(&self, kind: &str, record: &mut Value) {
        let set_of = |field: &str, separator: char| {
            record[field].as_str().and_then(|id| id.split(separator).next()).into()
        };
        match kind {
            "partition" if self.has(&record["network"]) => remove(record, &OF_PROCESSES),
            "replicas" if self.has(&set_of("partition", '/')) => remove(record, &["processes"]),
            "worker" if self.has(&set_of("name", '.')) => remove(record, &["components", "labels"]),
            _ => {}
        }
    }

    /// Takes out of a snapshot what a conversion changes.
    pub(crate) fn hide_conversion(&self, objects: &mut [Value]) {
        for changes in objects.iter_mut().filter_map(|it| it.get_mut("changes")?.as_array_mut()) {
            let is_definition = |it: &Value| it["kind"] == "network" || it["kind"] == "set";
            changes.retain(|change| !(is_definition(change) && self.has(&change["key"])));
            for change in changes {
                if change["kind"] == "partition" && self.has(&change["value"]["network"]) {
                    remove(change, &["created", "modified", "version"]);
                }
            }
        }
    }

    fn has(&self, name: &Value) -> bool {
        self.0.iter().any(|set| name == set)
    }
}

/// Waits until the sets that have no workers are records.
pub(crate) fn wait_for_idle_sets(member: &Member) -> Result<()> {
    for set in member.succeed("shards list")?.json()? {
        if set["workers"] == 0 {
            wait_converted(member, &set["name"])?;
        }
    }
    Ok(())
}

pub(crate) fn wait_converted(member: &Member, set: &Value) -> Result<()> {
    until_ok(|| {
        let records = records(member, "set")?;
        ensure!(records.iter().any(|it| it["key"] == *set), "{set} is not converted");
        Ok(())
    })
}

/// Registers the workers again as an upgraded library would, and fails unless all sets become records and nothing else changes.
pub(crate) fn convert_in_place(member: &Member) -> Result<()> {
    let before = facts(member)?;
    ensure!(records(member, "set")?.is_empty(), "a set was taken from its old workers");
    for set in member.succeed("shards list")?.json()? {
        let name = set["name"].as_str().context("a set has a name")?;
        let stored = ShardSet::new(name, serde_json::from_value(set["initial_count"].clone())?)?;
        let options = WorkerOptions { is_resizable: true, ..WorkerOptions::default() };
        let labels = stored.registration("any", &options, SessionId::default())?.labels;

        for worker in member.succeed("worker list")?.json()? {
            if worker["name"].as_str().is_some_and(|it| it.starts_with(&stored.worker_prefix())) {
                let mut request = json!({ "labels": labels });
                for field in ["name", "session", "address"] {
                    request[field] = worker[field].clone();
                }
                post(member, "worker/register", &request)?;
            }
        }
        wait_converted(member, &set["name"])?;
    }
    let after = facts(member)?;
    ensure!(after == before, "the sets were\n{before}\nand are\n{after}");
    Ok(())
}

/// Returns the sets with their options and routes, the pins, and the counts that each shard's lineage is made of.
fn facts(member: &Member) -> Result<Value> {
    let mut facts = Vec::new();
    for set in member.succeed("shards list")?.json()? {
        let name = set["name"].as_str().context("a set has a name")?;
        facts.extend(member.succeed(&format!("shards show {name}"))?.json()?);
    }
    for hold in member.succeed("partition holds")?.json()? {
        if hold["policy"] == "pin" {
            facts.push(json!([hold["partition"], hold["worker"]]));
        }
    }
    for record in records(member, "replicas")? {
        facts.push(json!([record["key"], record["value"]["shard_counts"]]));
    }
    Ok(facts.into())
}

fn records(member: &Member, kind: &str) -> Result<Vec<Value>> {
    let events = member.run(&format!("watch --snapshot --kind {kind}"))?.json()?;
    Ok(events.iter().filter_map(|event| event["changes"].as_array()).flatten().cloned().collect())
}

fn remove(object: &mut Value, fields: &[&str]) {
    if let Some(object) = object.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
