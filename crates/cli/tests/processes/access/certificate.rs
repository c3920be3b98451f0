//! `certificate`: files that fit each other, and that only their owner can read where they are secret.

use std::{fs, os::unix::fs::PermissionsExt as _};

use quorate_tls::{Credentials, Files};

use crate::harness::{NOWHERE, run};

#[test]
#[ignore = "slow"]
fn certificates_are_issued_and_renewed_in_the_directory_of_their_ca() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("made").display().to_string();
    let certificate =
        |args: &[&str]| run(NOWHERE, &[&["certificate"], args, &["--dir", &place]].concat(), b"");
    certificate(&["client", "alice"]).fails(2, &["ca.pem", "quorate certificate init"]);
    assert!(certificate(&["init", "--days", "30"]).text(0).contains("valid for 30 days"));
    certificate(&["init"]).fails(1, &["already has a CA"]);
    certificate(&["member", "node1", "--address", "127.0.0.1,node1.example.org"]).text(0);
    certificate(&["client", "alice"]).text(0);
    certificate(&["client", "alice"]).fails(1, &["quorate certificate renew alice"]);
    for name in ["a b", "../alice", "ca", ".hidden"] {
        certificate(&["client", name]).fails(2, &["is not a valid"]);
    }
    certificate(&["member", "node2", "--address", "a/b"])
        .fails(2, &["\"a/b\" is not a valid certificate name"]);

    let read = |name: &str| fs::read_to_string(format!("{place}/{name}")).unwrap();
    let before = ["node1.pem", "node1.key", "alice.pem", "alice.key"].map(read);
    let renewed = certificate(&["renew", "--output", "json"]);
    let told = renewed.text(0);
    let kinds: Vec<_> = told.lines().map(|line| line.contains(r#""kind":"member""#)).collect();
    assert_eq!(kinds, [false, true], "each is what it was: {told}");
    let after = ["node1.pem", "node1.key", "alice.pem", "alice.key"].map(read);
    assert!(before.iter().zip(&after).all(|(before, after)| before != after));
    certificate(&["renew", "nobody"]).fails(3, &["nobody.pem"]);

    for file in fs::read_dir(&place).unwrap() {
        let (path, mode) =
            file.map(|it| (it.path(), it.metadata().unwrap().permissions().mode())).unwrap();
        let secret = path.extension().is_some_and(|end| end == "key");
        assert_eq!(mode & 0o077 == 0, secret, "{}: {mode:o}", path.display());
    }
    let pair =
        [format!("{place}/ca.pem"), format!("{place}/alice.pem"), format!("{place}/node1.key")];
    let mixed =
        run(NOWHERE, &["status", "--ca", &pair[0], "--cert", &pair[1], "--key", &pair[2]], b"");
    mixed.fails(2, &["node1.key: it is not the key of the certificate"]);
    run(NOWHERE, &["status", "--cert", &pair[1]], b"").fails(2, &["--cert and --key"]);
}

#[test]
#[ignore = "slow"]
fn renewal_keeps_the_holder_and_overwrites_only_with_valid_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let certificate = |place: &str, args: &[&str]| {
        run(
            NOWHERE,
            &[&["certificate"], args, &["--dir", at(place).to_str().unwrap()]].concat(),
            b"",
        )
    };
    let read = |name: &str| fs::read_to_string(at(name)).unwrap();
    certificate("old", &["init"]).text(0);
    certificate("new", &["init", "--name", "next"]).text(0);
    certificate("old", &["client", "alice"]).text(0);
    for end in ["pem", "key"] {
        fs::rename(at(&format!("old/alice.{end}")), at(&format!("old/laptop.{end}"))).unwrap();
    }
    fs::copy(at("new/ca.pem"), at("old/next.pem")).unwrap();
    let before = ["old/laptop.pem", "old/laptop.key"].map(read);

    certificate("old", &["renew", "laptop", "next"]).fails(2, &["next.pem", "a CA certificate"]);
    fs::copy(at("new/ca.key"), at("old/ca.key")).unwrap();
    certificate("old", &["renew"]).fails(2, &["ca.key", "belongs to no certificate"]);
    assert_eq!(["old/laptop.pem", "old/laptop.key"].map(read), before);

    fs::write(at("old/ca.pem"), read("old/ca.pem") + &read("new/ca.pem")).unwrap();
    certificate("old", &["renew"]).text(0);
    assert_eq!(read("old/next.pem"), read("new/ca.pem"));
    let own = Some((at("old/laptop.pem"), at("old/laptop.key")));
    let renewed = Credentials::read(&Files { ca: at("new/ca.pem"), own }).unwrap();
    assert_eq!(renewed.certificate().unwrap().names, ["alice"]);
}

#[test]
#[ignore = "slow"]
fn config_check_refuses_certificates_that_form_no_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().to_str().unwrap();
    let certificate =
        |args: &[&str]| run(NOWHERE, &[&["certificate"], args, &["--dir", place]].concat(), b"");
    certificate(&["init"]).text(0);
    certificate(&["client", "alice"]).text(0);
    for name in ["a.pods.test", "b.pods.test"] {
        certificate(&["member", name, "--address", "127.0.0.1"]).text(0);
    }
    let config = |id: u8, name: &str, member: &str| {
        let file = format!("{place}/{id}.toml");
        let text = format!(
            r#"[node]
            id = {id}
            data_dir = "{place}/{id}"
            [cluster]
            initial_members = [
                {{ id = 1, peer = "127.0.0.1:7201", client = "127.0.0.1:7101" }},
                {{ id = 2, peer = "127.0.0.1:7202", client = "127.0.0.1:7102" }},
            ]
            [security]
            mode = "tls"
            ca = "{place}/ca.pem"
            certificate = "{place}/{name}.pem"
            key = "{place}/{name}.key"
            members = ["{member}"]"#
        );
        fs::write(&file, text).unwrap();
        file
    };
    let check = |files: &[&str]| run(NOWHERE, &[&["config", "check"], files].concat(), b"");
    check(&[&config(1, "alice", "alice")]).fails(2, &["alice.pem", "serverAuth"]);
    check(&[&config(1, "a.pods.test", "node1")]).fails(2, &["security.members", "a.pods.test"]);
    check(&[&config(1, "a.pods.test", "*")]).fails(2, &["security.members[0]"]);
    let first = config(1, "a.pods.test", "*.pods.test");
    check(&[&first, &config(2, "b.pods.test", "*.pods.test")]).text(0);
    check(&[&first, &config(2, "b.pods.test", "b.pods.test")]).fails(2, &["2.toml would refuse"]);
}
