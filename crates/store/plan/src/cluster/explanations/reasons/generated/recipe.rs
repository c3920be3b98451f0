//! Draws the description of a cluster from a seed: one set, its workers, and what has happened to them.

/// A set, its first workers, and the events after its partitions were placed.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recipe {
    pub(crate) partitions: u32,
    pub(crate) requires_ssd: bool,
    /// Whether each partition needs one named GPU of its worker.
    pub(crate) needs_gpu: bool,
    /// The capacity of a pool from which each partition needs one licence.
    pub(crate) licences: Option<u64>,
    pub(crate) has_restart_grace: bool,
    pub(crate) workers: Vec<Machine>,
    /// The number of workers of another set, to which this one sends.
    pub(crate) peers: u32,
    pub(crate) events: Vec<Event>,
}

/// What a worker declares.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Machine {
    pub(crate) capacity: Option<u32>,
    pub(crate) has_ssd: bool,
    pub(crate) gpus: u32,
}

/// Workers and partitions are given by number. An event that the cluster rejects has no effect.
#[derive(Debug, Clone)]
pub(crate) enum Event {
    /// The cooldowns of all partitions end.
    Age,
    /// The owners report these loads, by partition.
    Loads(Vec<u64>),
    Join(Machine, Standing),
    Pin(u32),
    PinAlone {
        partition: u32,
        worker: u32,
    },
    /// The links from this worker to the other set break.
    Cut(u32),
    /// A planned move of this partition fails, and its next load hangs.
    FailMove {
        partition: u32,
        worker: u32,
    },
    Drain(u32),
    Kill(u32),
    Maintenance,
    DisableBalancer,
}

/// How the balancer regards a worker that has joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Owed,
    Settled,
    Unstable,
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u32) -> u32 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        u32::try_from((mixed ^ (mixed >> 31)) % u64::from(end.max(1))).unwrap()
    }

    fn chance(&mut self, percent: u32) -> bool {
        self.below(100) < percent
    }

    fn machine(&mut self) -> Machine {
        Machine {
            capacity: self.chance(35).then(|| 1 + self.below(4)),
            has_ssd: self.chance(60),
            gpus: self.below(4),
        }
    }
}

impl Recipe {
    pub(crate) fn draw(seed: u64) -> Self {
        let mut random = Random(seed);
        let partitions = 2 + random.below(9);
        let mut workers = if random.chance(5) { 0 } else { 1 + random.below(3) };
        let mut recipe = Self {
            partitions,
            requires_ssd: random.chance(25),
            needs_gpu: random.chance(25),
            licences: random.chance(25).then(|| u64::from(1 + random.below(partitions))),
            has_restart_grace: random.chance(40),
            workers: (0..workers).map(|_| random.machine()).collect(),
            peers: 1 + random.below(2),
            events: Vec::new(),
        };

        let events = &mut recipe.events;
        if random.chance(40) {
            events.push(Event::Age);
        }
        if random.chance(50) {
            let loads = (0..partitions).map(|_| u64::from(1 + random.below(4)) * 250_000);
            events.push(Event::Loads(loads.collect()));
        }
        for _ in 0..random.below(3) {
            let standings =
                [Standing::Owed, Standing::Settled, Standing::Settled, Standing::Unstable];
            events.push(Event::Join(random.machine(), standings[random.below(4) as usize]));
            workers += 1;
        }
        for _ in 0..random.below(3) {
            events.push(Event::Pin(random.below(partitions)));
        }

        let mut maybe = |percent, event: fn(u32, u32) -> Event| {
            if random.chance(percent) {
                events.push(event(random.below(partitions), random.below(workers)));
            }
        };
        maybe(20, |partition, worker| Event::PinAlone { partition, worker });
        maybe(25, |_, worker| Event::Cut(worker));
        maybe(25, |partition, worker| Event::FailMove { partition, worker });
        maybe(15, |_, worker| Event::Drain(worker));
        maybe(30, |_, worker| Event::Kill(worker));
        maybe(15, |_, worker| Event::Kill(worker));
        maybe(20, |_, _| Event::Maintenance);
        maybe(10, |_, _| Event::DisableBalancer);
        recipe
    }
}
