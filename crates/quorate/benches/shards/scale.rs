//! How the cost of a service grows with its copies, each of which replicates every write.

use anyhow::Result;
use quorate::store::Role;

use crate::{Figures, copy::now, fleet::Fleet, load};

const SIZES: [usize; 2] = [5, 50];

pub(crate) async fn measure() -> Result<Figures> {
    let mut figures = Figures::new();
    for copies in SIZES {
        let of_size = measure_with(copies).await?.into_iter();
        figures.extend(of_size.map(|(name, value)| (format!("{copies} copies: {name}"), value)));
    }
    Ok(figures)
}

async fn measure_with(copies: usize) -> Result<Figures> {
    let mut figures = Figures::new();
    let mut note = |name: &str, value: f64| figures.push((name.to_owned(), value));
    let mut fleet = Fleet::new(copies)?;
    (0..copies).try_for_each(|copy| fleet.start(copy))?;
    fleet.all_serve().await?;
    let leader = fleet.find(Role::Leader).await?;
    let learner = fleet.find(Role::Learner).await?;

    let idle = fleet.idle_percent().await?;
    for (role, copy) in [("the leader", leader), ("a learner", learner)] {
        note(&format!("idle CPU of {role}, % of a core"), idle[copy]);
    }

    let writer = fleet.client(leader)?;
    let reader = fleet.client(learner)?;
    for tasks in [1, 64] {
        let writing = load::write(&writer, &reader, tasks);
        let ((writes, took), cpu) = fleet.cpu_during(writing).await?;
        note(&format!("writes/s, {tasks} at a time"), writes as f64 / took.as_secs_f64());
        note(
            &format!("the leader's CPU per write, {tasks} at a time, µs"),
            1e6 * cpu[leader] / writes as f64,
        );
    }

    let began = now();
    fleet.restart_each().await?;
    fleet.all_serve().await?;
    note("rolling restart, s", now() - began);
    note("changes of owner in it", fleet.gaps_since(began)?.len() as f64);
    note("longest time unserved in it, ms", 1e3 * fleet.longest_gap_since(began)?);
    fleet.kill_all().await?;
    Ok(figures)
}
