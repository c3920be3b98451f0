//! The command that repeats a run. It is derived from the parser, so that it omits no option.

use std::ffi::OsString;

use clap::{CommandFactory as _, parser::ValueSource};

use crate::args::Arguments;

/// Returns `arguments` as a shell command, with the seed, and without the results directory, which
/// cannot be used twice.
pub(crate) fn command(arguments: impl IntoIterator<Item = OsString>, seed: u64) -> Option<String> {
    let mut parser = Arguments::command();
    let matches = parser.try_get_matches_from_mut(arguments).ok()?;
    let given = matches.subcommand_matches("run")?;
    let (mut options, mut program) = (vec!["quorate-jepsen run".to_owned()], Vec::new());
    for option in parser.find_subcommand("run")?.get_arguments() {
        let id = option.get_id().as_str();
        if ["seed", "store", "help"].contains(&id)
            || given.value_source(id).is_none_or(|it| it == ValueSource::DefaultValue)
        {
            continue;
        }
        let values: Vec<String> =
            given.get_raw(id)?.map(|it| quoted(&it.to_string_lossy())).collect();
        match option.get_long() {
            Some(long) if option.get_action().takes_values() => {
                options.push(format!("--{long} {}", values.join(",")))
            }
            Some(long) => options.push(format!("--{long}")),
            None => program = [vec!["--".to_owned()], values].concat(),
        }
    }
    options.push(format!("--seed {seed}"));
    Some([options, program].concat().join(" "))
}

fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty()
        && word.chars().all(|it| it.is_ascii_alphanumeric() || "_-./:=,".contains(it));
    if is_plain { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    /// The words that a real shell makes of a line.
    fn words(line: &str) -> Vec<OsString> {
        let shell = std::process::Command::new("sh")
            .args(["-c", &format!(r"printf '%s\0' {line}")])
            .output();
        String::from_utf8(shell.unwrap().stdout)
            .unwrap()
            .split_terminator('\0')
            .map(OsString::from)
            .collect()
    }

    #[test]
    fn every_option_survives_a_shell() {
        let lines = [
            "--workload set --nemesis kill,pause --time 2m --nodes 3 --quorate 'a b' --service s --rate 9 --clients 2 --reads local \
             --op-timeout-ms 70 --tls --one-address --policies --edn --keep-data --min-ops 1 --min-faults 2 --min-leader-changes 3",
            "--python p",
            r#"--workers 4 --shards 2 --setup '$x' --client "it's" --check 'a | b' --max-unserved 9s -- node '{port}' '' --seed 1"#,
            "--embedded -- x",
        ];
        for line in lines {
            let again = command(words(&format!("j run --store used {line}")), 7).unwrap();
            let parsed =
                |line: &str| format!("{:?}", Arguments::try_parse_from(words(line)).unwrap());
            assert_eq!(parsed(&again), parsed(&format!("j run --seed 7 {line}")), "{again}");
        }
        let tested = format!("--store {} ", lines.join(" "));
        for long in Arguments::command()
            .find_subcommand("run")
            .unwrap()
            .get_arguments()
            .filter_map(|it| it.get_long())
        {
            assert!(tested.contains(&format!("--{long} ")), "add --{long} to this test");
        }
    }
}
