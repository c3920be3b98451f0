//! A program that changes the names of the set, one change after the other.

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use quorate::Client;
use quorate_core::{Name, ShardSetOptions, fixtures::name};
use quorate_proto::Reason;
use quorate_testkit::SimProgram;
use tokio::time::sleep;

use crate::world::{NAMES, SET, World};

/// It outlasts every outage, so the library does the retries.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Editor {
    world: World,
    program: SimProgram,
    client: Client,
    set: Name,
}

impl Editor {
    pub(crate) fn new(world: &World, program: SimProgram) -> Self {
        Self { world: world.clone(), client: program.connect(), program, set: name(SET) }
    }

    /// Makes random changes until the faults end.
    pub(crate) async fn run(self) -> Self {
        while !self.world.is_calm() {
            if self.world.fault("the editor's responses are lost", 10) {
                self.lose_responses(self.world.millis(0..4_000));
            }
            self.change().await;
            sleep(self.world.millis(0..3_000)).await;
        }
        self
    }

    async fn change(&self) {
        let few = self.draw_names(20);
        match self.world.draw(0..20) {
            0..=4 => self.add(&few).await,
            5..=8 => self.remove(&few).await,
            9..=14 => {
                self.world.count("remove names and add them again");
                self.remove(&few).await;
                sleep(self.world.millis(0..2) * self.world.draw(0..1_000)).await;
                self.add(&few).await;
            }
            15..=18 => self.sync(&self.draw_names(70)).await,
            _ => {
                self.delete().await;
                sleep(self.world.millis(0..2) * self.world.draw(0..5_000)).await;
                self.create().await;
                self.sync(&self.draw_names(70)).await;
            }
        }
    }

    pub(crate) async fn create(&self) {
        let call = self.client.create_named_shard_set(&self.set, ShardSetOptions::default());
        self.world.accept("create the set", call.timeout(TIMEOUT).await);
    }

    async fn delete(&self) {
        self.world.set_names(BTreeSet::new());
        let call = self.client.delete_shard_set(&self.set).force();
        match call.timeout(TIMEOUT).await {
            // The retry of a request whose response was lost.
            Err(error) if error.reason() == Some(Reason::NotFound) => {}
            outcome => drop(self.world.accept("delete the set", outcome)),
        }
    }

    pub(crate) async fn add(&self, names: &BTreeSet<String>) {
        self.world.set_names(&self.world.names() | names);
        let outcome = self.client.add_shards(&self.set, names).timeout(TIMEOUT).await;
        self.check_count("add names", outcome.map(|changed| changed.value.count));
    }

    pub(crate) async fn remove(&self, names: &BTreeSet<String>) {
        self.world.set_names(&self.world.names() - names);
        let outcome = self.client.remove_shards(&self.set, names).timeout(TIMEOUT).await;
        self.check_count("remove names", outcome.map(|changed| changed.value.count));
    }

    pub(crate) async fn sync(&self, names: &BTreeSet<String>) {
        self.world.set_names(names.clone());
        let outcome = self.client.sync_shards(&self.set, names).force().timeout(TIMEOUT).await;
        self.check_count("sync names", outcome.map(|changed| changed.value.count));
    }

    fn check_count(&self, what: &'static str, outcome: Result<u32, impl Debug>) {
        let names = self.world.names();
        if let Some(count) = self.world.accept(what, outcome)
            && count as usize != names.len()
        {
            self.world.violation("a count is wrong", &format!("{what}: {count} for {names:?}"));
        }
    }

    /// Returns one name, and each other with this chance.
    fn draw_names(&self, percent: u32) -> BTreeSet<String> {
        let others = NAMES.into_iter().filter(|_| self.world.draw(0..100) < percent);
        let one = self.world.draw_partition().name().into_owned();
        others.map(str::to_owned).chain([one]).collect()
    }

    fn lose_responses(&self, time: Duration) {
        let program = self.program.clone();
        program.lose_responses();
        tokio::spawn(async move {
            sleep(time).await;
            program.heal();
        });
    }
}
