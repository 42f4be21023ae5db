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

/// A constant, or the default of a field.
pub(super) struct Constant<'a> {
    pub(super) expression: &'a str,
    pub(super) doc: String,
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

    /// The texts of the files of a crate, which is named by its folder.
    pub(super) fn of_crate(&self, folder: &str) -> impl Iterator<Item = &str> {
        let files = self.files.iter().filter(move |file| file.folder() == folder);
        files.map(|file| file.text.as_str())
    }

    /// The text that follows `marker`, which must occur exactly once in a crate.
    pub(super) fn after(&self, folder: &str, marker: &str) -> Result<&str> {
        let found = self.of_crate(folder).flat_map(|text| {
            let places = text.match_indices(marker);
            places.map(move |(at, _)| &text[at + marker.len()..])
        });
        only(found, &format!("`{marker}` in the crate {folder}"))
    }

    /// Finds `const NAME: Type = expression;`, `Limit::new("crate::NAME", expression);` or
    /// `name: 123,` in a crate.
    pub(super) fn constant(&self, folder: &str, name: &str) -> Result<Constant<'_>> {
        let found = self.of_crate(folder).flat_map(|text| constants(text, name));
        only(found, &format!("definition of {name} in the crate {folder}"))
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
pub(super) fn literal(text: &str) -> Option<(String, &str)> {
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

fn constants<'a>(text: &'a str, name: &str) -> Vec<Constant<'a>> {
    let declaration = format!("const {name}: ");
    let limit = format!("::{name}\", ");
    let field = format!("{name}: ");
    let mut found = Vec::new();
    let mut doc = String::new();
    for line in text.lines().map(str::trim) {
        if let Some(comment) = line.strip_prefix("///") {
            doc += comment;
            continue;
        }
        let doc = std::mem::take(&mut doc);
        let expression = if let Some((_, rest)) = line.split_once(&declaration) {
            rest.split_once(" = ").map(|(_, value)| value)
        } else if let Some((_, rest)) = line.split_once(&limit) {
            rest.strip_suffix(");")
        } else {
            line.strip_prefix(&field)
                .filter(|value| value.starts_with(|c: char| c.is_ascii_digit()))
        };
        if let Some(expression) = expression {
            let expression = expression.trim_end_matches([';', ',']);
            found.push(Constant { expression, doc });
        }
    }
    found
}

fn only<T>(found: impl Iterator<Item = T>, what: &str) -> Result<T> {
    let mut found: Vec<T> = found.collect();
    match found.len() {
        1 => Ok(found.remove(0)),
        count => Err(format!(
            "expected one {what}, found {count}; adapt the generator in xtask/src/reference"
        )),
    }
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

    #[test]
    fn a_constant_must_be_unique_in_its_crate() {
        let file = |path: &str, text: &str| File { path: path.to_owned(), text: text.to_owned() };
        let files = vec![
            file("n/a/src/x/y.rs", "/// One\n/// two.\npub const A: u8 = 1 << 2;"),
            file("n/a/src/z.rs", "const B: u8 = 1;\npub c: u8,\nc: 3,"),
            file("n/a/src/w.rs", "const B: u8 = 2;"),
            file("n/a/src/v.rs", r#"static D: Limit = Limit::new("a::D", 2 << 20);"#),
            file("n/b/src/lib.rs", "const A: u8 = 5;"),
        ];
        let source = Source { files };
        let a = source.constant("a", "A").unwrap();
        assert_eq!((a.expression, a.doc.as_str()), ("1 << 2", " One two."));
        assert_eq!(source.constant("a", "c").unwrap().expression, "3");
        assert_eq!(source.constant("a", "D").unwrap().expression, "2 << 20");
        assert!(source.constant("a", "B").is_err());
        assert!(source.constant("b", "B").is_err());
    }
}
