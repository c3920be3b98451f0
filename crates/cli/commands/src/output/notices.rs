//! The human-readable format of the notices that `events` prints.

use quorate_json::notices::NoticeRow;

use super::text;

/// Formats a notice as one line.
pub(crate) fn line(row: &NoticeRow<'_>) -> String {
    let NoticeRow { revision, time, kind, subject, account, by, reason, .. } = row;
    let text = text::cell(row.text.as_bytes());
    let known =
        [account.unwrap_or_default(), *by, *reason].into_iter().filter(|text| !text.is_empty());
    let who = match known.collect::<Vec<_>>().join(": ") {
        who if who.is_empty() => who,
        only if only == *reason => format!("  ({})", text::cell(only.as_bytes())),
        who => format!("  by {}", text::cell(who.as_bytes())),
    };
    format!("{revision:>8}  {time}  {kind:<20}  {subject}  {text}{who}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_get_a_line() {
        let with = |by, reason| {
            let (time, text) = ("1970-01-01T00:00:00.000Z".to_owned(), "its session ended");
            let (kind, subject, account) = ("worker_lost", "w1", None);
            line(&NoticeRow { revision: 12, time, kind, subject, text, account, by, reason })
        };
        let head = "      12  1970-01-01T00:00:00.000Z  worker_lost           w1  \
                    its session ended";
        assert_eq!(with("", ""), format!("{head}\n"));
        assert_eq!(with("", "b"), format!("{head}  (b)\n"));
        assert_eq!(with("a", "b"), format!("{head}  by a: b\n"));
    }
}
