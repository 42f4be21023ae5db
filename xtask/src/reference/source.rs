//! Reads the Rust source of the product as text, as rustfmt formats it, without its tests.

use crate::{Result, paths};

/// Files and folders that contain no code of the product.
const SKIPPED: &[&str] = &["fuzz", "fuzz.rs", "testdata", "tests", "tests.rs"];

pub(super) struct Source {
    pub(super) files: Vec<File>,
}

pub(super) struct File {
    pub(super) path: String,
    pub(super) text: String,
}

impl Source {
    pub(super) fn read() -> Result<Source> {
        let mut files = Vec::new();
        let mut folders = vec!["operator".to_owned(), "node".to_owned()];
        while let Some(folder) = folders.pop() {
            for path in super::list(&folder)? {
                if SKIPPED.iter().any(|name| path.ends_with(&format!("/{name}"))) {
                    continue;
                }
                if paths::workspace().join(&path).is_dir() {
                    folders.push(path);
                } else if path.ends_with(".rs") {
                    let mut text = super::read(&path)?;
                    text.truncate(text.find("#[cfg(test)]\nmod tests {").unwrap_or(text.len()));
                    files.push(File { path, text });
                }
            }
        }
        Ok(Source { files })
    }
}

impl File {
    /// The name of the folder that contains `src`.
    pub(super) fn folder(&self) -> &str {
        let root = self.path.split("/src/").next().unwrap_or_default();
        root.rsplit('/').next().unwrap_or_default()
    }
}

/// Parses the string literal at the start of a text, and returns its value and the rest.
fn literal(text: &str) -> Option<(String, &str)> {
    let mut rest = text.trim_start().strip_prefix('"')?.chars();
    let mut value = String::new();
    loop {
        match rest.next()? {
            '"' => return Some((value, rest.as_str())),
            '\\' => match rest.next()? {
                '\n' => rest = rest.as_str().trim_start().chars(),
                escaped @ ('"' | '\\') => value.push(escaped),
                _ => return None,
            },
            other => value.push(other),
        }
    }
}

/// The values of the string literals at the start of a list, up to its first other item.
pub(super) fn literals(mut text: &str) -> Vec<String> {
    let mut values = Vec::new();
    while let Some((value, rest)) = literal(text) {
        values.push(value);
        text = rest.strip_prefix(',').unwrap_or_default();
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_end_at_the_first_other_item() {
        let list = "\n  \"a \\\"b\\\"\",\n  \"c \\\n   d\",\n  value, \"e\"";
        assert_eq!(literals(list), ["a \"b\"", "c d"]);
        assert_eq!(literal("\"no end"), None);
    }
}
