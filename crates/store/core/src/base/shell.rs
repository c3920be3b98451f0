//! Quoting for the commands that messages suggest.

/// Quotes a word, such as a path or the id of a partition, if a shell would split or expand it.
#[must_use]
pub fn shell_word(text: &str) -> String {
    if text.chars().all(|it| it.is_alphanumeric() || "/._-+:=@".contains(it)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}
