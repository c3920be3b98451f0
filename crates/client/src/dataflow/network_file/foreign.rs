//! Detects common unsupported formats, so that the error names the format instead of a syntax
//! problem.

use std::path::Path;

/// Returns the name of the format of a text that is neither TOML nor JSON, if it is a well-known
/// one.
pub(super) fn name(file: &Path, text: &str) -> Option<&'static str> {
    let extension = file.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    match extension.to_ascii_lowercase().as_str() {
        "yaml" | "yml" | "cwl" => return Some("YAML"),
        "dot" | "gv" => return Some("Graphviz DOT"),
        "xml" | "dax" => return Some("XML"),
        _ => {}
    }
    let mut lines = text.lines().map(str::trim_end);
    let first = lines.find(|line| !line.is_empty() && !line.starts_with(['#', '/']))?;
    let word = first.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
    let key = first.split_once(':').is_some_and(|(key, rest)| {
        !key.contains(['=', '"', '[', '{']) && (rest.is_empty() || rest.starts_with(' '))
    });
    match word {
        "digraph" | "graph" | "strict" => Some("Graphviz DOT"),
        _ if first.starts_with('<') => Some("XML"),
        _ if first.starts_with("```") => Some("a code block of a Markdown page, with its fences"),
        _ if key || first == "---" || first.starts_with("%YAML") || first.starts_with("- ") => {
            Some("YAML")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn well_known_formats_are_named() {
        for (file, text, format) in [
            ("a.yml", "", Some("YAML")),
            ("a", "# mine\n\npolicy:\n  partitions: 1\n", Some("YAML")),
            ("a.txt", "name: pipe\r\n", Some("YAML")),
            ("a.txt", "---\n", Some("YAML")),
            ("a.toml", "digraph g { a -> b }", Some("Graphviz DOT")),
            ("a.toml", "strict digraph{", Some("Graphviz DOT")),
            ("a.toml", "<?xml version=\"1.0\"?>", Some("XML")),
            (
                "a.toml",
                "```toml\n[[processes]]",
                Some("a code block of a Markdown page, with its fences"),
            ),
            ("a.toml", "[[processes]]\nid = a", None),
            ("a.toml", "url = http://x", None),
            ("a.toml", "\"a: b\" = ", None),
            ("a.toml", "", None),
        ] {
            assert_eq!(name(Path::new(file), text), format, "{file}: {text}");
        }
    }
}
