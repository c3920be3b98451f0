//! The client profile: a file of endpoints and credentials, so that they need not be given with
//! every command.
//!
//! ```text
//! option > environment variable > profile > default
//! ```
//!
//! Credentials are taken as a whole: all from the profile, or none if a credential or a CA is given
//! otherwise. The profile's CA applies independently, unless another is given.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use quorate_core::{base::text_file, internal::invisible_character};
use quorate_platform::path::PathReader;
use serde::Deserialize;

use crate::{args::Global, failure::Failure};

/// The environment variable that overrides the profile's path.
const VARIABLE: &str = "QUORATE_PROFILE";

/// The content of a profile file. Paths are relative to the file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Profile {
    endpoints: Vec<String>,
    ca: Option<PathBuf>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

/// Fills in from the profile the options that the command line and the environment leave unset.
///
/// # Errors
/// Fails if the profile cannot be read or is invalid. A missing default profile is not an error.
pub(crate) fn fill(global: &mut Global) -> Result<(), Failure> {
    let named = env::var_os(VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    let Some(path) = named.clone().or_else(default_path) else { return Ok(()) };
    match read(&path) {
        Ok(text) => apply(global, &path, &text),
        Err(error) if named.is_none() && error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Failure::usage(format!("the profile {}: {error}", path.display()))),
    }
}

/// Writes a profile for the certificate `name`, next to it in `dir`. Returns the profile's path.
///
/// # Errors
/// Fails if the file cannot be written.
pub(crate) fn write(dir: &Path, name: &str, endpoints: &[String]) -> io::Result<PathBuf> {
    let file = dir.join(format!("{name}.toml"));
    let text = format!(
        "# Lets commands use the certificate of {name}: {VARIABLE} names this file.\n\
         endpoints = {endpoints:?}\nca = \"ca.pem\"\ncert = {:?}\nkey = {:?}\n",
        format!("{name}.pem"),
        format!("{name}.key"),
    );
    fs::write(&file, text)?;
    Ok(file)
}

fn read(path: &Path) -> io::Result<String> {
    text_file::decode(fs::read(path)?).map_err(io::Error::other)
}

fn default_path() -> Option<PathBuf> {
    let directory = |name| env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let config = directory("XDG_CONFIG_HOME").or_else(|| Some(directory("HOME")?.join(".config")));
    Some(config?.join("quorate").join("profile.toml"))
}

fn apply(global: &mut Global, path: &Path, text: &str) -> Result<(), Failure> {
    let wrong = |why: String| Failure::usage(format!("the profile {}: {why}", path.display()));
    let profile: Profile = toml::from_str(text).map_err(|error| {
        let remark = error.span().and_then(|span| invisible_character(text, span.start));
        wrong(error.to_string() + &remark.unwrap_or_default())
    })?;
    if global.has_default_endpoints() && !profile.endpoints.is_empty() {
        let parsed = profile.endpoints.iter().map(|text| crate::args::endpoint(text));
        global.endpoints =
            parsed.collect::<Result<_, _>>().map_err(|why| wrong(format!("endpoints: {why}")))?;
    }
    let secured = &mut global.secured;
    let reader = PathReader::new(path.parent().unwrap_or(Path::new("")));
    let resolve = |file: Option<PathBuf>| {
        let Some(file) = file else { return Ok(None) };
        reader.read(&file).map(Some).map_err(|rule| wrong(format!("{file:?}: must be {rule}")))
    };
    let uses_profile_credentials = secured.ca.is_none() && !secured.has_credentials();
    if secured.ca.is_none() {
        secured.ca = resolve(profile.ca)?;
    }
    if uses_profile_credentials {
        secured.cert = resolve(profile.cert)?;
        secured.key_file = resolve(profile.key)?;
        secured.token_file = resolve(profile.token_file)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Secured};

    fn global(line: &str) -> Global {
        Cli::try_parse_from(line.split(' ')).unwrap().global
    }

    #[test]
    fn a_profile_fills_in_what_nobody_said() {
        let text =
            "endpoints = ['a:1', 'b:2']\nca = 'ca.pem'\ncert = '/x/me.pem'\nkey = 'me.key'\n";
        let path = Path::new("/home/me/profile.toml");
        let mut all = global("quorate status");
        apply(&mut all, path, text).unwrap();
        assert_eq!(all.endpoints, ["a:1", "b:2"]);
        assert_eq!(all.secured.ca, Some("/home/me/ca.pem".into()));
        assert_eq!(all.secured.cert, Some("/x/me.pem".into()));
        let mut some = global("quorate status --endpoints c:3 --ca other.pem");
        apply(&mut some, path, text).unwrap();
        assert_eq!(
            (some.endpoints, some.secured.ca),
            (vec!["c:3".into()], Some("other.pem".into()))
        );
        assert_eq!(some.secured.cert, None, "who you are is not mixed");
        let mut token = global("quorate status --token-file other.token");
        apply(&mut token, path, text).unwrap();
        let Secured { ca, cert, token_file, .. } = token.secured;
        let other = (Some("/home/me/ca.pem".into()), None, Some("other.token".into()));
        assert_eq!((ca, cert, token_file), other);
    }

    #[test]
    fn the_profile_of_a_certificate_names_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let endpoints = ["a:1".to_owned(), "b:2".to_owned()];
        let file = write(dir.path(), "me@example.org", &endpoints).unwrap();
        let mut global = global("quorate status");
        apply(&mut global, &file, &fs::read_to_string(&file).unwrap()).unwrap();
        assert_eq!(global.endpoints, endpoints);
        assert_eq!(global.secured.ca, Some(dir.path().join("ca.pem")));
        assert_eq!(global.secured.key_file, Some(dir.path().join("me@example.org.key")));
    }

    #[test]
    fn a_profile_may_be_in_utf_16_or_have_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("profile.toml");
        let text = "\u{feff}endpoints = ['a:1']\r\n";
        let little_endian = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [text.as_bytes().to_vec(), little_endian, big_endian] {
            fs::write(&file, bytes).unwrap();
            let mut global = global("quorate status");
            apply(&mut global, &file, &read(&file).unwrap()).unwrap();
            assert_eq!(global.endpoints, ["a:1"]);
        }
    }

    #[test]
    fn a_profile_that_makes_no_sense_is_named() {
        for (text, why) in [
            ("endpoint = 'a:1'", "endpoint"),
            ("endpoints = ['a']", "endpoints"),
            ("ca = '${HOME}/ca.pem'", "variables"),
        ] {
            let refused = apply(&mut global("quorate status"), Path::new("p.toml"), text);
            let message = refused.unwrap_err().message;
            assert!(message.contains("p.toml") && message.contains(why), "{message}");
        }
    }
}
