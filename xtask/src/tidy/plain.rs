//! Checks that Rust is written plainly, where clippy has no lint for it.
//!
//! | instead of | write |
//! |---|---|
//! | `let (a, b) = (x, y);` | one `let` for each value |
//! | `(a, b) = (x, y);` | one assignment for each value |
//! | a closure argument `it` or `one` | the name of what it is |
//! | `(self.answers).ping()` | `self.answers.ping()` |

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Expr, Lit, Pat};

use super::syntax::{self, Trees};

/// Names that fit any value.
const VAGUE_NAMES: [&str; 2] = ["it", "one"];

pub(super) fn check(trees: &Trees) -> Vec<String> {
    let mut problems = Vec::new();
    for (file, tree) in trees {
        Rules { file, problems: &mut problems, in_arguments: false }.visit_file(tree);
    }
    problems
}

struct Rules<'a> {
    file: &'a str,
    problems: &'a mut Vec<String>,
    /// Whether the patterns are the arguments of a closure.
    in_arguments: bool,
}

impl Rules<'_> {
    fn report(&mut self, node: &impl Spanned, advice: &str) {
        self.problems.push(format!("{}:{}: {advice}", self.file, syntax::line(node)));
    }
}

impl Visit<'_> for Rules<'_> {
    fn visit_local(&mut self, local: &syn::Local) {
        let pattern = if let Pat::Type(typed) = &local.pat { &*typed.pat } else { &local.pat };
        // `let … else` tests a pattern.
        if let (Pat::Tuple(_), Some(init)) = (pattern, &local.init)
            && init.diverge.is_none()
            && is_tuple(&init.expr)
        {
            self.report(local, "a tuple binds several values; write one `let` for each value");
        }
        visit::visit_local(self, local);
    }

    fn visit_expr(&mut self, expression: &Expr) {
        if let Expr::Assign(assignment) = expression
            && is_tuple(&assignment.left)
            && is_tuple(&assignment.right)
        {
            let advice = "a tuple assigns several values; write one assignment for each value, or use `mem::swap`";
            self.report(expression, advice);
        }
        if let Some(Expr::Paren(wrapped)) = receiver(expression)
            && is_chain(&wrapped.expr)
        {
            let advice =
                "the parentheses around a receiver are needless; write `a.b.c()`, not `(a.b).c()`";
            self.report(expression, advice);
        }
        visit::visit_expr(self, expression);
    }

    fn visit_expr_closure(&mut self, closure: &syn::ExprClosure) {
        self.in_arguments = true;
        closure.inputs.iter().for_each(|argument| self.visit_pat(argument));
        self.in_arguments = false;
        self.visit_expr(&closure.body);
    }

    fn visit_pat_ident(&mut self, pattern: &syn::PatIdent) {
        let name = &pattern.ident;
        if self.in_arguments && VAGUE_NAMES.iter().any(|vague| name == vague) {
            let advice = format!(
                "a closure's argument is named `{name}`; name it after what it is, as in `|member|`"
            );
            self.report(pattern, &advice);
        }
    }

    fn visit_macro(&mut self, call: &syn::Macro) {
        syntax::statements(call.tokens.clone()).iter().for_each(|inner| self.visit_stmt(inner));
    }
}

fn is_tuple(expression: &Expr) -> bool {
    matches!(expression, Expr::Tuple(tuple) if tuple.elems.len() > 1)
}

/// What stands before the dot.
fn receiver(expression: &Expr) -> Option<&Expr> {
    match expression {
        Expr::Await(outer) => Some(&outer.base),
        Expr::Field(outer) => Some(&outer.base),
        Expr::MethodCall(outer) => Some(&outer.receiver),
        _ => None,
    }
}

/// Whether it is only a path or a text with its fields, calls, indexes and `?`, which binds as
/// tightly without parentheses. Numbers keep them, as in `(2.0).sqrt()`.
fn is_chain(expression: &Expr) -> bool {
    match expression {
        Expr::Path(_) | Expr::Macro(_) | Expr::Array(_) | Expr::Paren(_) => true,
        Expr::Lit(literal) => matches!(literal.lit, Lit::Str(_)),
        Expr::Call(call) => is_chain(&call.func),
        Expr::Index(index) => is_chain(&index.expr),
        Expr::Try(tried) => is_chain(&tried.expr),
        _ => receiver(expression).is_some_and(is_chain),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(file: &str, code: &str) -> Vec<String> {
        check(&syntax::of(&[(file, code)]))
    }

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
    fn the_arguments_of_macros_are_code() {
        assert_found(
            "`it`",
            &[
                r#"assert!(x.any(|it| 1), "{a}");"#,
                r#"json!({"a": [x.map(|it| 1)]});"#,
                "select! { a = f() => x.map(|it| 1), else => {} }",
            ],
        );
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
