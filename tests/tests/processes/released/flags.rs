//! The command line: every released command and flag is still understood, and defaults and
//! environment variables are what they were.
//!
//! `flags.txt` has a command a line with all its flags, each with a value that it takes. `--help` is
//! put after them: so they are read, and nothing is done. A flag that has another name today needs
//! an alias; what `answers` types shows that they also do what they did.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::released::{
    Release,
    exceptions::{Broken, check},
    member::Member,
};

const LIST: &str = "flags.txt";
/// What `--help` says of defaults and variables.
pub(crate) const DEFAULTS: &str = "defaults.txt";

#[test]
#[ignore = "slow"]
fn commands_and_flags_are_understood() -> Result<()> {
    for release in Release::ALL {
        let member = Member::prepare()?;
        let mut broken = Vec::new();
        for line in release.read(LIST)?.lines() {
            let ran = member.run(&format!("{line} --help"))?;
            if ran.code != 0 {
                let error = ran.stderr.lines().next().unwrap_or_default();
                broken.push(Broken::new(format!("flags {line}"), error));
            }
        }
        check(
            release,
            "commands and flags",
            "keep what was renamed as a hidden `alias`, and what has no use any more as a hidden flag.",
            broken,
        );
    }
    Ok(())
}

#[test]
#[ignore = "slow"]
fn defaults_and_variables_stay() -> Result<()> {
    for release in Release::ALL {
        let today = defaults(release, &Member::prepare()?)?;
        let broken = release.items(DEFAULTS)?.into_iter().filter_map(|(flag, was)| {
            let now = today.get(&flag).cloned().unwrap_or_default();
            let found = format!("{was} became {now:?}");
            (now != was).then(|| Broken::new(format!("default {flag}"), found))
        });
        check(
            release,
            "defaults of flags and their environment variables",
            "what somebody did not type must mean what it meant: put the default back.",
            broken.collect(),
        );
    }
    Ok(())
}

/// By command and flag: what stands in square brackets behind it in `--help`.
pub(crate) fn defaults(release: Release, member: &Member) -> Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    for line in release.read(LIST)?.lines() {
        let command: Vec<&str> =
            line.split(' ').take_while(|word| !word.starts_with('-')).collect();
        let command = command.join(" ");
        let help = member.run(&format!("{command} -h"))?.stdout;
        let end = help.find("\nGlobal options:").filter(|_| command != "status");
        let help = &help[..end.unwrap_or(help.len())];
        // A short name makes no other option of it.
        let help = help.replace("\n  -o, --", "\n      --");
        // An option begins with its name; its text may go on in further lines.
        for option in help.split("\n      --").skip(1) {
            let option = option.split("\n\n").next().unwrap_or_default();
            let (name, text) = option.split_once([' ', '\n']).unwrap_or((option, ""));
            let words: Vec<&str> = text.split_whitespace().collect();
            let text = words.join(" ");
            let notes = text.match_indices('[').filter_map(|(at, _)| {
                let note = text[at..].split_inclusive(']').next()?;
                ["[default: ", "[env: "].iter().any(|kind| note.starts_with(kind)).then_some(note)
            });
            let notes: Vec<&str> = notes.collect();
            if !notes.is_empty() {
                found.insert(format!("{command} --{name}"), notes.join(" "));
            }
        }
    }
    Ok(found)
}
