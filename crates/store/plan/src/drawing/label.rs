//! Labels of boxes, measured for a monospace font.

/// Width of a character, in pixels.
const CHARACTER: i64 = 7;
/// Maximum number of characters in a label. Longer names are abbreviated in the middle, since they
/// often differ at the end.
const LABEL_MAX: usize = 26;
/// Padding on each side of a label, in pixels.
pub const PADDING: i64 = 8;

/// Returns `name`, abbreviated to fit into a box.
#[must_use]
pub fn label(name: &str) -> String {
    let letters: Vec<char> = name.chars().collect();
    if letters.len() <= LABEL_MAX {
        return name.to_owned();
    }
    let half = LABEL_MAX / 2;
    let (head, tail) = (&letters[..half], &letters[letters.len() - half + 1..]);
    head.iter().chain(&['…']).chain(tail).collect()
}

/// Returns the width of `text`, in pixels.
#[must_use]
pub fn text_width(text: &str) -> i64 {
    text.chars().map(|_| CHARACTER).sum()
}

/// Returns the width of the box for `label`, in pixels.
#[must_use]
pub fn box_width(label: &str) -> i64 {
    text_width(label) + 2 * PADDING
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_are_cut_in_the_middle() {
        assert_eq!(label("short"), "short");
        let long = label("a-very-long-name-of-a-process-number-17");
        assert_eq!(long, "a-very-long-n…ss-number-17");
        assert!(long.chars().count() <= LABEL_MAX);
    }
}
