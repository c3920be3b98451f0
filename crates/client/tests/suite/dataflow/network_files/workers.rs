//! Files of hypothetical workers.

use std::path::Path;

use quorate_client::{SupposedWorker, dataflow::network_file::read_workers};
use quorate_core::{Name, Resources};

fn read(text: impl AsRef<[u8]>) -> Result<Vec<SupposedWorker>, String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("workers.toml");
    std::fs::write(&file, text).unwrap();
    read_workers(&file)
        .map_err(|error| error.to_string().replace(&format!("{}/", folder.path().display()), ""))
}

#[test]
fn the_shipped_file_is_read() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/workers.toml");
    let workers = read_workers(&file).unwrap();
    assert_eq!(workers.len(), 3);
    let cpu = Name::new(Resources::CPU_MILLIS).unwrap();
    assert!(workers.iter().all(|worker| worker.capacity.get(&cpu) > 0));
    assert!(workers.iter().all(|worker| worker.labels.contains_key("zone")));
}

#[test]
fn capacities_are_read_as_on_the_command_line() {
    let capacity = |text: &str| {
        let file = format!("[[workers]]\nname = \"a\"\ncapacity = {{ {text} }}");
        read(file).unwrap().remove(0).capacity
    };
    let stored = capacity("cpu_millis = 16000, memory_bytes = 34359738368");
    assert_eq!(capacity("cpu = 16, memory = \"32GiB\""), stored);
    let utf16 = "[[workers]]\r\nname = \"a\"\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    let saved: Vec<u8> = [0xff, 0xfe].into_iter().chain(utf16).collect();
    assert_eq!(read(saved).unwrap().len(), 1);
}

#[test]
fn what_is_wrong_is_named() {
    let said = |text: &str| read(text).unwrap_err();
    assert_eq!(said("workers = []"), "workers.toml:1:11: workers: must not be empty");
    let twice = "[[workers]]\nname = \"a\"\n[[workers]]\nname = \"a\"";
    assert_eq!(said(twice), "workers.toml:4:8: workers[1].name: a is already workers[0]");
    let with = |rest: &str| said(&format!("[[workers]]\nname = \"a\"\n{rest}"));
    let none =
        "workers.toml:3:12: workers[0].capacity: no amount may be 0; leave out what is not limited";
    assert_eq!(with("capacity = { gpu = 0 }"), none);
    assert!(with("cpu = 1").contains("workers[0].cpu: unknown key"));
    assert!(with("capacity = { cpu = -1 }").contains("must be at least 0, is -1"));
    assert!(said("[[workers]]\nname = \"a b\"").contains("workers[0].name: must match"));
}
