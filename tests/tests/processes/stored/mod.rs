//! What any release stored opens whole, and the work that it left unfinished continues.
//!
//! `tests/data/released/COMMIT` has data directories and backups that a release wrote, and lists of what its command
//! showed of them. Each module tests one recorded cluster. `record` adds a release.

mod answers;
mod checkpoints;
mod conversion;
mod crashes;
mod dataset;
mod dated;
mod holders;
mod http;
mod job;
mod member;
mod migration;
mod moves;
mod policies;
mod record;
mod rivals;
mod seeded;
mod shard_sets;
mod store;

use std::{fs, path::PathBuf};

use anyhow::{Context as _, Result};
use quorate_tests::pages::root;

/// What is kept of the releases.
fn data_dir() -> PathBuf {
    root().join("tests/data/released")
}

/// A release, named by its commit.
#[derive(Debug, Clone, Copy)]
struct Release {
    commit: &'static str,
    /// The feature level of its stored data.
    level: u8,
    /// A time shortly after its data was recorded, in milliseconds since 1970.
    recorded_ms: u64,
}

impl Release {
    /// Oldest first.
    const ALL: [Self; 7] = [
        Self { commit: "380bb4d", level: 5, recorded_ms: 1_797_618_800_000 },
        Self { commit: "0006497", level: 7, recorded_ms: 1_798_192_600_000 },
        Self { commit: "d95f194", level: 8, recorded_ms: 1_798_321_600_000 },
        Self { commit: "69d5f38e", level: 9, recorded_ms: 1_798_622_880_000 },
        Self { commit: "1f49dc37", level: 10, recorded_ms: 1_798_795_182_000 },
        Self { commit: "e9359c09", level: 11, recorded_ms: 1_799_036_052_000 },
        Self { commit: "9a7b2c49", level: 12, recorded_ms: 1_799_158_545_000 },
    ];
    /// The first release had no `worker run`.
    const WITH_WORKERS: &[Self] = Self::ALL.split_at(1).1;
    /// 0.2.0 added seeds, quotas, etcd's API, shards, timers and packed deduplication records.
    const WITH_SEEDS: &[Self] = Self::ALL.split_at(2).1;
    /// 0.3.0 added keys with a time to live, ownership policies and deployments.
    const WITH_POLICIES: &[Self] = Self::ALL.split_at(3).1;
    /// 0.4.0 added leases on named units, the status of partitions, links, standbys and resizes.
    const WITH_HOLDERS: &[Self] = Self::ALL.split_at(4).1;
    /// 0.5.0 added the gate, the archive of the history, operators' actions, jobs and stored rivalries.
    const WITH_GATE: &[Self] = Self::ALL.split_at(5).1;
    /// 0.6.0 added heartbeat workers, writes that a token fences, and commands for the options of shard sets.
    const WITH_HEARTBEATS: &[Self] = Self::ALL.split_at(6).1;

    /// Runs `test` for each of `releases`, and names the release in its error.
    fn each(releases: &[Self], test: impl Fn(Self) -> Result<()>) -> Result<()> {
        for &release in releases {
            test(release).with_context(|| format!("with the data of {}", release.commit))?;
        }
        Ok(())
    }

    fn is_version_0_1(self) -> bool {
        self.level < 8
    }

    fn path(self, name: &str) -> PathBuf {
        data_dir().join(self.commit).join(name)
    }

    fn read(self, name: &str) -> Result<String> {
        let path = self.path(name);
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))
    }
}
