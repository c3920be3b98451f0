//! What is released stays: whatever was used, called, typed or stored with a release works.
//!
//! Each module compares one kind of thing with what `tests/data/released/COMMIT` has of each release, and
//! a failure names what broke and what to do about it. `program` is compiled against the libraries: there
//! the compiler says what is missing. `record` adds a release.

mod answers;
mod dataset;
mod dated;
mod exceptions;
mod flags;
mod holders;
mod http;
mod interface;
mod job;
mod lines;
mod member;
mod metrics;
mod migration;
mod moves;
mod policies;
mod record;
mod rivals;
mod seeded;
mod settings;
mod store;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};

/// The root of the repository.
fn root() -> PathBuf {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    here.parent().expect("the tests package is one level below the root").to_path_buf()
}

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
    const ALL: [Self; 6] = [
        Self { commit: "380bb4d", level: 5, recorded_ms: 1_797_618_800_000 },
        Self { commit: "0006497", level: 7, recorded_ms: 1_798_192_600_000 },
        Self { commit: "d95f194", level: 8, recorded_ms: 1_798_321_600_000 },
        Self { commit: "69d5f38e", level: 9, recorded_ms: 1_798_622_880_000 },
        Self { commit: "1f49dc37", level: 10, recorded_ms: 1_798_795_182_000 },
        Self { commit: "e9359c09", level: 11, recorded_ms: 1_799_036_052_000 },
    ];
    /// The first release had neither `worker run` nor calls over HTTP.
    const WITH_WORKERS: &[Self] = Self::ALL.split_at(1).1;
    /// 0.2.0 added seeds, quotas, etcd's API, shards, timers and packed deduplication records.
    const WITH_SEEDS: &[Self] = Self::ALL.split_at(2).1;
    /// 0.3.0 added keys with a time to live, ownership policies and deployments.
    const WITH_POLICIES: &[Self] = Self::ALL.split_at(3).1;
    /// 0.4.0 added leases on named units, the status of partitions, links, standbys and resizes.
    const WITH_HOLDERS: &[Self] = Self::ALL.split_at(4).1;
    /// Exhaustive messages gained fields until 0.4.0, so struct literals are checked from that release on.
    const WITH_LITERALS: &[Self] = Self::ALL.split_at(4).1;
    /// 0.5.0 added the gate, the archive of the history, operators' actions, jobs and stored rivalries.
    const WITH_GATE: &[Self] = Self::ALL.split_at(5).1;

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

    /// Reads a list with one `NAME = VALUE` per line.
    fn items(self, list: &str) -> Result<BTreeMap<String, String>> {
        let item = |line: &str| {
            let (name, value) =
                line.split_once(" = ").with_context(|| format!("{list}: {line}"))?;
            Ok((name.to_owned(), value.to_owned()))
        };
        self.read(list)?.lines().map(item).collect()
    }

    /// Writes what [`Release::items`] reads.
    fn write(self, list: &str, items: &BTreeMap<String, String>) -> Result<()> {
        let text: String =
            items.iter().map(|(name, value)| format!("{name} = {value}\n")).collect();
        Ok(fs::write(self.path(list), text)?)
    }
}
