//! Checks that `rpc` has no static that can change, so that several members can run in one process.
//!
//! A declaration does not show whether its type contains an atomic or a lock. So every
//! static, also one of a thread or a task, must be listed here with the reason why it is harmless.

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};

use super::syntax::{self, Trees};

const FOLDER: &str = "node/crates/rpc/src/";

/// The allowed statics, by their file and their name.
const ALLOWED: &[(&str, &str)] = &[
    // Constants.
    ("transport/gateway/routes.rs", "ROUTES"),
    ("transport/grpc/response.rs", "SUCCESS"),
    ("transport/grpc/response.rs", "USUAL_HEADERS"),
    ("handlers/kv.rs", "READ_INLINE_BYTES_MAX"),
    ("transport/metadata.rs", "NONE"),
    ("methods.rs", "METHODS"),
    ("methods.rs", "RULES"),
    ("shared/read_turns.rs", "LARGE_READ_BYTES"),
    // A task-local value that exists only while one request arrives.
    ("limits/memory/waiting.rs", "WAS_PAUSED"),
    // A thread's buffer for reads, whose content is not used after the poll that has filled it.
    ("transport/session.rs", "INPUT"),
];

/// Returns the statics that are not in [`ALLOWED`], and the entries of it that do not exist.
pub(super) fn check(trees: &Trees) -> Vec<String> {
    problems(trees, ALLOWED)
}

fn problems(trees: &Trees, allowed: &[(&str, &str)]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut unused = allowed.to_vec();
    for (path, tree) in trees {
        let Some(file) = path.strip_prefix(FOLDER) else { continue };
        let mut statics = Statics(Vec::new());
        statics.visit_file(tree);
        for (line, name) in statics.0 {
            unused.retain(|entry| *entry != (file, &name));
            if !allowed.contains(&(file, &name)) {
                problems.push(format!(
                    "{path}:{line}: all members of a process would share the static {name}; move it into a part of `Shared` or into `Context`, or list it in xtask/src/tidy/statics.rs if it never changes"
                ));
            }
        }
    }
    for (file, name) in unused {
        problems.push(format!(
            "{FOLDER}{file} has no static {name}; correct xtask/src/tidy/statics.rs"
        ));
    }
    problems
}

/// The lines and names of statics.
struct Statics(Vec<(usize, String)>);

impl Visit<'_> for Statics {
    fn visit_item_static(&mut self, item: &syn::ItemStatic) {
        self.0.push((syntax::line(&item.ident), item.ident.to_string()));
        visit::visit_item_static(self, item);
    }

    /// The declarations in `task_local!` and in the definition of a macro are not valid Rust, so
    /// this looks for the keyword.
    fn visit_token_stream(&mut self, tokens: &TokenStream) {
        let mut before = String::new();
        for token in tokens.clone() {
            match &token {
                TokenTree::Group(group) => self.visit_token_stream(&group.stream()),
                TokenTree::Ident(name) if before == "static" => {
                    self.0.push((syntax::line(name), name.to_string()));
                }
                _ => {}
            }
            // The lifetime `'static` is two tokens.
            before = if before == "'" { String::new() } else { token.to_string() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statics_of_functions_threads_and_tasks_are_found() {
        let text = "fn f(name: &'static str) { static mut A: u8 = 0; }\n\
            thread_local!(static B: u8 = 0);\ntask_local! { static C: &'static str; }\n// static D: u8 = 0;";
        let mut statics = Statics(Vec::new());
        statics.visit_file(&syn::parse_file(text).unwrap());
        let expected = [(1, "A"), (2, "B"), (3, "C")].map(|(line, name)| (line, name.to_owned()));
        assert_eq!(statics.0, expected);
    }

    #[test]
    fn only_listed_statics_are_allowed_and_the_list_is_current() {
        let text = "static TABLE: [u8; 1] = [0];\nstatic COUNT: AtomicU64 = AtomicU64::new(0);\n";
        let files = syntax::of(&[(&format!("{FOLDER}a.rs"), text), ("node/src/a.rs", text)]);
        let found = problems(&files, &[("a.rs", "TABLE"), ("b.rs", "COUNT")]);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("node/crates/rpc/src/a.rs:2: "), "{found:?}");
        assert!(found[1].contains("b.rs has no static COUNT"), "{found:?}");
    }
}
