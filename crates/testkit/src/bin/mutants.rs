//! Plants one fault after the other, and tells which invariant of the simulation finds each, and
//! after how many seeds.
//!
//! The seeds run first with nothing planted: what is found then is no fault of a mutant. Every seed
//! runs on a thread of its own, several at a time with the same fault.

use std::{
    collections::BTreeSet, fmt::Write as _, fs, io::Write as _, panic, path::PathBuf,
    process::ExitCode, thread, time::Duration,
};

use clap::Parser;
use quorate_core::store::mutation::{InternalMutation, Mutation, plant};
use quorate_testkit::simulation::{Report, Simulation, run_apart};

/// Plants known faults, and simulates until an invariant finds each.
#[derive(Debug, Parser)]
#[command(name = "mutants", version, after_help = AFTER_HELP)]
struct Arguments {
    /// How many seeds each fault has at most to be found in.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// How many seeds run before, with nothing planted.
    #[arg(long, value_name = "SEEDS", default_value_t = 20)]
    sound: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// How long faults are made in each, in simulated seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 40,
        value_parser = clap::value_parser!(u64).range(10..=86_400))]
    time: u64,
    /// How many members each cluster has.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=9))]
    members: u64,
    /// How many run at a time [default: one for each core].
    #[arg(long)]
    jobs: Option<u64>,
    /// Run all seeds with each fault, and tell in how many it is found.
    #[arg(long)]
    all: bool,
    /// Only these mutants, by their names.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = mutant)]
    only: Vec<Mutant>,
    /// Write the table to this file, too, if every mutant was caught.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
}

const AFTER_HELP: &str = "\
Exit codes: 0 every mutant was caught, 1 one was not or something was found with nothing planted,
2 wrong usage.";

/// What some seeds found.
#[derive(Default)]
struct Found {
    /// How many seeds ran.
    run: u64,
    /// In how many something was found.
    caught: u64,
    /// By what.
    by: BTreeSet<String>,
    /// The first seed of those, and the first that was found there.
    first: Option<(u64, String)>,
}

/// A deliberate bug, of a coordinator or of the client library.
#[derive(Debug, Clone, Copy)]
struct Mutant {
    name: &'static str,
    broken: &'static str,
    bug: Bug,
}

#[derive(Debug, Clone, Copy)]
enum Bug {
    Public(Mutation),
    Internal(InternalMutation),
}

fn mutants() -> impl Iterator<Item = Mutant> {
    let public = Mutation::ALL.map(|it| (Bug::Public(it), it.name(), it.broken()));
    let internal =
        InternalMutation::ALL.map(|(it, name, broken)| (Bug::Internal(it), name, broken));
    public.into_iter().chain(internal).map(|(bug, name, broken)| Mutant { name, broken, bug })
}

fn mutant(name: &str) -> Result<Mutant, String> {
    let names = || mutants().map(|it| it.name).collect::<Vec<_>>().join(", ");
    mutants().find(|it| it.name == name).ok_or_else(|| format!("known are {}", names()))
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    if arguments.only.is_empty() {
        // Random faults rarely reach this one. A test in `schedules.rs` plants it.
        let is_random =
            |it: &Mutant| !matches!(it.bug, Bug::Internal(InternalMutation::ProbeStampedLate));
        arguments.only = mutants().filter(is_random).collect();
    }
    let mut valid = true;
    eprintln!("{} seeds with nothing planted", arguments.sound);
    if let Some((seed, what)) = simulate_some(&arguments, arguments.sound).first {
        say(&format!("nothing is planted, and seed {seed}: {what}"));
        valid = false;
    }
    // What a mutant breaks may panic: it is told with the seed.
    panic::set_hook(Box::new(|_| {}));
    let mut rows = Vec::new();
    for mutant @ Mutant { name, bug, .. } in &arguments.only {
        match bug {
            Bug::Public(mutation) => plant(Some(*mutation)),
            Bug::Internal(mutation) => mutation.plant(),
        }
        let found = simulate_some(&arguments, arguments.seeds);
        plant(None);
        match &found.first {
            Some((seed, what)) => eprintln!("{name}: seed {seed}: {}", beginning(what)),
            None => eprintln!("{name}: escaped"),
        }
        valid &= found.first.is_some();
        rows.push((*mutant, found));
    }
    let table = table(&rows);
    say(&table);
    if let Some(file) = arguments.write.as_ref().filter(|_| valid)
        && let Err(error) = fs::write(file, document(&arguments, &table))
    {
        eprintln!("{}: {error}", file.display());
        valid = false;
    }
    if valid { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Enough to know what was found: some findings name everything that was told.
fn beginning(what: &str) -> String {
    const CHARACTERS: usize = 300;
    let mut rest = what.chars();
    let mut beginning: String = rest.by_ref().take(CHARACTERS).collect();
    if rest.next().is_some() {
        beginning.push_str(" ...");
    }
    beginning
}

/// Runs so many seeds in their order, some at a time; unless all are wanted, until something is
/// found.
fn simulate_some(arguments: &Arguments, seeds: u64) -> Found {
    let cores = || thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    let jobs = arguments.jobs.unwrap_or_else(cores).max(1);
    let end = arguments.from + seeds;
    let (mut next, mut found) = (arguments.from, Found::default());
    while next < end && (arguments.all || found.first.is_none()) {
        let some: Vec<u64> = (next..end.min(next + jobs)).collect();
        next += jobs;
        let reports: Vec<_> = thread::scope(|scope| {
            let run = |seed| (seed, scope.spawn(move || simulate(arguments, seed)));
            let running: Vec<_> = some.into_iter().map(run).collect();
            let panicked = |_| Err("it panicked".to_owned());
            let ended = running.into_iter();
            ended.map(|(seed, it)| (seed, it.join().unwrap_or_else(panicked))).collect()
        });
        for (seed, report) in reports {
            if arguments.all || found.first.is_none() {
                found.add(seed, report);
            }
        }
    }
    found
}

fn simulate(arguments: &Arguments, seed: u64) -> Result<Report, String> {
    let length = Duration::from_secs(arguments.time);
    run_apart(Simulation { seed, length, members: arguments.members })
}

impl Found {
    fn add(&mut self, seed: u64, report: Result<Report, String>) {
        self.run += 1;
        let found: Vec<(String, String)> = match report {
            Ok(report) => {
                // The rule that says most of what is wrong is named first.
                let mut violations = report.violations;
                violations.sort_by_key(|it| it.invariant);
                violations.into_iter().map(|it| (it.invariant.to_string(), it.what)).collect()
            }
            Err(error) => vec![("panic".to_owned(), error)],
        };
        let Some((by, what)) = found.first() else { return };
        self.caught += 1;
        self.first.get_or_insert_with(|| (seed, format!("{by}: {what}")));
        self.by.extend(found.into_iter().map(|(by, _)| by));
    }
}

fn table(rows: &[(Mutant, Found)]) -> String {
    let mut table = String::from(
        "| mutant | what is broken | caught by | first at seed | caught in |\n\
         | --- | --- | --- | --- | --- |\n",
    );
    for (Mutant { name, broken, .. }, Found { run, caught, by, first }) in rows {
        let by: Vec<_> = by.iter().map(String::as_str).collect();
        let (by, first) = match first {
            Some((seed, _)) => (by.join(", "), seed.to_string()),
            None => ("**escaped**".to_owned(), String::new()),
        };
        // Writing to a string cannot fail.
        _ = writeln!(table, "| `{name}` | {broken} | {by} | {first} | {caught} of {run} seeds |");
    }
    table
}

fn document(arguments: &Arguments, table: &str) -> String {
    let Arguments { seeds, sound, from, time, members, .. } = arguments;
    let all = if arguments.all { " --all" } else { "" };
    format!(
        "# Mutants\n\n\
         Each row is a fault that was planted in the product, alone, and what found it in the simulation:\n\n\
         ```\n\
         cargo run --release -p quorate-testkit --features mutations --bin mutants -- \\\n  \
         --sound {sound} --seeds {seeds} --time {time}{all} --write crates/testkit/MUTATIONS.md\n\
         ```\n\n\
         Each mutant ran with {seeds} seeds from {from} on: {time} simulated seconds under faults, with \
         {members} members. Without a mutant,\n{sound} seeds found nothing. `caught by` names the \
         invariants in `src/simulation/invariant`; the mutants are defined in\n\
         `crates/store/core/src/store/mutation.rs`.\n\n{table}"
    )
}

/// Nobody is left to tell if standard output is gone.
fn say(text: &str) {
    drop(writeln!(std::io::stdout(), "{text}"));
}
