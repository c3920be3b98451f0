//! Stored data: a data directory that a crash left, and a backup, open whole.
//!
//! They hold every kind of record, a kept reply, history, and log entries after the last checkpoint.
//! The lists have what the released binary said of them, record by record, and the hash of the whole
//! state, which covers what no command shows.

use std::{
    fs::{self, File},
    io::{Read as _, copy},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use quorate_core::{MemberId, SessionId};
use quorate_proto::v1::{self, store_service_client::StoreServiceClient};
use quorate_storage::internal::read_contents;
use quorate_tests::calls::{self, Coordinator, timed};
use serde_json::{Value, json};

use crate::stored::{Release, answers, member::Member};

/// The data directory, a `.gz` for each file.
pub(crate) const DATA: &str = "data";
/// The backup, packed.
pub(crate) const BACKUP: &str = "backup.quorate";
/// What is in the data directory.
pub(crate) const STORED: &str = "stored.txt";
/// What is in the backup, and in a cluster restored from it.
pub(crate) const RESTORED: &str = "restored.txt";

pub(crate) const REMEDY: &str = "an old shape on disk must still be read, and mean what it meant: decode what is \
    missing as its default, put new kinds, fields and variants last, and keep the hash of what has \
    none of them.";

#[test]
#[ignore = "slow"]
fn a_released_data_directory_opens_whole() -> Result<()> {
    Release::each(&Release::ALL, |release| {
        let stored = release.read(STORED)?;
        answers::compare(&open_as_recorded(release).context(REMEDY)?, &stored)?;
        let stopped = Member::prepare()?;
        unpack_data(release, &stopped)?;
        compare_state(&stopped.folder().join(DATA), &stored)
    })
}

#[tokio::test]
#[ignore = "slow"]
async fn a_released_session_goes_on() -> Result<()> {
    for release in Release::ALL {
        let member = open(release)?;
        // The last request of the session is sent again: its reply is there, and nothing is written.
        let sessions = member.run("session list")?.json()?;
        let id = sessions[0]["id"].as_str().and_then(SessionId::parse).context("a session")?;
        let written = member.run("kv get once/2")?.json()?;
        let coordinator = calls::connect(MemberId(1), member.client())?;
        put_once(&coordinator, id.into(), 2).await?;
        assert_eq!(member.run("kv get once/2")?.json()?, written, "a request was applied twice");
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn a_released_backup_is_restored() -> Result<()> {
    Release::each(&Release::ALL, |release| {
        let lists = release.read(RESTORED)?;
        let (offline, online) = offline_and_online(&lists)?;
        let mut member = Member::prepare()?;
        let stopped = Member::prepare()?;
        for member in [&member, &stopped] {
            unpack(&release.path(BACKUP), &member.folder().join(BACKUP))?;
            answers::compare(member, offline)?;
        }
        member.start()?;
        answers::compare(&member, online)?;
        // Later releases recorded the hash after a memory report, whose time is part of it.
        if release.is_version_0_1() {
            compare_state(&stopped.folder().join(DATA), online)?;
        }
        Ok(())
    })
}

#[test]
fn an_offline_backup_leaves_a_directory_of_the_first_layout_unconverted() -> Result<()> {
    let member = Member::prepare()?;
    unpack_data(Release::ALL[0], &member)?;
    let files = ["durability", "journal", "log/db", "state/db"];
    let read = || files.map(|file| fs::read(member.folder().join(DATA).join(file)).ok());
    let before = read();
    assert!(before.iter().all(Option::is_some));

    member.succeed(&format!("snapshot save --data-dir {DATA} {BACKUP}"))?;
    assert!(read() == before, "the old release could no longer open its data");
    member.succeed(&format!("snapshot inspect {BACKUP}"))?;
    Ok(())
}

/// Compares the feature level and the state hash of a data directory with the `status` in `list`.
///
/// A coordinator raises the level and writes by itself soon after its start, which changes the hash. So
/// the checkpoint is loaded and the log applied here, without one.
pub(crate) fn compare_state(dir: &Path, list: &str) -> Result<()> {
    let (_, status) = list.split_once("$ status\n").context("the list has a status")?;
    let status: Value = serde_json::from_str(status.lines().next().unwrap_or_default())?;
    let contents = tokio::runtime::Runtime::new()?.block_on(read_contents(dir)).context(REMEDY)?;
    let state = contents.context("the directory has no member")?.state;

    let found =
        [("level", json!(state.level().get())), ("state_hash", json!(state.hash().to_string()))];
    for (field, is) in found {
        if let Some(was) = status.get(field) {
            ensure!(*was == is, "{field} is {is}, was {was}: {REMEDY}");
        }
    }
    Ok(())
}

/// The commands before and after the restored member is started: `status` is the first of these.
pub(crate) fn offline_and_online(list: &str) -> Result<(&str, &str)> {
    let at = list.find("$ status").context("a restored member is asked for its status")?;
    Ok(list.split_at(at))
}

/// Starts a coordinator on the data directory of a release.
fn open(release: Release) -> Result<Member> {
    let mut member = Member::prepare()?;
    unpack_data(release, &member)?;
    member.start()?;
    Ok(member)
}

/// The same at the time of the recording, when none of its history has expired.
fn open_as_recorded(release: Release) -> Result<Member> {
    let mut member = Member::prepare()?;
    unpack_data(release, &member)?;
    member.start_at(release.recorded_ms)?;
    Ok(member)
}

/// A write with a serial, which acknowledges the one before; so the reply to the last one is kept. Each is
/// of an entry that ends with the session.
pub(crate) async fn put_once(
    coordinator: &Coordinator,
    session: v1::SessionId,
    serial: u64,
) -> Result<()> {
    let context = v1::WriteContext {
        session: Some(session),
        serial,
        acknowledged: serial - 1,
        ..v1::WriteContext::default()
    };
    let key = v1::Key { kind: v1::Kind::Entry.into(), key: format!("once/{serial}").into() };
    let request = v1::PutRequest {
        key: Some(key),
        value: "written once".into(),
        return_previous: true,
        session: Some(session),
        context: Some(context),
    };
    StoreServiceClient::new(coordinator.channel()).put(timed(request)).await?;
    Ok(())
}

/// Lays the data directory where a member has it.
pub(crate) fn unpack_data(release: Release, member: &Member) -> Result<()> {
    unpack(&release.path(DATA), &member.folder().join(DATA))
}

/// Writes what a packed file, or a folder of such files, holds.
pub(crate) fn unpack(packed: &Path, to: &Path) -> Result<()> {
    if !packed.is_dir() {
        let packed = File::open(gz(packed))?;
        copy(&mut GzDecoder::new(packed), &mut File::create(to)?)?;
        return Ok(());
    }
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(packed)? {
        let path = entry?.path();
        let path = if path.is_dir() { path } else { path.with_extension("") };
        unpack(&path, &to.join(path.file_name().context("a file has a name")?))?;
    }
    Ok(())
}

/// Packs a file, or each file of a folder; empty folders are left out.
pub(crate) fn pack(from: &Path, packed: &Path) -> Result<()> {
    if from.is_dir() {
        if packed.exists() {
            fs::remove_dir_all(packed)?;
        }
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            pack(&entry.path(), &packed.join(entry.file_name()))?;
        }
        return Ok(());
    }
    fs::create_dir_all(packed.parent().context("a packed file is in a folder")?)?;
    let mut bytes = Vec::new();
    File::open(from)?.read_to_end(&mut bytes)?;
    let mut to = GzEncoder::new(File::create(gz(packed))?, Compression::best());
    copy(&mut bytes.as_slice(), &mut to)?;
    to.finish()?;
    Ok(())
}

fn gz(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".gz");
    name.into()
}
