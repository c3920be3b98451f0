//! Names the characters that break a configuration file although editors show them as a space, or not at all.

/// Returns a hint about the first such character in the line that contains `offset`, if there is
/// one.
#[must_use]
pub fn invisible_character(text: &str, offset: usize) -> Option<String> {
    let start = text.get(..offset)?.rfind('\n').map_or(0, |at| at + 1);
    let line = text[start..].lines().next()?;
    line.chars().zip(1..).find_map(|(character, column)| {
        let name = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                "an invisible character"
            }
            _ if character.is_whitespace() && !character.is_ascii() => "a Unicode space",
            _ => return None,
        };
        let code = u32::from(character);
        Some(format!("column {column} has {name} (U+{code:04X}): delete it, or type a plain space"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_error_counts() {
        let text = "a = 'é\u{a0}'\nb = \nkey\u{a0}= 1";
        assert_eq!(invisible_character(text, text.find('b').unwrap() + 4), None);
        let remark = invisible_character(text, text.find("key").unwrap()).unwrap();
        assert!(remark.starts_with("column 4 has a no-break space (U+00A0)"), "{remark}");
    }
}
