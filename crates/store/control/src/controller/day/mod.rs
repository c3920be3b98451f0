//! Simulation of a network under varying load, with simulated workers and the controllers at the
//! settings of a new cluster.
//!
//! ```text
//! load -> workers: flow, reports -> state -> leader: assigner, scaler, partitioner, balancer -> state -> workers
//! ```
//!
//! For comparison, the same load also runs with fixed instance counts. The results are the table in
//! docs/dataflow/scaling.md and the chart docs/dataflow/day.svg; `UPDATE_GOLDEN=1` regenerates both.

#![expect(
    clippy::cast_possible_truncation,
    reason = "rates and times of a simulation are far from the bounds of their types"
)]

mod cluster;
mod drawing;
mod flow;
mod leader;
mod load;

use std::fmt::Write as _;

use self::{
    cluster::Cluster,
    flow::{Flow, Power, needed},
    leader::{Changes, Leader},
    load::{LOADS, Load},
};

/// A message that waits longer than this many seconds counts as late.
const LATE_S: f64 = 10.0;
const HOUR_S: f64 = 3_600.0;

/// The measurements of one simulation run.
#[derive(Debug, Default)]
struct Course {
    /// Instance-hours used, and how many of them exceeded what the load needed.
    given: f64,
    spare: f64,
    /// Total time during which messages were late, and the longest delay, in seconds.
    late_s: u32,
    longest_s: f64,
    /// Per minute: instances running, instances needed and message delay.
    minutes: Vec<(u32, u32, f64)>,
}

impl Course {
    fn note(&mut self, load: &Load, second: u64, instances: u32, flow: &Flow) {
        let delay_s = flow.delay_s(load, second);
        let needed = needed(load, second, (load.rate)(second), 1.0).iter().sum();
        self.given += f64::from(instances) / HOUR_S;
        self.spare += f64::from(instances.saturating_sub(needed)) / HOUR_S;
        self.late_s += u32::from(delay_s > LATE_S);
        self.longest_s = self.longest_s.max(delay_s);
        if second.is_multiple_of(60) {
            self.minutes.push((instances, needed, delay_s));
        }
    }
}

/// Simulates `load` with the leader's controllers.
fn followed(load: &Load) -> (Course, Changes) {
    let (mut cluster, mut leader, mut course) =
        (Cluster::new(), Leader::default(), Course::default());
    for second in 0..load.seconds {
        leader.look(&mut cluster.state, second);
        let instances = cluster.second(load, second);
        course.note(load, second, instances, &cluster.flow);
    }
    assert_eq!(cluster.state.check(), Ok(()));
    (course, leader.changes)
}

/// Simulates `load` with a fixed number of instances, sized for `rate`.
fn fixed(load: &Load, rate: f64) -> Course {
    let (mut flow, mut course) = (Flow::default(), Course::default());
    let instances = needed(load, 0, rate, 1.0);
    let powers = instances.map(|instances| Power { instances, speed: load.speed });
    for second in 0..load.seconds {
        flow.run(load, second, &powers);
        course.note(load, second, instances.iter().sum(), &flow);
    }
    course
}

/// Step size (messages per second) and number of steps in the search for a fixed size.
const STEP: f64 = 25.0;
const STEPS_MAX: u32 = 256;

/// Returns the smallest rate whose fixed size satisfies `is_enough`, by binary search.
fn first(load: &Load, is_enough: impl Fn(&Course) -> bool) -> f64 {
    let (mut few, mut many) = (0, STEPS_MAX);
    while many - few > 1 {
        let between = few.midpoint(many);
        match is_enough(&fixed(load, f64::from(between) * STEP)) {
            true => many = between,
            false => few = between,
        }
    }
    f64::from(many) * STEP
}

/// A load scenario with its autoscaled and fixed-size runs.
struct Outcome {
    load: Load,
    followed: Course,
    changes: Changes,
    /// The smallest fixed size whose messages are late for no longer than with autoscaling.
    as_punctual: Course,
    /// The largest fixed size that uses no more instance-hours than autoscaling.
    as_large: Course,
}

impl Outcome {
    fn of(load: Load) -> Self {
        let (followed, changes) = followed(&load);
        let as_punctual = first(&load, |course| course.late_s <= followed.late_s);
        let larger = first(&load, |course| course.given > followed.given);
        let as_large = fixed(&load, larger - STEP);
        Self { load, followed, changes, as_punctual: fixed(&load, as_punctual), as_large }
    }
}

/// The start of the table header in docs/dataflow/scaling.md.
const HEAD: &str = "| load | late, s |";

fn table(outcomes: &[Outcome]) -> String {
    let mut text = format!(
        "{HEAD} longest wait, s | instance-hours | not needed of them | instances changed | splits, merges, moves | fixed, late no longer: \
         instance-hours | fixed, no more instance-hours: late, s |\n\
         | --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: | ---: |\n",
    );
    for Outcome { load, followed, changes, as_punctual, as_large } in outcomes {
        writeln!(
            text,
            "| {} | {} | {:.0} | {:.0} | {:.0} | {} | {} | {:.0} | {} |",
            load.name,
            followed.late_s,
            followed.longest_s,
            followed.given,
            followed.spare,
            changes.scaled,
            changes.moved,
            as_punctual.given,
            as_large.late_s,
        )
        .expect("a String takes everything");
    }
    text
}

#[test]
#[ignore = "slow"]
fn a_network_follows_its_load_better_than_any_fixed_size() {
    let outcomes: Vec<_> = LOADS.into_iter().map(Outcome::of).collect();
    let table = table(&outcomes);
    for Outcome { load, followed, changes, as_punctual, as_large } in &outcomes {
        assert!(followed.given < as_punctual.given, "{}:\n{table}", load.name);
        assert!(followed.late_s < as_large.late_s, "{}:\n{table}", load.name);
        assert!(changes.moved <= 4, "{} is restless:\n{table}", load.name);
        let (.., delay_s) = followed.minutes.last().expect("it took minutes");
        assert!(*delay_s < 5.0, "{}: {delay_s} s to wait at the end", load.name);
    }
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/dataflow");
    let (page, picture) = (docs.join("scaling.md"), docs.join("day.svg"));
    let drawing = drawing::draw(&outcomes);
    let told = std::fs::read_to_string(&page).expect("the page and its drawing are files");
    if std::env::var("UPDATE_GOLDEN").is_ok() {
        let (before, rest) = told.split_once(HEAD).expect("the page has the table");
        let (_, after) = rest.split_once("\n\n").expect("something follows the table");
        std::fs::write(&page, format!("{before}{table}\n{after}"))
            .expect("the page and its drawing are files");
        std::fs::write(&picture, &drawing).expect("the page and its drawing are files");
    }
    let told = std::fs::read_to_string(&page).expect("the page and its drawing are files");
    assert!(told.contains(&table), "docs/dataflow/scaling.md has another table than\n{table}");
    let drawn = std::fs::read_to_string(&picture).expect("the page and its drawing are files");
    assert!(
        drawn == drawing,
        "docs/dataflow/day.svg is of another course: UPDATE_GOLDEN=1 makes it"
    );
}
