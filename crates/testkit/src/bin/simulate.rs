//! Simulates clusters under faults, one for each seed, and tells which invariants did not hold.
//!
//! Every seed runs on a thread of its own; a part of them runs twice, and must take the same course.

use std::{
    io::{IsTerminal as _, Write},
    num::NonZeroUsize,
    process::ExitCode,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use clap::{Parser, ValueEnum as _};
use quorate_testkit::{
    internal::{FaultKind, Variation, run_apart_with},
    repeats,
    simulation::{Report, Simulation},
};

/// Simulates clusters under faults in simulated time, and checks what clients saw.
#[derive(Debug, Parser)]
#[command(name = "simulate", version, after_help = AFTER_HELP)]
struct Arguments {
    /// The number of seeds. For one particular seed, use --seeds 1 --from SEED.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// How long faults are made in each, in simulated seconds; at least 10.
    #[arg(long, value_name = "SECONDS", default_value_t = 120,
        value_parser = clap::value_parser!(u64).range(10..=86_400))]
    time: u64,
    /// How many members each cluster has, 3 to 9.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=9))]
    members: u64,
    /// Make only this kind of fault, to search it more deeply.
    #[arg(long, value_name = "KIND")]
    only: Option<FaultKind>,
    /// Give the programs only the address of a load balancer, which passes each connection to a random member.
    #[arg(long)]
    one_address: bool,
    /// How many run at a time [default: one for each core].
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// One in so many seeds runs twice, and must take the same course. 0: none.
    #[arg(long, default_value_t = 20)]
    repeat_every: u64,
    /// A line for every seed.
    #[arg(long)]
    verbose: bool,
}

const AFTER_HELP: &str = "\
Exit codes: 0 every invariant held, 1 one did not, 2 wrong usage. The last line is
verdict=valid|invalid seeds=N failed=N repeated=N diverged=N answered=N faults=N leaders=N told=N
It counts seeds that failed, ran twice, and differed the second time; then the calls that got a
response, injected faults, terms with a leader, and events that watches delivered. In a seed's line,
`repeated` counts resent writes, `kinds` the kinds of fault, and `trace` is a hash of all traffic.

Examples:
  simulate --seeds 1 --members 3 --time 10                   a first run, of a few seconds
  simulate --seeds 200 --time 120
  RUST_LOG=quorate=debug simulate --seeds 1 --from 4711      one seed, with Quorate's logs";

/// What all seeds did.
#[derive(Default)]
struct Total {
    failed: u64,
    repeated: u64,
    diverged: u64,
    answered: u64,
    faults: u64,
    leaders: u64,
    told: u64,
    done: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let filter = tracing_subscriber::EnvFilter::builder()
        .with_default_directive(tracing_subscriber::filter::LevelFilter::OFF.into())
        .from_env_lossy();
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    logs.with_ansi(std::io::stderr().is_terminal()).init();
    if !repeats() {
        eprintln!("built without --cfg tokio_unstable: seeds do not repeat their courses");
    }
    let jobs = arguments.jobs.or(thread::available_parallelism().ok()).map_or(1, Into::into);
    let (next, total) = (AtomicU64::new(0), Mutex::new(Total::default()));
    let began = Instant::now();
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| work(&arguments, &next, &total, began));
        }
    });
    let total = total.into_inner().unwrap_or_else(PoisonError::into_inner);
    let valid = total.failed == 0 && total.diverged == 0 && total.done == arguments.seeds;
    say(&format!(
        "verdict={} seeds={} failed={} repeated={} diverged={} answered={} faults={} leaders={} told={}",
        if valid { "valid" } else { "invalid" },
        total.done,
        total.failed,
        total.repeated,
        total.diverged,
        total.answered,
        total.faults,
        total.leaders,
        total.told,
    ));
    if valid { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn work(arguments: &Arguments, next: &AtomicU64, total: &Mutex<Total>, began: Instant) {
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= arguments.seeds {
            return;
        }
        let seed = arguments.from.wrapping_add(number);
        let report = simulate(arguments, seed);
        let twice =
            arguments.repeat_every > 0 && seed.is_multiple_of(arguments.repeat_every) && repeats();
        let again = twice.then(|| simulate(arguments, seed));
        let mut total = total.lock().unwrap_or_else(PoisonError::into_inner);
        total.add(arguments, seed, report, again);
        if total.done.is_multiple_of(50) && !arguments.verbose {
            let seconds = began.elapsed().as_secs();
            eprintln!("{} of {} seeds after {seconds} s", total.done, arguments.seeds);
        }
    }
}

fn simulate(arguments: &Arguments, seed: u64) -> Result<Report, String> {
    let length = Duration::from_secs(arguments.time);
    let variation = Variation { only: arguments.only, has_one_address: arguments.one_address };
    run_apart_with(Simulation { seed, length, members: arguments.members }, variation)
}

impl Total {
    fn add(
        &mut self,
        arguments: &Arguments,
        seed: u64,
        report: Result<Report, String>,
        again: Option<Result<Report, String>>,
    ) {
        self.done += 1;
        if let Some(again) = again {
            self.repeated += 1;
            if again != report {
                self.diverged += 1;
                say(&format!("seed {seed} took another course the second time:"));
                for report in [&report, &again] {
                    say(&format!("  {}", shown(report)));
                }
            }
        }
        if arguments.verbose {
            say(&shown(&report));
        }
        let violations = match &report {
            Ok(report) => {
                self.answered += report.answered;
                self.faults += report.faults;
                self.leaders += report.leaders;
                self.told += report.told;
                report
                    .violations
                    .iter()
                    .map(|it| format!("{}: {}", it.invariant, it.what))
                    .collect()
            }
            Err(error) => vec![error.clone()],
        };
        if violations.is_empty() {
            return;
        }
        self.failed += 1;
        say(&format!("seed {seed} failed:"));
        for violation in violations.iter().take(5) {
            say(&format!("  {violation}"));
        }
        let only = arguments.only.and_then(|kind| kind.to_possible_value());
        let only = only.map(|it| format!(" --only {}", it.get_name())).unwrap_or_default();
        let one_address = if arguments.one_address { " --one-address" } else { "" };
        say(&format!(
            "  again: {} --seeds 1 --from {seed} --time {} --members {}{only}{one_address}",
            // Another build may take another course.
            std::env::args().next().unwrap_or_default(),
            arguments.time,
            arguments.members
        ));
    }
}

fn shown(report: &Result<Report, String>) -> String {
    report.as_ref().map_or_else(Clone::clone, ToString::to_string)
}

/// Nobody is left to tell if standard output is gone.
fn say(line: &str) {
    drop(writeln!(std::io::stdout(), "{line}"));
}
