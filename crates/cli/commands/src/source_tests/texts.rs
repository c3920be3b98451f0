//! Extracts the text that users may read from a source file.

use std::{fs, path::Path};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// A string literal, a doc comment, or a line of a file that is not Rust.
pub(super) struct Text {
    pub(super) content: String,
    /// A comment may name a command without its arguments.
    pub(super) is_comment: bool,
}

/// The texts of a file. Empty for one that cannot mention a command.
pub(super) fn read(file: &Path) -> Vec<Text> {
    let source = fs::read_to_string(file).unwrap_or_default();
    if !source.contains("quorate ") {
        return Vec::new();
    }
    if file.extension().is_some_and(|it| it == "rs") {
        let mut texts = Vec::new();
        literals(source.parse().unwrap(), false, &mut texts);
        return texts;
    }
    let text = |line: &str| Text {
        content: line.to_owned(),
        is_comment: ["#", "//", "/*", "*", "\"\"\""].iter().any(|it| line.trim().starts_with(it)),
    };
    source.lines().map(text).collect()
}

/// Collects string literals, also inside macros, but not those of tests.
fn literals(tokens: TokenStream, is_comment: bool, texts: &mut Vec<Text>) {
    let mut is_test = false;
    for token in tokens {
        match token {
            TokenTree::Group(group) if is_test => is_test = group.delimiter() != Delimiter::Brace,
            TokenTree::Punct(punct) if punct.as_char() == ';' => is_test = false,
            TokenTree::Group(group) if group.delimiter() == Delimiter::Bracket => {
                let attribute = group.stream().to_string().replace(' ', "");
                is_test = attribute == "test" || attribute == "cfg(test)";
                literals(group.stream(), attribute.starts_with("doc="), texts);
            }
            TokenTree::Group(group) => literals(group.stream(), false, texts),
            TokenTree::Literal(literal) => {
                if let syn::Lit::Str(text) = syn::Lit::new(literal) {
                    texts.push(Text { content: text.value(), is_comment });
                }
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
    }
}

#[test]
fn literals_are_joined_and_tests_are_skipped() {
    let source = "/// a\nfn f() { g!(\"b \\\n  c\"); } #[cfg(test)] mod t { const T: &str = \"d\"; } \
                  #[cfg(test)] mod u; const E: [&str; 1] = [\"e\"];";
    let mut texts = Vec::new();
    literals(source.parse().unwrap(), false, &mut texts);
    let texts: Vec<_> = texts.iter().map(|it| (it.content.trim(), it.is_comment)).collect();
    assert_eq!(texts, [("a", true), ("b c", false), ("e", false)]);
}
