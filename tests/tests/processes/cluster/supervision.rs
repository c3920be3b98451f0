//! The files for supervisors in config/ start a coordinator that works, and stop it in good order.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use quorate_core::MemberId;
use quorate_node::config::Config;
use quorate_tests::{
    cluster::{Cluster, binary},
    command::finish,
};

fn read(name: &str) -> Result<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the root is above")?;
    let file = root.join("config").join(name);
    fs::read_to_string(&file).with_context(|| file.display().to_string())
}

/// The value of the only line that begins so.
fn value<'a>(text: &'a str, name: &str) -> Result<&'a str> {
    let mut lines = text.lines().filter_map(|line| line.strip_prefix(name));
    let found = lines.next().with_context(|| format!("no line {name}"))?;
    ensure!(lines.next().is_none(), "two lines {name}");
    Ok(found)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn the_unit_starts_a_coordinator_and_stops_it() -> Result<()> {
    let unit = read("systemd/quorate.service")?;
    let mut cluster = Cluster::prepare(1)?;
    let id = MemberId(1);
    let text = |path: &Path| path.display().to_string();
    let command = value(&unit, "ExecStart=")?
        .replace("/usr/local/bin/quorate", &text(cluster.binary()))
        .replace("/etc/quorate/node.toml", &text(cluster.config(id)));
    let data_dir = format!("QUORATE_DATA_DIR={}", text(cluster.data_dir(id)));
    cluster.spawn_under(id, &["sh", "-c", &format!("{data_dir} exec {command}")])?;
    cluster.wait_healthy().await?;
    let patience = value(&unit, "TimeoutStopSec=")?.trim_end_matches('s').parse()?;
    let status = cluster.stop(id, Duration::from_secs(patience))?;
    ensure!(status.success(), "{status}: {}", cluster.log(id));
    Ok(())
}

#[test]
#[ignore = "slow"]
fn offline_commands_find_the_data_directory_of_the_unit() -> Result<()> {
    let unit = read("systemd/quorate.service")?;
    ensure!(!unit.contains("--data-dir") && !unit.contains("QUORATE_DATA_DIR"));
    ensure!(value(&unit, "#   install -D -m 644 ")?.starts_with("config/systemd/node.toml "));
    let config = Config::from_toml_with(&read("systemd/node.toml")?, [])?;
    ensure!(config.node.data_dir == Path::new("/var/lib").join(value(&unit, "StateDirectory=")?));
    Ok(())
}

#[test]
#[ignore = "slow"]
fn systemd_accepts_the_unit_file() -> Result<()> {
    if quorate_skip::missing_programs(&["systemd-analyze"]) {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let file: PathBuf = folder.path().join("quorate.service");
    // Systemd looks whether the command is there.
    fs::write(
        &file,
        read("systemd/quorate.service")?.replace("/usr/local/bin/quorate", "/bin/true"),
    )?;
    let ran = finish(Command::new("systemd-analyze").arg("verify").arg(&file))?;
    ensure!(ran.code == 0 && ran.stderr.is_empty(), "{}", ran.stderr);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_file_of_the_unit_is_the_minimal_one_with_three_seeds() -> Result<()> {
    let printed = finish(Command::new(binary()?).args(["config", "default", "--minimal"]))?;
    let config = Config::from_toml(&read("systemd/node.toml")?)?;
    ensure!(config == Config::from_toml(&printed.stdout)?);
    ensure!(config.seeds.is_some_and(|seeds| seeds.addresses.len() == 3));
    Ok(())
}

/// A unit between the end of the boot and the coordinator makes a cycle exactly if the boot waits for the coordinator.
#[test]
#[ignore = "slow"]
fn the_boot_does_not_wait_for_a_quorum() -> Result<()> {
    if quorate_skip::missing_programs(&["systemd-analyze"]) {
        return Ok(());
    }
    let has_cycle = |unit: &str| -> Result<bool> {
        let folder = tempfile::tempdir()?;
        let path = |name: &str| folder.path().join(name);
        fs::write(path("quorate.service"), unit.replace("/usr/local/bin/quorate", "/bin/true"))?;
        fs::write(path("booted.target"), "[Unit]\nWants=quorate.service\n")?;
        let between =
            "[Unit]\nRequires=booted.target\nAfter=booted.target\nBefore=quorate.service\n";
        fs::write(path("between.service"), format!("{between}[Service]\nExecStart=/bin/true\n"))?;
        let ran =
            finish(Command::new("systemd-analyze").arg("verify").arg(path("between.service")))?;
        Ok(ran.stderr.contains("ordering cycle"))
    };
    let unit = read("systemd/quorate.service")?;
    ensure!(!has_cycle(&unit)?);
    ensure!(has_cycle(&unit.replace("DefaultDependencies=no", ""))?, "the check finds nothing");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_container_listens_on_all_interfaces_and_runs_the_command_of_the_unit() -> Result<()> {
    let (file, unit) = (read("container/Containerfile")?, read("systemd/quorate.service")?);
    let variables = file.lines().filter_map(|line| {
        let (name, value) = line.trim_start_matches("ENV").trim().split_once('=')?;
        let value = value.trim_end_matches('\\').trim_end();
        name.starts_with("QUORATE_").then(|| (name.to_owned(), value.to_owned()))
    });
    let unprotected = Config::from_toml_with(&read("node1.toml")?, variables.clone());
    ensure!(unprotected.is_err_and(|error| error.to_string().contains("security.mode")));
    let config = Config::from_toml_with(&read("secured/node1.toml")?, variables)?;
    ensure!(config.node.data_dir == Path::new("/var/lib/quorate"), "{:?}", config.node);
    for address in [config.listen.client, config.listen.peer, config.listen.metrics] {
        ensure!(address.ip().is_unspecified(), "{address}");
        ensure!(value(&file, "EXPOSE ")?.contains(&address.port().to_string()), "{address}");
    }
    let words: Vec<String> = serde_json::from_str(value(&file, "CMD ")?)?;
    ensure!(value(&unit, "ExecStart=")?.contains(&words.join(" ")), "{words:?}");
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_unit_of_the_sidecar_is_valid_and_lets_its_program_save() -> Result<()> {
    let unit = read("systemd/quorate-sidecar.service")?;
    ensure!(
        value(&unit, "KillMode=")? == "mixed" && value(&unit, "TimeoutStopSec=")? == "infinity"
    );
    if quorate_skip::missing_programs(&["systemd-analyze"]) {
        return Ok(());
    }
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("carts.service");
    fs::write(&file, unit.replace("/usr/local/bin/quorate", "/bin/true"))?;
    let ran = finish(Command::new("systemd-analyze").arg("verify").arg(&file))?;
    ensure!(ran.code == 0 && ran.stderr.is_empty(), "{}", ran.stderr);
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_unit_runs_as_the_owner_of_its_key() -> Result<()> {
    let unit = read("systemd/quorate.service")?;
    let user = value(&unit, "User=")?;
    ensure!(value(&unit, "DynamicUser=").is_err(), "a dynamic user cannot own a key");
    ensure!(value(&unit, "#   useradd ")?.ends_with(user));
    ensure!(value(&unit, "#   install -m 600 -o ")?.starts_with(&format!("{user} ")));
    Ok(())
}

#[test]
#[ignore = "slow"]
fn the_image_has_ca_certificates_and_a_numeric_user() -> Result<()> {
    let file = read("container/Containerfile")?;
    let (_, image) = file.rsplit_once("\nFROM ").context("no last stage")?;
    ensure!(value(image, "RUN apt-get ")?.contains(" ca-certificates "));
    ensure!(value(image, "USER ")? == "7101:7101");
    Ok(())
}
