//! Finds `quorate` command lines in text, and checks them with the real argument parser.
//!
//! `{name}`, `${name}` and words in capitals are placeholders. A command parses if it does so with some sample value
//! for each of them.

use clap::{Command, error::ErrorKind};

/// Values for placeholders: a number or name, an address, a partition, a connection, an id, a cluster, and several options.
const SAMPLES: [&str; 7] = ["1", "a:1", "a/0", "a/0->a/1", "0.7", "0000000000000001", "--config=a"];
/// What ends a command outside backticks: a description, a comment or shell syntax.
const ENDS: [&str; 9] = ["\n", "`", "  ", " #", " |", " >", " <", " &", ";"];

/// The command lines in a text: in backticks, on an indented line of a help text, or starting with a known command.
pub(super) fn find(cli: &Command, text: &str) -> Vec<String> {
    let text = text.split("\\\n").map(str::trim_start).collect::<String>();
    let command = |(at, _): (usize, &str)| {
        let (before, rest) = text.split_at(at);
        if before.ends_with('`') {
            return rest.split('`').next().map(str::to_owned);
        }
        if rest.lines().next()?.contains("[OPTIONS]") {
            // A synopsis.
            return None;
        }
        if before.ends_with("from ") && rest.starts_with("quorate import ") {
            // A line of Python.
            return None;
        }
        let first = rest.split_whitespace().nth(1)?;
        let is_command = first.starts_with("--") || cli.find_subcommand(first).is_some();
        let starts_word = before.is_empty() || before.ends_with([' ', '\n', '"', '(']);
        let ends = ENDS.iter().chain(before.ends_with('(').then_some(&")"));
        let ends = ends.chain(before.ends_with('"').then_some(&"\""));
        let end = ends.filter_map(|end| rest.find(end)).min().unwrap_or(rest.len());
        (is_command && starts_word || before.ends_with("\n  ")).then(|| rest[..end].to_owned())
    };
    text.match_indices("quorate ").filter_map(command).collect()
}

/// Parses a command line. `may_be_partial`: required arguments may be missing.
pub(super) fn check(cli: &mut Command, line: &str, may_be_partial: bool) -> Result<(), String> {
    parse(cli, &words(line), 0, may_be_partial)
}

/// Tries the samples for each placeholder from the word `from` on. Returns the first error if none fits.
fn parse(cli: &mut Command, words: &[String], from: usize, partial: bool) -> Result<(), String> {
    let Some(at) = (from..words.len()).find(|at| is_placeholder(&words[*at])) else {
        let Err(error) = cli.try_get_matches_from_mut(words) else { return Ok(()) };
        return match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => Ok(()),
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
                if partial =>
            {
                Ok(())
            }
            _ => Err(error.to_string().lines().take(2).collect()),
        };
    };
    let mut first_error = None;
    for sample in SAMPLES {
        let mut words = words.to_vec();
        sample.clone_into(&mut words[at]);
        let Err(error) = parse(cli, &words, at + 1, partial) else { return Ok(()) };
        first_error.get_or_insert(error);
    }
    Err(first_error.unwrap())
}

fn is_placeholder(word: &str) -> bool {
    let is_capitals = word.starts_with(char::is_uppercase) && !word.contains(char::is_lowercase);
    is_capitals || word.contains(['{', '$'])
}

/// Splits at whitespace outside quotes, as a shell does.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<String>, None);
    for c in line.chars() {
        match (c, quote) {
            ('\'' | '"', None) => (quote, word) = (Some(c), Some(word.unwrap_or_default())),
            _ if quote == Some(c) => quote = None,
            (_, None) if c.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[test]
fn wrong_commands_are_found_and_refused() {
    let mut cli = <crate::args::Cli as clap::CommandFactory>::command();
    for (text, verdicts) in [
        ("quorate partition list visits", &[false][..]),
        (
            "see `quorate partition list {network}` or `quorate partition explain {id}`",
            &[false, true],
        ),
        (
            "`quorate partition explain`, `quorate staus`, `quorate kv --help`",
            &[false, false, true],
        ),
        ("Examples:\n  quorate staus\n  quorate kv put a 'b c'   write a key", &[false, true]),
        ("echo a | quorate network send n p > out", &[true]),
        ("    from quorate import Client", &[]),
        ("quorate cannot start its threads", &[]),
    ] {
        let found = find(&cli, text);
        let parses: Vec<_> = found.iter().map(|it| check(&mut cli, it, false).is_ok()).collect();
        assert_eq!(parses, verdicts, "{found:?}");
    }
}
