//! Serializes a network in Quorate's own TOML format.
//!
//! Invariant: the output parses back to the same spec. Defaults are omitted. A process config
//! that TOML cannot represent is written as a comment.

use std::fmt::{self, Write as _};

use quorate_core::{
    ConnectionPolicy, NetworkSpec, Parallelism, PartitionPolicy, Process, ProcessEdge,
};

use crate::dataflow::definition::{
    DeadLetterOverflow, EdgeOptions, EdgeShare, NetworkDefinition, NetworkOptions,
    OwnershipOptions, ProcessOptions, ShardCount, Spread,
};

/// Writes a network in Quorate's own format.
#[must_use]
pub fn to_toml(spec: &NetworkSpec) -> String {
    render(spec, &NetworkOptions::default())
}

/// Writes a network and its options in Quorate's own format.
///
/// TOML has no null and no integers above `i64::MAX`. A process config that contains one is written
/// as JSON in a warning comment, so it is absent when the text is parsed again.
#[must_use]
pub fn definition_to_toml(definition: &NetworkDefinition) -> String {
    render(&definition.spec, &definition.options)
}

fn render(spec: &NetworkSpec, options: &NetworkOptions) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = write_network(&mut text, spec, options);
    text
}

fn write_network(out: &mut String, spec: &NetworkSpec, options: &NetworkOptions) -> fmt::Result {
    write_policy(out, &spec.policy, options)?;
    write_ownership(out, &options.ownership)?;
    write_connection(out, &spec.connection)?;
    for process in &spec.processes {
        write_process(out, process)?;
        if let Some(options) = options.processes.get(&process.id) {
            write_process_options(out, options)?;
        }
    }
    for ProcessEdge { from, to, rate } in &spec.connections {
        begin(out, "[[connections]]");
        writeln!(out, "from = \"{from}\"\nto = \"{to}\"")?;
        if *rate != 0 {
            writeln!(out, "rate = {rate}")?;
        }
        let EdgeOptions { port, share, .. } = options.edge(from, to);
        if let Some(port) = port {
            writeln!(out, "port = \"{port}\"")?;
        }
        if share == EdgeShare::Key {
            writeln!(out, "share = \"key\"")?;
        }
    }
    Ok(())
}

fn write_process_options(out: &mut String, options: &ProcessOptions) -> fmt::Result {
    let ProcessOptions { config, attempts, scale_target_ppm, timeout_ms, .. } = options;
    let config = config.to_value();
    match toml::Value::try_from(&config) {
        Ok(config) => writeln!(out, "config = {config}")?,
        Err(_) if config.is_null() => {}
        Err(_) => {
            // JSON escapes every control character that a TOML comment forbids, except DEL.
            let json = config.to_string().replace('\x7f', "\\u007f");
            writeln!(
                out,
                "# WARNING: TOML cannot represent this config; applying this file removes it."
            )?;
            writeln!(out, "# config = {json}")?;
        }
    }
    if let Some(timeout_ms) = timeout_ms {
        writeln!(out, "timeout_ms = {timeout_ms}")?;
    }
    if let Some(state_ttl_ms) = options.state_ttl_ms {
        writeln!(out, "state_ttl_ms = {state_ttl_ms}")?;
    }
    match options.shards {
        ShardCount::Fixed(1) => {}
        ShardCount::Fixed(count) => writeln!(out, "shards = {count}")?,
        _ => writeln!(out, "shards = \"auto\"")?,
    }
    if let Some(attempts) = attempts {
        writeln!(out, "attempts = {attempts}")?;
    }
    if let Some(target) = scale_target_ppm {
        writeln!(out, "scale_target_ppm = {target}")?;
    }
    Ok(())
}

fn begin(out: &mut String, header: &str) {
    if !out.is_empty() {
        out.push('\n');
    }
    out.push_str(header);
    out.push('\n');
}

fn write_policy(
    out: &mut String,
    policy: &PartitionPolicy,
    options: &NetworkOptions,
) -> fmt::Result {
    let NetworkOptions { scale_target_ppm, wait_for_grant, .. } = options;
    let overflow = match options.dead_letter_overflow {
        DeadLetterOverflow::Block => Some("block"),
        DeadLetterOverflow::Drop => Some("drop"),
        _ => None,
    };
    let has_options = overflow.is_some() || scale_target_ppm.is_some() || *wait_for_grant;
    if *policy == PartitionPolicy::default() && !has_options {
        return Ok(());
    }
    begin(out, "[policy]");
    if policy.partitions != 0 {
        writeln!(out, "partitions = {}", policy.partitions)?;
    }
    if policy.strategy.as_str() != PartitionPolicy::CHOOSE {
        writeln!(out, "strategy = \"{}\"", policy.strategy)?;
    }
    if !policy.shares.is_empty() {
        writeln!(out, "shares = {:?}", policy.shares)?;
    }
    for (key, name) in [("pool", &policy.pool), ("tenant", &policy.tenant)] {
        if let Some(name) = name {
            writeln!(out, "{key} = \"{name}\"")?;
        }
    }
    if let Some(overflow) = overflow {
        writeln!(out, "dead_letter_overflow = \"{overflow}\"")?;
    }
    if *wait_for_grant {
        writeln!(out, "wait_for_grant = true")?;
    }
    if let Some(target) = scale_target_ppm {
        writeln!(out, "scale_target_ppm = {target}")?;
    }
    Ok(())
}

fn write_ownership(out: &mut String, options: &OwnershipOptions) -> fmt::Result {
    if *options == OwnershipOptions::default() {
        return Ok(());
    }
    begin(out, "[ownership]");
    let durations = [
        ("restart_grace_ms", options.restart_grace_ms),
        ("warm_up_ms", options.warm_up_ms),
        ("release_deadline_ms", options.release_deadline_ms),
    ];
    for (key, ms) in durations.into_iter().filter_map(|(key, ms)| Some((key, ms?))) {
        writeln!(out, "{key} = {ms}")?;
    }
    if options.standbys > 0 {
        writeln!(out, "standbys = {}", options.standbys)?;
    }
    if options.spread == Spread::Required {
        writeln!(out, "spread = \"required\"")?;
    }
    Ok(())
}

fn write_connection(out: &mut String, policy: &ConnectionPolicy) -> fmt::Result {
    if policy.is_open() {
        return Ok(());
    }
    begin(out, "[connection]");
    for (name, value) in policy.fields().into_iter().filter(|(_, value)| *value > 0) {
        writeln!(out, "{name} = {value}")?;
    }
    Ok(())
}

fn write_process(out: &mut String, process: &Process) -> fmt::Result {
    begin(out, "[[processes]]");
    let component = toml::Value::String(process.component.clone());
    writeln!(out, "id = \"{}\"\ncomponent = {component}", process.id)?;
    if !process.needs.is_empty() {
        // A resource's name may hold dots, so it is quoted.
        let needs: Vec<_> = process
            .needs
            .iter()
            .map(|(name, amount)| format!("{} = {amount}", Key(name.as_str())))
            .collect();
        writeln!(out, "needs = {{ {} }}", needs.join(", "))?;
    }
    match process.parallelism {
        Parallelism { min: 1, max: 1 } => {}
        Parallelism { min, max } if min == max => writeln!(out, "parallelism = {min}")?,
        Parallelism { min, max } => writeln!(out, "parallelism = {{ min = {min}, max = {max} }}")?,
    }
    if !process.requires.is_empty() {
        let text = |(name, value): (&String, &String)| (name.clone(), value.clone().into());
        let labels = toml::Value::Table(process.requires.iter().map(text).collect());
        writeln!(out, "requires = {labels}")?;
    }
    for (key, group) in [("affinity", &process.affinity), ("anti_affinity", &process.anti_affinity)]
    {
        if let Some(group) = group {
            writeln!(out, "{key} = \"{group}\"")?;
        }
    }
    Ok(())
}

/// Displays a name as a TOML key, quoted only if necessary.
struct Key<'n>(&'n str);

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.contains('.') { write!(f, "\"{}\"", self.0) } else { f.write_str(self.0) }
    }
}
