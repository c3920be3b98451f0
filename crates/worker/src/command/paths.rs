//! Reads the paths of a component's table. Relative ones stay relative to the working directory, where the
//! component's commands run.

use std::path::{Path, PathBuf};

use quorate_platform::path::PathReader;

use super::{
    Table,
    builtin::{LocalSource, SinkTable, SourceKind},
};

impl Table {
    /// Expands `~/` in every path, and in the name of a program. The error names a path that is refused.
    pub(super) fn read_paths(&mut self, reader: &PathReader) -> Result<(), String> {
        let mut texts: Vec<&mut String> = Vec::new();
        let mut paths: Vec<&mut PathBuf> = Vec::new();
        texts.extend(self.command.as_mut().and_then(|command| command.first_mut()));
        match self.source.as_mut().map(|source| &mut source.kind) {
            Some(SourceKind::Local(local)) => match local {
                LocalSource::File(path)
                | LocalSource::Follow(path)
                | LocalSource::Directory(path) => texts.push(path),
                LocalSource::Command(command) => texts.extend(command.first_mut()),
                LocalSource::Http(_) | LocalSource::EveryMs(_) => {}
            },
            Some(SourceKind::Nats { urls, .. }) => paths.extend(urls.path_mut()),
            None => {}
        }
        match &mut self.sink {
            Some(SinkTable::File(path)) => texts.push(path),
            Some(SinkTable::Http(urls) | SinkTable::Nats { urls, .. }) => {
                paths.extend(urls.path_mut());
            }
            None => {}
        }
        if let Some(request) = &mut self.request {
            paths.extend(request.paths_mut());
        }
        if let Some(server) = &mut self.server {
            paths.extend(server.paths_mut());
        }
        if let Some(broker) = &mut self.broker {
            paths.extend(broker.paths_mut());
        }

        let read =
            |path: &Path| reader.read(path).map_err(|rule| format!("{path:?}: must be {rule}"));
        for text in texts {
            *text = read(Path::new(text))?.to_string_lossy().into_owned();
        }
        for path in paths {
            *path = read(path)?;
        }
        Ok(())
    }
}

#[test]
fn every_path_of_a_component_is_expanded_or_refused() {
    let reader = PathReader { home: Some("/home/ada".into()), base: PathBuf::new() };
    let mut keys = vec![
        "command = ['PATH', '$1']",
        "source.command = ['PATH']",
        "source.file = 'PATH'",
        "source.follow = 'PATH'",
        "source.directory = 'PATH'",
        "source = { nats.file = 'PATH', stream = 'S' }",
        "sink.file = 'PATH'",
        "sink.http.file = 'PATH'",
        "request.ca_file = 'PATH'",
        "request.headers.a.file = 'PATH'",
        "server.bearer_token.file = 'PATH'",
        "server.tls = { certificate = 'a', key = 'PATH' }",
    ];
    if cfg!(feature = "nats") {
        keys.extend(["broker.credentials_file = 'PATH'", "broker.token.file = 'PATH'"]);
    }
    for key in keys {
        let read = |path: &str| {
            let mut table: Table = toml::from_str(&key.replace("PATH", path)).unwrap();
            table.read_paths(&reader).map(|()| format!("{table:?}"))
        };
        assert_eq!(read("~/a").unwrap(), read("/home/ada/a").unwrap(), "{key}");
        assert!(read("${HOME}/a").unwrap_err().contains("without variables"), "{key}");
    }
}
