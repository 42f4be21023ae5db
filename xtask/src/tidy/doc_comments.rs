//! Finds modules, public traits and public functions without a doc comment, and examples in doc
//! comments that no suite would run.
//!
//! The compiler's lint `missing_docs` would also require a comment on each field and variant, where
//! it often only repeats the name.

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, FnArg, Ident, Item, Lit, Signature, Type, Visibility};

use super::syntax::{self, Trees};

/// Tests and the operator's program need no comments.
const EXEMPT: [&str; 4] = ["tests/", "/tests.rs", "_tests.rs", "operator/src/"];

pub(super) fn check(trees: &Trees) -> Vec<String> {
    let mut problems = Vec::new();
    for (file, tree) in trees {
        problems.extend(runnable_examples(tree).into_iter().map(|line| format!(
            "{file}:{line}: no test suite runs the code in this doc comment; mark it as text or move it to a unit test"
        )));
        if file.contains("/src/") && !EXEMPT.iter().any(|part| file.contains(part)) {
            problems.extend(missing(tree).into_iter().map(|(line, item)| {
                format!(
                    "{file}:{line}: {item} has no doc comment; add a sentence that helps a reader"
                )
            }));
        }
    }
    problems
}

/// Returns the line number and the name of each item that needs a doc comment and has none. Ignores
/// items under `#[cfg(test)]` and the methods of types that are private to the crate.
fn missing(tree: &syn::File) -> Vec<(usize, String)> {
    let private_types = tree.items.iter().filter_map(|item| match item {
        Item::Struct(item) if !is_public(&item.vis) => Some(&item.ident),
        Item::Enum(item) if !is_public(&item.vis) => Some(&item.ident),
        _ => None,
    });
    let mut found = Missing { private_types: private_types.collect(), items: Vec::new() };
    if !is_documented(&tree.attrs) {
        found.items.push((1, "module".to_owned()));
    }
    found.visit_file(tree);
    found.items
}

struct Missing<'a> {
    private_types: Vec<&'a Ident>,
    items: Vec<(usize, String)>,
}

impl Missing<'_> {
    /// A constructor and a getter need no comment: it would only repeat the name.
    fn function(
        &mut self,
        attributes: &[Attribute],
        visibility: &Visibility,
        function: &Signature,
    ) {
        let is_getter = function.inputs.len() == 1
            && matches!(&function.inputs[0], FnArg::Receiver(receiver) if receiver.mutability.is_none());
        if function.ident != "new" && !is_getter && !syntax::is_test(attributes) {
            self.require(attributes, visibility, "fn", &function.ident);
        }
    }

    fn require(
        &mut self,
        attributes: &[Attribute],
        visibility: &Visibility,
        kind: &str,
        name: &Ident,
    ) {
        if is_public(visibility) && !is_documented(attributes) {
            self.items.push((syntax::line(name), format!("{kind} {name}")));
        }
    }

    fn is_private(&self, implemented: &Type) -> bool {
        let Type::Path(implemented) = implemented else { return false };
        implemented.path.segments.iter().any(|segment| self.private_types.contains(&&segment.ident))
    }
}

impl Visit<'_> for Missing<'_> {
    fn visit_item(&mut self, item: &Item) {
        match item {
            _ if syntax::is_test_item(item) => {}
            Item::Fn(item) => self.function(&item.attrs, &item.vis, &item.sig),
            Item::Trait(item) => self.require(&item.attrs, &item.vis, "trait", &item.ident),
            Item::Impl(block) if self.is_private(&block.self_ty) => {}
            _ => visit::visit_item(self, item),
        }
    }

    fn visit_impl_item_fn(&mut self, method: &syn::ImplItemFn) {
        self.function(&method.attrs, &method.vis, &method.sig);
    }
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}

fn is_documented(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("doc"))
}

/// The lines at which a code block starts that rustdoc would treat as a test, which `make test`
/// does not run.
fn runnable_examples(tree: &syn::File) -> Vec<usize> {
    /// The text of all doc comments, each in its line of the file.
    struct Comments(Vec<String>);
    impl Visit<'_> for Comments {
        fn visit_meta_name_value(&mut self, attribute: &syn::MetaNameValue) {
            if let Expr::Lit(syn::ExprLit { lit: Lit::Str(text), .. }) = &attribute.value
                && attribute.path.is_ident("doc")
            {
                let line = syntax::line(text);
                self.0.resize(self.0.len().max(line), String::new());
                self.0[line - 1] = text.value();
            }
        }
    }
    let mut comments = Comments(Vec::new());
    comments.visit_file(tree);
    let text = comments.0.join("\n");
    let is_rust = |language: &str| {
        language.is_empty() || language.starts_with("rust") || language.starts_with("should_panic")
    };
    let blocks = Parser::new(&text).into_offset_iter().filter(|(event, _)| {
        matches!(event, Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) if is_rust(language))
    });
    blocks.map(|(_, place)| text[..place.start].matches('\n').count() + 1).collect()
}

#[cfg(test)]
mod tests {
    use super::runnable_examples;

    fn missing(text: &str) -> Vec<(usize, String)> {
        super::missing(&syn::parse_file(text).unwrap())
    }

    #[test]
    fn only_code_blocks_that_rustdoc_compiles_are_reported() {
        let text = "//! ```text\n//! a → b\n//! ```\n/// ```\n/// run();\n/// ```\nfn run() {}\n";
        assert_eq!(runnable_examples(&syn::parse_file(text).unwrap()), [4]);
    }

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
