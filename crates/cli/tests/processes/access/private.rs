//! Data directories and backups are private to their owner, whatever the umask.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    process::Command,
};

use crate::harness::Cluster;

/// The command, with a umask that hides nothing.
fn permissive() -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", "umask 0; exec \"$0\" \"$@\"", env!("CARGO_BIN_EXE_quorate")]);
    command
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[track_caller]
fn assert_entries_are_private(dir: &Path) {
    // A running coordinator renames temporary files.
    let entries = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let entries: Vec<_> = entries.filter_map(|it| Some((it.path(), it.metadata().ok()?))).collect();
    assert!(entries.len() > 2, "{entries:?}");
    for (path, metadata) in entries {
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "{}", path.display());
    }
}

#[test]
#[ignore = "slow"]
fn new_data_is_private_and_existing_directories_keep_their_mode() {
    let cluster = Cluster::start_from(permissive(), &["--base-port", "0"]);
    let dir = cluster.dir();
    let run = |line: &str| {
        let mut command = permissive();
        command.current_dir(dir).env("QUORATE_ENDPOINTS", &cluster.endpoints);
        let ran = command.args(line.split(' ')).output().unwrap();
        assert!(ran.status.success(), "{line}: {ran:?}");
    };
    assert_eq!(mode(&dir.join("node1")), 0o700);
    assert_entries_are_private(&dir.join("node1"));

    fs::write(dir.join("backup.part"), "left by an interrupted save").unwrap();
    run("snapshot save backup --timeout 60s");
    assert_eq!(mode(&dir.join("backup")), 0o600);

    fs::create_dir(dir.join("existing")).unwrap();
    fs::set_permissions(dir.join("existing"), Permissions::from_mode(0o755)).unwrap();
    for (name, expected) in [("parent/new", 0o700), ("existing", 0o755)] {
        run(&format!("snapshot restore backup --config node1.toml --data-dir {name}"));
        assert_eq!(mode(&dir.join(name)), expected, "{name}");
        assert_entries_are_private(&dir.join(name));
    }
    assert_eq!(mode(&dir.join("parent")), 0o777);
}
