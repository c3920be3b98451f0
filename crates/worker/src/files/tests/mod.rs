//! Drives the pollers step by step on real files, and stores positions as the source runner does.

mod directory;
mod follow;
mod formats;
mod sink;

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    rc::Rc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};

use super::{
    directory::Directory,
    follow::{Follower, Mode},
    source::{Batch, Poller},
};
use crate::source::{CursorChange, Item, Resume};

const BYTES_MAX: usize = 10_000;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    File,
    Follow,
    Directory,
}

const KINDS: [Kind; 3] = [Kind::File, Kind::Follow, Kind::Directory];

#[derive(Clone, Default)]
struct Stored {
    position: Option<Bytes>,
    detail: Bytes,
    cursors: Rc<BTreeMap<String, Bytes>>,
    /// Stands for the message id: the number of restarts and of messages.
    id: (u32, u32),
}

/// A source that reads the file `log`, or its directory.
struct Run {
    kind: Kind,
    root: tempfile::TempDir,
    poller: Option<Box<dyn Poller>>,
    stored: Stored,
    /// What could be stored after each line.
    history: Vec<Stored>,
    warnings: String,
}

impl Run {
    fn new(kind: Kind) -> Self {
        let (root, stored) = (tempfile::tempdir().unwrap(), Stored::default());
        Self { kind, root, poller: None, stored, history: Vec::new(), warnings: String::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, data: impl AsRef<[u8]>) {
        fs::write(self.path(name), data).unwrap();
        self.settle(name);
    }

    /// Backdates a file, so that it counts as completely written.
    fn settle(&self, name: &str) {
        let time = SystemTime::now() - Duration::from_secs(3600);
        File::open(self.path(name)).unwrap().set_modified(time).unwrap();
    }

    fn append(&self, name: &str, data: impl AsRef<[u8]>) {
        writer(&self.path(name)).write_all(data.as_ref()).unwrap();
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).unwrap();
    }

    fn stop(&mut self) {
        self.poller = None;
    }

    fn poll(&mut self) -> io::Result<Batch> {
        let Stored { position, detail, .. } = self.stored.clone();
        let cursors = BTreeMap::clone(&self.stored.cursors).into_iter().collect();
        let resume = Resume { position, detail, cursors, number: u64::from(self.stored.id.1) };
        let log = self.path("log");
        let poller = self.poller.get_or_insert_with(|| match self.kind {
            Kind::File => Box::new(Follower::new(log, Mode::File, BYTES_MAX, &resume).unwrap()),
            Kind::Follow => Box::new(Follower::new(log, Mode::Follow, BYTES_MAX, &resume).unwrap()),
            Kind::Directory => {
                Box::new(Directory::new(self.root.path().into(), BYTES_MAX, &resume).unwrap())
            }
        });
        let mut batch = Batch::default();
        poller.poll(&mut batch).map(|()| batch)
    }

    /// All available lines, joined by spaces. A rejected one is `!`.
    fn read(&mut self) -> String {
        let (mut lines, mut idle) = (Vec::new(), 0);
        for _ in 0..10_000 {
            let batch = self.poll().unwrap();
            idle = if batch.has_more || !batch.items.is_empty() { 0 } else { idle + 1 };
            self.warnings.extend(batch.warnings);
            lines.extend(batch.items.into_iter().filter_map(|item| self.store(item)));
            if idle == 2 {
                return lines.join(" ");
            }
        }
        panic!("the source never becomes idle");
    }

    fn store(&mut self, item: Item) -> Option<String> {
        let restarts = self.stored.id.0 + u32::from(matches!(item, Item::Restart { .. }));
        let is_skipped = matches!(item, Item::Progress { .. });
        let (position, detail, line) = match item {
            Item::Message { record, detail, .. } => {
                (record.position, detail, Some(String::from_utf8(record.data.into()).unwrap()))
            }
            Item::Rejected { record, detail, why } => {
                assert!(record.data.len() <= 1024);
                self.warnings += &why;
                (record.position, detail, Some("!".to_owned()))
            }
            Item::Cursors(changes) => {
                let cursors = Rc::make_mut(&mut self.stored.cursors);
                for change in changes {
                    match change {
                        CursorChange::Put { name, value } => cursors.insert(name, value),
                        CursorChange::Delete { name } => cursors.remove(&name),
                    };
                }
                return None;
            }
            Item::Restart { position, detail }
            | Item::Commit { position, detail }
            | Item::Progress { position, detail } => (position, detail, None),
        };
        let id = (restarts, self.stored.id.1 + u32::from(line.is_some() || is_skipped));
        self.stored =
            Stored { position: Some(position), detail, cursors: self.stored.cursors.clone(), id };
        line.inspect(|_| self.history.push(self.stored.clone()))
    }

    /// As if the worker was killed when only the lines up to this index were finished.
    fn crash_after(&mut self, index: usize) {
        self.stored = self.history[index].clone();
        self.stop();
    }

    #[track_caller]
    fn assert_warned(&self, text: &str) {
        assert!(self.warnings.contains(text), "{:?}: {:?}", self.kind, self.warnings);
    }
}

fn writer(path: &Path) -> File {
    File::options().create(true).append(true).open(path).unwrap()
}

fn gzip(data: impl AsRef<[u8]>) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data.as_ref()).unwrap();
    encoder.finish().unwrap()
}

/// Lets the file system's coarse clock advance.
fn tick() {
    std::thread::sleep(Duration::from_millis(20));
}

#[test]
fn other_content_is_read_from_the_start_despite_the_same_inode_and_header() {
    let header = "h".repeat(9000);
    for (kind, stops) in KINDS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        for new in ["3", "3 4", "3 4 5"] {
            let mut run = Run::new(kind);
            run.write("log", format!("{header}\n1\n2\n"));
            run.read();
            if stops {
                run.crash_after(0);
            }
            run.write("log", format!("{header}\n{}\n", new.replace(' ', "\n")));
            assert_eq!(run.read().replace(&header, "h"), format!("h {new}"), "{kind:?} {stops}");
            assert_eq!(run.stored.id.0, 1, "fresh ids");
            run.assert_warned("log: truncated or replaced");
        }
    }
}

#[test]
fn a_copy_on_another_machine_continues_with_the_same_ids() {
    for kind in KINDS {
        let mut run = Run::new(kind);
        run.write("log", "1\n2\n");
        run.read();
        run.crash_after(0);
        run.root = tempfile::tempdir().unwrap();
        run.write("log", "1\n2\n3\n");
        assert_eq!((run.read().as_str(), run.stored.id), ("2 3", (0, 3)), "{kind:?}");
        // As rsync updates it.
        run.write(".new", "1\n2\n3\n4\n");
        run.rename(".new", "log");
        assert_eq!((run.read().as_str(), run.warnings.as_str()), ("4", ""), "{kind:?}");
    }
}

#[test]
fn a_missing_path_is_an_error_and_keeps_the_offset() {
    for kind in KINDS {
        let mut run = Run::new(kind);
        run.write("log", "1\n");
        run.read();
        run.stop();
        fs::remove_dir_all(run.root.path()).unwrap();
        assert!((0..3).any(|_| run.poll().is_err()), "{kind:?}");
        fs::create_dir(run.root.path()).unwrap();
        run.write("log", "1\n2\n");
        assert_eq!(run.read(), "2", "{kind:?}");
    }
}

#[test]
fn an_offset_without_a_fingerprint_is_trusted_at_the_end_of_a_line() {
    for kind in KINDS {
        for (offset, expected, restarts) in
            [(3, "22", 0), (6, "", 0), (4, "11 22", 1), (9, "11 22", 1)]
        {
            let mut run = Run::new(kind);
            run.write("earlier", "0\n");
            run.write("log", "11\n22\n");
            let name = if kind == Kind::Directory { " log" } else { "" };
            run.stored.position = Some(format!("{offset}{name}").into());
            assert_eq!(
                (run.read().as_str(), run.stored.id.0.min(1)),
                (expected, restarts),
                "{kind:?}"
            );
            assert_eq!(run.stored.position, Some(format!("6{name}").into()));
            run.stop();
            assert_eq!(run.read(), "");
        }
    }
}

#[test]
fn an_unterminated_line_waits_for_its_writer() {
    for kind in [Kind::File, Kind::Directory] {
        let mut run = Run::new(kind);
        let mut file = writer(&run.path("log"));
        file.write_all(b"1\n2").unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(60)).unwrap();
        assert_eq!(run.read(), "1");
        run.assert_warned("stalled");
        file.write_all(b"2\n3").unwrap();
        assert_eq!(run.read(), "22");
        run.stop();
        run.settle("log");
        assert_eq!(run.read(), "3");
        run.append("log", "\r\n4\n");
        assert_eq!(run.read(), "4", "a late terminator is not an empty line");
    }
}
