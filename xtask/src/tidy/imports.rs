//! Finds the modules of a crate that each of its files uses, outside of tests and comments.
//!
//! It reads tokens, not a syntax tree. A name that a module has imported or re-exports counts for
//! the file that defines it; a name from a glob import counts only for the module of the glob.

use std::collections::{BTreeMap, BTreeSet};

use super::files::Texts;
use super::tokens::{is_word, tokens};

/// The path of a module or item from the root of the crate.
pub(super) type ItemPath<'a> = Vec<&'a str>;

/// The modules that each module uses.
pub(super) type Uses<'a> = BTreeMap<ItemPath<'a>, BTreeSet<ItemPath<'a>>>;

/// Imports that are followed for one path. `use a::a;` would otherwise be followed without end.
const IMPORTS_FOLLOWED_MAX: usize = 8;

#[derive(Default)]
struct File<'a> {
    /// The modules that `mod name;` declares.
    children: Vec<ItemPath<'a>>,
    /// All paths. One into another crate looks like a path to an item of this file.
    paths: Vec<ItemPath<'a>>,
    /// The paths of `use` items, by the names that they introduce.
    imports: BTreeMap<&'a str, ItemPath<'a>>,
}

/// Reads the file `root`, such as a `lib.rs` or `main.rs`, and the files that its `mod` lines reach.
pub(super) fn of_crate<'a>(texts: &'a Texts, root: &str) -> Uses<'a> {
    let folder = root.rsplit_once('/').map_or(".", |(folder, _)| folder);
    let mut files = BTreeMap::new();
    let mut unread: Vec<ItemPath> = vec![Vec::new()];
    while let Some(module) = unread.pop() {
        let read = |end| texts.get(&format!("{folder}/{}{end}", module.join("/")));
        let text = if module.is_empty() {
            texts.get(root)
        } else {
            read(".rs").or_else(|| read("/mod.rs"))
        };
        if let Some(text) = text {
            let file = parse(&module, &without_tests(&tokens(text)));
            unread.extend(file.children.iter().cloned());
            files.insert(module, file);
        }
    }
    let used = |file: &File<'a>| file.paths.iter().map(|path| definer(&files, path)).collect();
    files.iter().map(|(module, file)| (module.clone(), used(file))).collect()
}

/// The module whose file defines the item.
fn definer<'a>(files: &BTreeMap<ItemPath<'a>, File<'a>>, path: &[&'a str]) -> ItemPath<'a> {
    let mut path = path.to_vec();
    let mut module = Vec::new();
    for _ in 0..IMPORTS_FOLLOWED_MAX {
        let length = (1..=path.len()).rfind(|&length| files.contains_key(&path[..length]));
        let (start, rest) = path.split_at(length.unwrap_or(0));
        module = start.to_vec();
        match rest.first().and_then(|name| files[start].imports.get(name)) {
            Some(import) => path = [import, &rest[1..]].concat(),
            None => break,
        }
    }
    module
}

fn parse<'a>(module: &[&'a str], tokens: &[&'a str]) -> File<'a> {
    let mut file = File::default();
    // For each open brace, the name of the inline module that it starts, if any.
    let mut braces: Vec<Option<&str>> = Vec::new();
    let mut rest = tokens;
    loop {
        let scope = || [module, &braces.iter().flatten().copied().collect::<Vec<_>>()].concat();
        rest = match rest {
            [] => return file,
            ["pub", "(", "in", after @ ..] => use_tree(after, Vec::new(), &mut Vec::new()),
            ["mod", name, ";", after @ ..] => {
                file.children.push([scope(), vec![name]].concat());
                after
            }
            ["mod", name, "{", after @ ..] => {
                braces.push(Some(name));
                after
            }
            ["{", after @ ..] => {
                braces.push(None);
                after
            }
            ["}", after @ ..] => {
                braces.pop();
                after
            }
            ["use", tree @ ..] => {
                let mut leaves = Vec::new();
                let after = use_tree(tree, scope(), &mut leaves);
                file.paths.extend(leaves.iter().map(|(_, path)| path.clone()));
                file.imports.extend(leaves);
                after
            }
            [first, "::", ..] if is_word(first) => {
                let mut path = scope();
                let after = segments(rest, &mut path);
                file.paths.push(path);
                after
            }
            [_, after @ ..] => after,
        };
    }
}

/// Reads `a::{b, c::{self, d as e}}` into names with their paths. Returns the tokens after it.
fn use_tree<'a, 't>(
    tokens: &'t [&'a str],
    mut path: ItemPath<'a>,
    leaves: &mut Vec<(&'a str, ItemPath<'a>)>,
) -> &'t [&'a str] {
    match segments(tokens, &mut path) {
        ["{", group @ ..] => {
            let mut rest = group;
            loop {
                rest = match rest {
                    [] => return rest,
                    ["}", after @ ..] => return after,
                    [first, ..] if is_word(first) || *first == "*" => {
                        use_tree(rest, path.clone(), leaves)
                    }
                    [_, after @ ..] => after,
                };
            }
        }
        ["as", name, after @ ..] | [name @ "*", after @ ..] => {
            leaves.push((name, path));
            after
        }
        after => {
            leaves.push((path.last().copied().unwrap_or_default(), path));
            after
        }
    }
}

/// Applies the segments of `a::b::c` to `path`. Returns the tokens after them.
fn segments<'a, 't>(mut tokens: &'t [&'a str], path: &mut ItemPath<'a>) -> &'t [&'a str] {
    while let [segment, after @ ..] = tokens
        && is_word(segment)
    {
        match *segment {
            "crate" => path.clear(),
            "super" => _ = path.pop(),
            "self" => {}
            name => path.push(name),
        }
        match after {
            ["::", more @ ..] => tokens = more,
            _ => return after,
        }
    }
    tokens
}

/// Removes the items, fields and statements that have `#[cfg(test)]`.
fn without_tests<'a>(mut tokens: &[&'a str]) -> Vec<&'a str> {
    let mut kept = Vec::new();
    loop {
        tokens = match tokens {
            [] => return kept,
            ["#", "[", "cfg", "(", "test", ")", "]", item @ ..] => &item[item_length(item)..],
            [token, after @ ..] => {
                kept.push(*token);
                after
            }
        };
    }
}

fn item_length(tokens: &[&str]) -> usize {
    // A comma ends a field, but not the generic parameters of an item.
    let mut depth = 0;
    let mut is_field = true;
    for (at, token) in tokens.iter().enumerate() {
        match (*token, depth) {
            ("(" | "[" | "{", _) => depth += 1,
            (")" | "]" | "}", 0) => return at,
            (";", 0) | ("}", 1) => return at + 1,
            (",", 0) if is_field => return at + 1,
            (")" | "]" | "}", _) => depth -= 1,
            ("fn" | "impl" | "struct" | "enum" | "trait" | "type" | "const" | "static", 0) => {
                is_field = false;
            }
            _ => {}
        }
    }
    tokens.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The other modules that `a::x` uses if it has this code.
    fn used_by(code: &str) -> Vec<String> {
        let files = [
            ("lib.rs", "mod a; mod b; mod c; pub use c::Exported;"),
            ("a.rs", "mod x; mod y;"),
            ("a/x.rs", code),
            ("a/y.rs", ""),
            ("b/mod.rs", "pub mod z;"),
            ("b/z.rs", ""),
            ("c.rs", ""),
        ];
        let texts = files.map(|(file, text)| (format!("src/{file}"), text.to_owned())).into();
        let uses = of_crate(&texts, "src/lib.rs");
        let names = uses[&vec!["a", "x"]].iter().map(|module| module.join("::"));
        names.filter(|name| name != "a::x").collect()
    }

    #[test]
    fn paths_and_groups_lead_to_the_file_that_defines_the_item() {
        assert_eq!(used_by("use crate::{b::{self, z::{A, B as C}}, c::*};"), ["b", "b::z", "c"]);
        assert_eq!(used_by("fn f<'a>(_: &'a super::y::A) { super::super::c::f() }"), ["a::y", "c"]);
        assert_eq!(used_by("use crate::b as d; fn f() { d::z::f::<u8>() }"), ["b", "b::z"]);
        assert_eq!(used_by("use crate::Exported;"), ["c"]);
        assert_eq!(used_by("mod inner { use super::y; } use super::A;"), ["a"]);
        assert_eq!(used_by("use b::b; use std::c; pub(in crate::a) fn f() {}"), [""; 0]);
    }

    #[test]
    fn comments_strings_and_tests_use_nothing() {
        let code = r##"
            /// [`crate::b`]
            fn f() { g('"', '\'', "\" crate::b", r#"" crate::b"#); /* crate::b */ }
            struct A { #[cfg(test)] a: crate::b::A, b: super::y::B }
            #[cfg(test)] use crate::b;
            #[cfg(test)] impl<A, B> C<A, B> { fn f() { crate::b::f('}') } }
            use crate::c;
        "##;
        assert_eq!(used_by(code), ["a::y", "c"]);
    }
}
