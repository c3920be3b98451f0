//! Reloads the configuration file on SIGHUP.
//!
//! Invariants: an invalid file changes nothing. Every changed key is either applied or named in the log.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Error, Result};
use quorate_core::{base::text_file, cluster::setting::section_of};
use quorate_node::{Node, internal};
use quorate_platform::log;
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    task::spawn_blocking,
};
use toml::{Table, Value};

use crate::{args::Serve, commands::config::load, logging};

/// The values of a file, by `section.key`.
type Keys = BTreeMap<String, Value>;

/// The listener for SIGHUP, and the file as it is in effect.
pub(super) struct Reloader {
    hangup: Signal,
    file: PathBuf,
    /// The value of `--data-dir`.
    data_dir: Option<PathBuf>,
    /// The filter of `--log`, which takes precedence.
    filter: Option<String>,
    in_effect: Keys,
}

impl Reloader {
    /// Installs the signal handler. A signal before [`Self::run`] takes effect then.
    pub(super) fn install(args: &Serve) -> Result<Self> {
        let (file, filter) = (args.config.clone(), args.logging.log.clone());
        // A pipe can be read only once.
        let in_effect = if file.is_file() { read_keys(&file)? } else { Keys::new() };
        let data_dir = args.data_dir.clone();
        Ok(Self { hangup: signal(SignalKind::hangup())?, file, data_dir, filter, in_effect })
    }

    pub(super) async fn run(mut self, node: &Node) -> ! {
        while self.hangup.recv().await.is_some() {
            node.read_certificates_again().await;
            if let Err(error) = self.reload(node).await {
                log::error!(%error, "the configuration is not reloaded; the previous one stays in effect");
            }
        }
        std::future::pending().await
    }

    async fn reload(&mut self, node: &Node) -> Result<()> {
        let file = self.file.clone();
        let data_dir = self.data_dir.clone();
        let read = move || anyhow::Ok((load(&file, data_dir.as_deref())?, read_keys(&file)?));
        let (server, keys) = spawn_blocking(read).await??;
        let filter = logging::parse_filter(self.filter.as_ref().unwrap_or(&server.log.filter))?;
        internal::reload(node, &server).map_err(Error::msg)?;
        logging::set_filter(filter)?;

        let has_seeds = server.seeds.is_some() && !self.in_effect.contains_key("node.id");
        let names: BTreeSet<_> = keys.keys().chain(self.in_effect.keys()).cloned().collect();
        let (mut applied, mut pending) = (Vec::new(), Vec::new());
        for name in names.into_iter().filter(|it| keys.get(it) != self.in_effect.get(it)) {
            let variable = format!("QUORATE_{}", name.replace('.', "_").to_uppercase());
            match name.split_once('.').unwrap_or_default() {
                _ if std::env::var_os(&variable).is_some() => {
                    log::warn!("{name} has changed, but {variable} overrides it")
                }
                ("log", "filter") if self.filter.is_some() => {
                    log::warn!("{name} has changed, but --log overrides it")
                }
                ("log", "filter") | ("security", "members") => applied.push(name),
                ("cluster", "seeds" | "replace_voters_after_ms") if has_seeds => applied.push(name),
                (section, key) if section_of(key) == Some(section) => {
                    log::warn!(
                        "{name} is only an initial value: see `quorate settings set --help`"
                    );
                }
                _ => pending.push(name),
            }
        }
        self.in_effect.retain(|name, _| !applied.contains(name));
        self.in_effect.extend(keys.into_iter().filter(|(name, _)| applied.contains(name)));
        log::info!(applied = applied.join(", "), "reloaded the configuration");
        if !pending.is_empty() {
            log::warn!(keys = pending.join(", "), "these changes need a restart");
        }
        Ok(())
    }
}

/// Reads a file that `load` has accepted.
fn read_keys(file: &Path) -> Result<Keys> {
    // The parser's error would quote the file, which may hold credentials.
    let table = text_file::decode(fs::read(file)?)?.parse::<Table>();
    let mut keys = Keys::new();
    for (section, values) in table.map_err(|_| Error::msg("the file changed while it was read"))? {
        let values = values.as_table().into_iter().flatten();
        keys.extend(values.map(|(key, value)| (format!("{section}.{key}"), value.clone())));
    }
    Ok(keys)
}
