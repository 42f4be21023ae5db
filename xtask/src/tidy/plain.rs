//! Checks that Rust is written plainly, where clippy has no lint for it.
//!
//! | instead of | write |
//! |---|---|
//! | `let (a, b) = (x, y);` | one `let` for each value |
//! | `(a, b) = (x, y);` | one assignment for each value |
//! | a closure argument `it` or `one` | the name of what it is |
//! | `(self.answers).ping()` | `self.answers.ping()` |
//!
//! It reads tokens, not a syntax tree, so it also finds these in the arguments of macros, which
//! rustfmt leaves alone.

use super::files;
use super::tokens::{is_word, tokens};
use crate::Result;

/// Names that fit any value.
const VAGUE_NAMES: [&str; 2] = ["it", "one"];

/// Keywords that an expression can follow. After any other word, `(` starts a call and `|` is an
/// operator.
const KEYWORDS: [&str; 10] =
    ["as", "async", "break", "if", "in", "match", "move", "mut", "return", "while"];

/// Checks all Rust files that are not generated.
pub(super) fn check() -> Result<Vec<String>> {
    let sources = files::sources("*.rs")?;
    Ok(sources.iter().flat_map(|(file, code)| problems(file, code)).collect())
}

fn problems(file: &str, code: &str) -> Vec<String> {
    let tokens = tokens(code);
    let mut problems = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let (before, rest) = tokens.split_at(at);
        let advice = match *token {
            "let" => tuple_let(rest),
            "(" => tuple_assignment(before, rest).or_else(|| wrapped_receiver(before, rest)),
            "|" => vague_argument(before, rest),
            _ => None,
        };
        if let Some(advice) = advice {
            let offset = token.as_ptr().addr() - code.as_ptr().addr();
            let line = code[..offset].matches('\n').count() + 1;
            problems.push(format!("{file}:{line}: {advice}"));
        }
    }
    problems
}

// Each rule gets the tokens from a position on, and some get those before it.

/// `let (a, b) = (x, y);`, also with a type. `if let` and `let … else` test a pattern, and have no
/// semicolon after the tuple.
fn tuple_let(rest: &[&str]) -> Option<String> {
    let mut value = after_tuple(&rest[1..])?;
    if let [":", types @ ..] = value {
        value = after_tuple(types)?;
    }
    let end = after_tuple(value.strip_prefix(&["="])?)?;
    end.starts_with(&[";"])
        .then(|| "a tuple binds several values; write one `let` for each value".to_owned())
}

/// `(a, b) = (x, y)` as a statement or as an arm of a `match`.
fn tuple_assignment(before: &[&str], rest: &[&str]) -> Option<String> {
    if !matches!(before, [.., ";" | "{" | "}"] | [.., "=", ">"]) {
        return None;
    }
    let value = after_tuple(rest)?.strip_prefix(&["="])?;
    matches!(after_tuple(value)?, [";" | "," | "}", ..]).then(|| {
        "a tuple assigns several values; write one assignment for each value, or use `mem::swap`"
            .to_owned()
    })
}

/// `|it|`, and such a name anywhere in the patterns of a closure's arguments.
fn vague_argument(before: &[&str], rest: &[&str]) -> Option<String> {
    let starts_closure = match before {
        [.., "(" | "[" | "{" | "," | ";" | ":" | "=" | "&"] | [.., "=", ">"] => true,
        [.., word] => KEYWORDS.contains(word),
        [] => false,
    };
    if !starts_closure {
        return None;
    }
    let mut arguments = rest[1..].iter().take_while(|token| !matches!(**token, "|" | "="));
    let name = arguments.find(|token| VAGUE_NAMES.contains(token))?;
    Some(format!(
        "a closure's argument is named `{name}`; name it after what it is, as in `|member|`"
    ))
}

/// `(a.b()).c`: parentheses around an expression that binds as tightly without them.
fn wrapped_receiver(before: &[&str], rest: &[&str]) -> Option<String> {
    let (inner, after) = split_group(rest)?;
    let is_receiver = matches!(after, [".", member, ..] if is_word(member));
    (is_receiver && !is_callee(before) && is_chain(inner)).then(|| {
        "the parentheses around a receiver are needless; write `a.b.c()`, not `(a.b).c()`"
            .to_owned()
    })
}

/// Whether a `(` after these tokens starts the arguments of a call or of a macro.
fn is_callee(before: &[&str]) -> bool {
    let is_name = |token: &str| is_word(token) && !KEYWORDS.contains(&token);
    match before {
        [.., "=", ">"] | [] => false,
        // `>` ends generic arguments. It may also be a comparison, which is then not checked.
        [.., ")" | "]" | "?" | "$" | ">"] => true,
        [.., name, "!"] | [.., name] => is_name(name),
    }
}

/// Whether the tokens are only a path or a literal with its fields, calls, indexes and `?`.
fn is_chain(mut tokens: &[&str]) -> bool {
    // Numbers keep their parentheses, as in `(2.0).sqrt()`.
    if tokens.first().is_none_or(|first| first.starts_with(|c: char| c.is_ascii_digit())) {
        return false;
    }
    loop {
        tokens = match tokens {
            [] => return true,
            [".", ".", ..] => return false,
            ["::", "<", ..] => match after_generics(&tokens[1..]) {
                Some(after) => after,
                None => return false,
            },
            ["(" | "[", ..] => match split_group(tokens) {
                Some((_, after)) => after,
                None => return false,
            },
            [word, ..] if KEYWORDS.contains(word) => return false,
            [name, "!", after @ ..] if is_word(name) => after,
            ["." | "::" | "?", after @ ..] => after,
            [token, after @ ..] if is_word(token) || token.starts_with('"') => after,
            _ => return false,
        };
    }
}

/// The tokens after `(a, b)`; `None` if the tokens do not start with a tuple of several elements.
fn after_tuple<'t, 'a>(tokens: &'t [&'a str]) -> Option<&'t [&'a str]> {
    if !tokens.starts_with(&["("]) {
        return None;
    }
    let (mut inner, after) = split_group(tokens)?;
    loop {
        inner = match inner {
            [] => return None,
            [",", _, ..] => return Some(after),
            ["(" | "[" | "{", ..] => split_group(inner)?.1,
            [_, more @ ..] => more,
        };
    }
}

/// For tokens that start with a bracket: those inside of it, and those after its end.
fn split_group<'t, 'a>(tokens: &'t [&'a str]) -> Option<(&'t [&'a str], &'t [&'a str])> {
    let end = closing(tokens, &["(", "[", "{"], &[")", "]", "}"])?;
    Some((&tokens[1..end], &tokens[end + 1..]))
}

fn after_generics<'t, 'a>(tokens: &'t [&'a str]) -> Option<&'t [&'a str]> {
    Some(&tokens[closing(tokens, &["<"], &[">"])? + 1..])
}

/// The position of the bracket that closes the first token.
fn closing(tokens: &[&str], starts: &[&str], ends: &[&str]) -> Option<usize> {
    let mut depth = 0;
    tokens.iter().position(|token| {
        depth += i32::from(starts.contains(token)) - i32::from(ends.contains(token));
        depth == 0
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_found(advice: &str, statements: &[&str]) {
        for statement in statements {
            let found = problems("a.rs", &format!("fn f() {{ {statement} }}"));
            assert!(
                matches!(&found[..], [only] if only.contains(advice)),
                "{statement}: {found:?}"
            );
        }
    }

    #[track_caller]
    fn assert_plain(statements: &[&str]) {
        for statement in statements {
            let found = problems("a.rs", &format!("fn f() {{ {statement} }}"));
            assert!(found.is_empty(), "{statement}: {found:?}");
        }
    }

    #[test]
    fn a_let_binds_one_value() {
        assert_found(
            "one `let` for each value",
            &[
                "let (a, b) = (x, y);",
                "let (mut a, b): (u8, Vec<u8>) = (f(1, 2), vec![3, 4]);",
                r#"let (a, b) = ("x", 'y');"#,
                "let (a, named) = (&x, |name| g(name),);",
            ],
        );
        assert_plain(&[
            "let (a, b) = channel();",
            "let (a, b) = (x.split)(1, 2);",
            "let (a, b) = (x, y).into();",
            "let pair = (x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "if let (Some(a), Some(b)) = (x, y) {}",
        ]);
    }

    #[test]
    fn an_assignment_sets_one_value() {
        assert_found(
            "one assignment for each value",
            &["(a, self.b) = (x, y);", "g(); (a, b) = (x, y)", "match x { 1 => (a, b) = (x, y), }"],
        );
        assert_plain(&[
            "(a, b) = x.split_at(1);",
            "(a, b) == (x, y)",
            "match x { (a, b) => (b, a), }",
        ]);
    }

    #[test]
    fn the_arguments_of_closures_have_names() {
        assert_found(
            "`it`",
            &["x.map(|it| it.id)", "let f = move |a, it: &A| a;", "g(&mut |it| 1)"],
        );
        assert_found("`one`", &["x.map(|(_, &one)| one)", "match x { _ => |one| 1 }"]);
        assert_plain(&[
            "x.map(|member| one(member) | it)",
            "x.map(|a: Vec<u8>| one | a)",
            "g(|| one, a || it || b, a | one | b)",
            "match x { A | B(one) | C => 1 }",
        ]);
    }

    #[test]
    fn a_receiver_has_only_the_parentheses_that_it_needs() {
        assert_found(
            "parentheses around a receiver",
            &[
                "(self.answers).ping(payload);",
                "let a = (x.iter().map(|b| b + 1)).count();",
                "return (x.parse::<Vec<u8>>()?[0].y.await).z;",
                "if !(vec![1, 2]).is_empty() {}",
                r#"match x { _ => ("text").len() }"#,
            ],
        );
        assert_plain(&[
            "(a + b).max(c); (a..b).len(); (a..).next(); (*a).b; (&a).b; (!a).b; (a != b).c;",
            "(a as u8).b; (2.0).sqrt(); (a, b).c(); (A { b }).c(); ().a(); (a.b)..c;",
            "f(a).b; f::<u8>(a).b; f!(a).b; (self.f)(a).b; f[0](a).b; f()?(a).b;",
        ]);
    }

    #[test]
    fn comments_and_strings_are_not_code() {
        assert_plain(&[
            "// let (a, b) = (x, y);\n",
            "/* x.map(|it| 1) */",
            r#"g('"', "\" (a.b).c()");"#,
            r##"g(r#"" x.map(|one| 1)"#);"##,
        ]);
    }

    #[test]
    fn a_problem_has_its_file_and_line() {
        let code = "/// é\nfn f() {\n    g(\"a\nb\");\n    let (a, b) = (\n        x, y);\n}\n";
        assert_eq!(
            problems("src/a.rs", code),
            ["src/a.rs:5: a tuple binds several values; write one `let` for each value"]
        );
    }
}
