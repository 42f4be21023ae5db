//! Finds modules, public traits and public functions without a doc comment.
//!
//! The compiler's lint `missing_docs` would also require a comment on each field and variant, where
//! it often only repeats the name. This check reads the source line by line, as rustfmt formats it.

use super::files::sources;
use crate::Result;

/// Modules, public traits and public functions of libraries have a doc comment; tests and the
/// operator's program need none.
pub(super) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for (file, text) in sources("*/src/*.rs")? {
        if ["tests/", "/tests.rs", "_tests.rs", "operator/src/"]
            .iter()
            .any(|part| file.contains(part))
        {
            continue;
        }
        for (line, item) in missing(&text) {
            problems.push(format!(
                "{file}:{line}: {item} has no doc comment; add a sentence that helps a reader"
            ));
        }
    }
    Ok(problems)
}

/// Returns the line number and the name of each item that needs a doc comment and has none. Ignores
/// items under `#[cfg(test)]` and the methods of types that are private to the crate.
fn missing(text: &str) -> Vec<(usize, String)> {
    let mut missing = Vec::new();
    if !text.lines().any(|line| line.starts_with("//!")) {
        missing.push((1, "module".to_owned()));
    }
    let private_types = private_types(text);
    let mut in_attribute = false;
    let mut is_test = false;
    let mut is_documented = false;
    // The beginning of the line that closes an ignored block.
    let mut ignore_until: Option<String> = None;
    for (index, line) in text.lines().enumerate() {
        let code = line.trim_start();
        if let Some(end) = &ignore_until {
            if line.starts_with(end) {
                ignore_until = None;
            }
        } else if in_attribute || code.starts_with("#[") {
            in_attribute = !code.ends_with(']');
            is_test |= code == "#[cfg(test)]";
        } else if code.starts_with("//") {
            is_documented |= code.starts_with("///");
        } else {
            if is_test || is_impl_of(&private_types, code) {
                let indentation = &line[..line.len() - code.len()];
                ignore_until = code.ends_with('{').then(|| format!("{indentation}}}"));
            } else if !is_documented {
                missing.extend(public_item(code).map(|name| (index + 1, name)));
            }
            is_test = false;
            is_documented = false;
        }
    }
    missing
}

/// The types that a file declares without `pub`.
fn private_types(text: &str) -> Vec<&str> {
    let name = |line| {
        let declaration = ["pub(crate) ", "pub(super) "]
            .iter()
            .find_map(|visibility| str::strip_prefix(line, visibility))
            .unwrap_or(line);
        let name = ["struct ", "enum "].iter().find_map(|kind| declaration.strip_prefix(kind))?;
        identifiers(name).next()
    };
    text.lines().filter_map(name).collect()
}

fn is_impl_of(types: &[&str], code: &str) -> bool {
    code.starts_with("impl") && identifiers(code).any(|name| types.contains(&name))
}

/// `fn name` or `trait Name` if the line declares such a public item. A constructor and a getter
/// need no comment: it would only repeat the name.
fn public_item(code: &str) -> Option<String> {
    if ["fn new(", "(&self)", "(self)"].iter().any(|part| code.contains(part)) {
        return None;
    }
    let mut words = identifiers(code.strip_prefix("pub ")?);
    let kind = words.find(|word| !["async", "const", "unsafe"].contains(word))?;
    let name = words.next()?;
    ["fn", "trait"].contains(&kind).then(|| format!("{kind} {name}"))
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::missing;

    /// The names of the items that are reported, with their lines.
    fn names(text: &str) -> Vec<(usize, String)> {
        missing(&format!("//! A module.\n{text}"))
    }

    #[test]
    fn a_module_needs_a_comment() {
        assert_eq!(missing("use std::fs;\n"), [(1, "module".to_owned())]);
        assert_eq!(missing("#![forbid(unsafe_code)]\n//! A module.\n"), []);
    }

    #[test]
    fn public_functions_and_traits_need_a_comment() {
        let text = "pub fn a() {}\n\npub const fn b() {}\npub async fn c(\n) {}\npub trait D {\n}\n\
            impl E {\n    pub unsafe fn f() {}\n}\n";
        let expected = [(2, "fn a"), (4, "fn b"), (5, "fn c"), (7, "trait D"), (10, "fn f")];
        assert_eq!(names(text), expected.map(|(line, name)| (line, name.to_owned())));
    }

    #[test]
    fn attributes_may_follow_the_comment() {
        let text = "/// Does it.\n#[expect(\n    clippy::x,\n    reason = \"y\"\n)]\n#[must_use]\npub fn a() {}\n";
        assert_eq!(names(text), []);
        let other = "/// Does it.\nfn a() {}\npub fn b() {}\n";
        assert_eq!(names(other), [(4, "fn b".to_owned())]);
    }

    #[test]
    fn fields_constants_tests_and_private_types_need_no_comment() {
        let text = "pub struct A {\n    pub b: u8,\n}\npub const C: u8 = 0;\npub(crate) fn d() {}\n\
            impl F {\n    pub fn new() {}\n    pub fn f(&self) {}\n}\n\
            pub(crate) struct E<'a>(&'a u8);\nimpl<'a> E<'a> {\n    pub fn f() {}\n}\n\
            #[cfg(test)]\nmod tests;\n#[cfg(test)]\nmod g {\n    pub fn h() {}\n}\n";
        assert_eq!(names(text), []);
    }
}
