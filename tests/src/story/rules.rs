//! What may differ between a story as it is told and as it runs.
//!
//! ```text
//!   pid 4711, revision 7, epoch 0.7    any other number, but the same one wherever it is told again
//!   token 7, or 7 in a column TOKEN    the same: it is a revision
//!   --resume 11a7-0-5                  any other resume token, but the same one wherever it is told again
//!   allocation gpus/7                  the same: its number is a revision
//!   16 hex digits                      any others: a hash, an id
//!   a line with such a hash            roles of members, and any numbers behind the first: a status;
//!                                      its quota may not be known yet
//!   coordinator 3 leads, in term 2     any coordinator, any term
//!   the summary of a backup or restore any numbers of records and bytes
//!   columns                            any width
//!   ten digits that begin with 17, 18  any others: seconds since 1970
//!   ... in a line                      any words, up to those that end the line
//!   a last line that is only ...       any further lines
//!   JSON, and server-sent events       any cluster id, log index and term; revisions as above, except
//!                                      that a repeated `revision` may have advanced
//! ```
//!
//! Everything else is to be the same, word for word. Pure.

use std::collections::BTreeMap;

/// The last line of an output that goes on.
pub(crate) const MORE: &str = "...";

/// What numbers of the story stand for in this run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names(BTreeMap<(Sort, String), String>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sort {
    Process,
    Revision,
    ResumeToken,
}

/// Removes the last `...` from the words that are told, and what it stands for from those that are shown.
fn without_ellipsis<'a>(
    mut told: Vec<&'a str>,
    mut shown: Vec<&'a str>,
) -> (Vec<&'a str>, Vec<&'a str>) {
    if let Some(at) = told.iter().rposition(|word| *word == MORE)
        && let Some(more) = (shown.len() + 1).checked_sub(told.len())
    {
        told.remove(at);
        shown.drain(at..at + more);
    }
    (told, shown)
}

impl Names {
    /// Whether all lines are as they are told, and then what they name is known from then on.
    pub(crate) fn same(&mut self, told: &[String], shown: &[String]) -> bool {
        let (told, shown) = match told.split_last() {
            Some((last, told)) if last == MORE => (told, shown.get(..told.len()).unwrap_or(shown)),
            _ => (told, shown),
        };
        let mut names = self.clone();
        let same = told.len() == shown.len()
            && told.iter().zip(shown).all(|(told, shown)| names.same_line(told, shown));
        if same {
            *self = names;
        }
        same
    }

    /// Whether a line is as it is told. What it names may be known even if it is not.
    fn same_line(&mut self, told: &str, shown: &str) -> bool {
        if told.starts_with('{') || told.starts_with("data: {") {
            return self.same_json(told, shown);
        }
        if let (Some(told), Some(shown)) = (event_id(told), event_id(shown)) {
            return told.0 == shown.0 && self.same_or_later_revision(told.1, shown.1);
        }
        let (told, shown) = (words(told), words(shown));
        let (told, shown) = without_ellipsis(told, shown);
        let is_status = told.iter().any(|word| is_hash(word));
        let leads = told.get(2).is_some_and(|word| *word == "leads,");
        let is_summary = matches!(told.first(), Some(&("saved" | "restored" | "recovered")));
        let is_partition = matches!(told.get(1), Some(&("assigned" | "releasing")));
        let mut before = "";
        told.len() == shown.len()
            && told.iter().zip(shown.iter().copied()).enumerate().all(|(index, (told, shown))| {
                let name = std::mem::replace(&mut before, told);
                let name = if is_partition && index == 3 { "token" } else { name };
                let free = (is_status && index > 0) || leads || (is_summary && index > 5);
                *told == shown && !is_named(name, told)
                    || is_hash(told) && is_hash(shown)
                    || without_times(told).is_some_and(|it| without_times(shown) == Some(it))
                    || free
                        && (is_number(told) && is_number(shown) || is_role(told) && is_role(shown))
                    || is_status && told.ends_with('%') && shown.ends_with(['%', '-'])
                    || self.same_name(name, index, told, shown)
            })
    }

    /// Compares two lines of compact JSON. Only the values of fields that vary between runs may differ.
    fn same_json(&mut self, told: &str, shown: &str) -> bool {
        const SEPARATORS: [char; 4] = ['{', '}', ',', ':'];
        let mut previous = "";
        told.matches(SEPARATORS).eq(shown.matches(SEPARATORS))
            && told.split(SEPARATORS).zip(shown.split(SEPARATORS)).all(|(told, shown)| {
                match std::mem::replace(&mut previous, told).trim_matches('"') {
                    "cluster_id" => is_hash(shown.trim_matches('"')),
                    _ if !is_number(told) => told == shown,
                    "log_index" | "term" => is_number(shown),
                    "revision" => self.same_or_later_revision(told, shown),
                    "created" | "modified" => self.name(Sort::Revision, told, shown),
                    _ => told == shown,
                }
            })
    }

    /// Background writes may advance the store's revision between two commands of a story.
    fn same_or_later_revision(&mut self, told: &str, shown: &str) -> bool {
        let first = self.0.entry((Sort::Revision, told.to_owned())).or_insert_with(|| shown.into());
        matches!((first.parse::<u64>(), shown.parse::<u64>()), (Ok(first), Ok(now)) if first <= now)
    }

    /// Whether two words are the same number of a process or a revision.
    fn same_name(&mut self, before: &str, index: usize, told: &str, shown: &str) -> bool {
        let (told, told_end) = split_end(told);
        let (shown, shown_end) = split_end(shown);
        if told_end != shown_end {
            return false;
        }
        if before == "--resume" {
            self.0.insert((Sort::ResumeToken, told.to_owned()), shown.to_owned());
            return true;
        }
        if let ("allocation", Some(told), Some(shown)) =
            (before, told.split_once('/'), shown.split_once('/'))
        {
            return told.0 == shown.0 && self.name(Sort::Revision, told.1, shown.1);
        }
        match (told.split_once('.'), shown.split_once('.')) {
            (Some((told_restore, told)), Some((restore, shown))) => {
                told_restore == restore && self.name(Sort::Revision, told, shown)
            }
            (None, None) if before == "pid" => self.name(Sort::Process, told, shown),
            // A change stream begins its lines with it.
            (None, None)
                if precedes_revision(before) || index == 0 || before == "+" || before == "~" =>
            {
                self.name(Sort::Revision, told, shown)
            }
            _ => false,
        }
    }

    fn name(&mut self, sort: Sort, told: &str, shown: &str) -> bool {
        is_number(told)
            && is_number(shown)
            && *self.0.entry((sort, told.to_owned())).or_insert_with(|| shown.to_owned()) == shown
    }

    /// A command of the story, with what its numbers stand for.
    pub(crate) fn command(&self, told: &str) -> String {
        let kills = told.starts_with("kill ");
        let mut before = "";
        let words = told.split(' ').map(|word| {
            if let Some(known) = self.0.get(&(Sort::ResumeToken, word.to_owned())) {
                return known.clone();
            }
            let is_revision = ["token", "--from"].contains(&std::mem::replace(&mut before, word));
            let bare = word.trim_matches('\'');
            let sort = if kills { Sort::Process } else { Sort::Revision };
            let (prefix, number) = match bare.split_once('.') {
                Some(("0", number)) => ("0.", number),
                _ if kills || is_revision => ("", bare),
                _ => return word.to_owned(),
            };
            match self.0.get(&(sort, number.to_owned())) {
                Some(known) => word.replace(bare, &format!("{prefix}{known}")),
                None => word.to_owned(),
            }
        });
        words.collect::<Vec<_>>().join(" ")
    }
}

/// The restore epoch and the revision in `id: CLUSTER.EPOCH.REVISION`.
fn event_id(line: &str) -> Option<(&str, &str)> {
    let (cluster, rest) = line.strip_prefix("id: ")?.split_once('.')?;
    rest.split_once('.').filter(|_| is_hash(cluster))
}

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Whether a word stands for a process or a revision, so that being equal is not enough.
fn is_named(before: &str, word: &str) -> bool {
    let (word, _) = split_end(word);
    let epoch =
        word.split_once('.').is_some_and(|(restore, rest)| restore == "0" && is_number(rest));
    epoch || is_number(word) && (before == "pid" || precedes_revision(before))
}

/// Whether the number after this word is a revision. In a table of shards, a token follows the name of its worker.
fn precedes_revision(word: &str) -> bool {
    matches!(word, "revision" | "token" | "not") || word.starts_with("carts.")
}

/// A word, and the punctuation behind it.
fn split_end(word: &str) -> (&str, &str) {
    word.split_at(word.trim_end_matches([',', ':', ';']).len())
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_role(word: &str) -> bool {
    matches!(word, "leader" | "follower")
}

/// A word with every number of seconds since 1970 left out. None: there is none.
fn without_times(word: &str) -> Option<String> {
    let is_time = |part: &&str| {
        part.len() == 10 && is_number(part) && (part.starts_with("17") || part.starts_with("18"))
    };
    let parts = word.split_inclusive(|at: char| !at.is_ascii_digit());
    let parts = parts.map(|part| part.trim_end_matches(|at: char| !at.is_ascii_digit()));
    let time = parts.into_iter().find(is_time)?;
    Some(word.replace(time, ""))
}

fn is_hash(word: &str) -> bool {
    let (word, _) = split_end(word);
    word.len() == 16 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn same(names: &mut Names, told: &str, shown: &str) -> bool {
        names.same(&[told.to_owned()], &[shown.to_owned()])
    }

    #[test]
    fn numbers_stand_for_the_same_wherever_they_are_told() {
        let mut names = Names::default();
        assert!(same(&mut names, "moved, as of revision 7", "moved, as of revision 9"));
        assert!(!same(&mut names, "written at revision 7", "written at revision 7"));
        assert!(same(&mut names, "assigned net/0 epoch 0.7", "assigned net/0 epoch 0.9"));
        assert!(!same(&mut names, "assigned net/0 epoch 0.7", "assigned net/0 epoch 1.9"));
        assert!(same(&mut names, "   7  + entry  mode", "  9 + entry mode"));
        assert!(same(
            &mut names,
            "session 0.4, TTL 10 ms, pid 11",
            "session 0.4, TTL 10 ms, pid 22"
        ));
        assert!(!same(
            &mut names,
            "session 0.4, TTL 10 ms, pid 11",
            "session 0.4, TTL 9 ms, pid 22"
        ));
        assert_eq!(names.command("kill -9 11"), "kill -9 22");
        assert_eq!(names.command("txn 'epoch 0.7' 'put 7 0.70'"), "txn 'epoch 0.9' 'put 7 0.70'");
    }

    #[test]
    fn json_numbers_must_match_unless_they_vary_between_runs() {
        let mut names = Names::default();
        for (told, shown, expected) in [
            (r#"{"score":12}"#, r#"{"score":12}"#, true),
            (r#"{"score":12}"#, r#"{"score":13}"#, false),
            (r#"{"score":12}"#, r#"{"score":12,"more":1}"#, false),
            (r#"data: {"version":2}"#, r#"data: {"version":1}"#, false),
            (r#"{"revision":20,"term":2}"#, r#"{"revision":9,"term":1}"#, true),
            (r#"{"modified":20}"#, r#"{"modified":9}"#, true),
            (r#"{"modified":20}"#, r#"{"modified":10}"#, false),
            (r#"{"revision":20}"#, r#"{"revision":8}"#, false),
            ("id: 00129f67ccc078a4.0.20", "id: 0123456789abcdef.0.10", true),
            ("id: 00129f67ccc078a4.0.20", "id: 0123456789abcdef.1.10", false),
        ] {
            assert_eq!(same(&mut names, told, shown), expected, "{told} against {shown}");
        }
    }

    #[test]
    fn what_differs_unseen_names_nothing() {
        let mut names = Names::default();
        assert!(!same(&mut names, "at revision 7 and 3", "at revision 9 and 4"));
        assert!(same(&mut names, "at revision 7", "at revision 8"));
    }

    #[test]
    fn a_status_has_its_roles_numbers_and_hashes() {
        let mut names = Names::default();
        let told = "2  127.0.0.1:7102  follower  1  1  9  0123456789abcdef";
        let other = "2  127.0.0.1:7102  leader  2  2  10  fedcba9876543210";
        assert!(same(&mut names, told, other));
        assert!(!same(&mut names, told, &other.replace("7102", "7103")));
        assert!(!same(&mut names, told, &other.replace("leader", "unreachable")));
        assert!(same(
            &mut names,
            "coordinator 3 leads, in term 2",
            "coordinator 2 leads, in term 5"
        ));
        assert!(!same(&mut names, "1 partition", "2 partitions"));
        assert!(same(&mut names, "kept in 3.member-3-1764000000", "kept in 3.member-3-1800000000"));
        assert!(!same(
            &mut names,
            "kept in 3.member-3-1764000000",
            "kept in 3.member-4-1800000000"
        ));
        assert!(!same(&mut names, "bytes=3019898880", "bytes=3019898881"));
        assert!(same(&mut names, "error: lost ...", "error: lost by member 2"));
        assert!(!same(&mut names, "error: lost ...", "error: found by member 2"));
        assert!(!same(&mut names, "load 26.3%", "load 26.4%"));
    }
}
