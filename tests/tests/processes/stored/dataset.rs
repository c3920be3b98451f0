//! The recorded files of one cluster: its data directory, its backup, and what the release showed of them.

use std::fs;

use anyhow::{Context as _, Result};

use crate::stored::{
    Release, answers,
    member::{CONFIG, Member},
    store::{self, BACKUP, DATA, REMEDY},
};

/// Names the files of a cluster.
///
/// | file | content |
/// | --- | --- |
/// | `NAME/` | the networks and programs, which all releases share |
/// | `COMMIT/NAME-data/` | the data directory that a crash left |
/// | `COMMIT/NAME-backup.quorate` | a backup from just before the crash |
/// | `COMMIT/NAME.txt` | commands with their responses; a restore keeps what precedes `status` |
#[derive(Debug, Clone, Copy)]
pub(crate) struct Dataset(pub(crate) &'static str);

impl Dataset {
    /// A member with the shared files and no data. Nothing runs.
    pub(crate) fn prepare(self) -> Result<Member> {
        Member::prepare_with(&[self.0])
    }

    /// Starts a coordinator on the data directory, at the time of the recording.
    pub(crate) fn open(self, release: Release) -> Result<Member> {
        let mut member = self.unpack(release)?;
        member.start_at(release.recorded_ms).context(REMEDY)?;
        member.wait_newest_level()?;
        Ok(member)
    }

    /// Fails unless a member from [`Dataset::open`] shows what the release showed, and the data has the same hash.
    pub(crate) fn compare(self, release: Release, member: &Member) -> Result<()> {
        let stored = release.read(&self.list())?;
        answers::compare(member, &stored).context(release.commit)?;
        let stopped = self.unpack(release)?;
        store::compare_state(&stopped.folder().join(DATA), &stored).context(release.commit)
    }

    /// Starts a coordinator from the backup. Fails unless it shows what a restore keeps.
    pub(crate) fn restore(self, release: Release) -> Result<Member> {
        let mut member = self.prepare()?;
        store::unpack(&release.path(&self.backup()), &member.folder().join(BACKUP))?;
        let restored = member.succeed(&format!(
            "snapshot restore {BACKUP} --config {CONFIG} --data-dir {DATA} --lease-wait 0s"
        ))?;
        let revision = restored.json()?[0]["revision"].clone();
        member.start()?;

        let stored = release.read(&self.list())?;
        let (kept, _) = stored.split_once("$ status").context("the list has a status")?;
        answers::compare(&member, &with_snapshots_at(kept, &revision)).context(release.commit)?;
        Ok(member)
    }

    /// Saves a backup, kills the coordinator, and records the backup and the data directory.
    pub(crate) fn store(self, release: Release, member: &mut Member) -> Result<()> {
        member.succeed(&format!("snapshot save {BACKUP}"))?;
        member.kill();
        store::pack(&member.folder().join(BACKUP), &release.path(&self.backup()))?;
        store::pack(&member.folder().join(DATA), &release.path(&self.data()))
    }

    /// Starts the coordinator again after [`Dataset::store`], and records its responses.
    pub(crate) fn record_answers(self, release: Release, member: &mut Member) -> Result<()> {
        member.start()?;
        let answers = answers::record(member, &release.read(&self.list())?)?;
        Ok(fs::write(release.path(&self.list()), answers)?)
    }

    fn unpack(self, release: Release) -> Result<Member> {
        let member = self.prepare()?;
        store::unpack(&release.path(&self.data()), &member.folder().join(DATA))?;
        Ok(member)
    }

    fn data(self) -> String {
        format!("{}-data", self.0)
    }

    fn backup(self) -> String {
        format!("{}-backup.quorate", self.0)
    }

    fn list(self) -> String {
        format!("{}.txt", self.0)
    }
}

/// Moves the snapshots of a list to the revision at which a restored cluster continues. Their records keep their revisions.
fn with_snapshots_at(list: &str, revision: &serde_json::Value) -> String {
    let mut moved = String::new();
    for line in list.lines() {
        match serde_json::from_str::<serde_json::Value>(line) {
            Ok(mut event) if event["type"] == "snapshot" || event["type"] == "snapshot_end" => {
                event["revision"] = revision.clone();
                moved += &event.to_string();
            }
            _ => moved += line,
        }
        moved.push('\n');
    }
    moved
}
