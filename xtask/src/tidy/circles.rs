//! Checks that the modules of a crate form layers: no more than two use each other in a circle.
//!
//! The rule holds between files, and between top-level modules with all their descendants. A module
//! and its own descendants may use each other.

use std::collections::BTreeSet;

use super::imports::{self, ItemPath, Uses};
use super::syntax::Trees;

/// Two modules that use each other can be read as one. A larger circle has no place to start.
const CIRCLE_MODULES_MAX: usize = 2;

/// Returns the circles in the crates with these root files, each with the uses that form it.
pub(super) fn check(trees: &Trees, roots: &[String]) -> Vec<String> {
    roots.iter().flat_map(|root| of_crate(trees, root)).collect()
}

fn of_crate(trees: &Trees, root: &str) -> Vec<String> {
    let uses = imports::of_crate(trees, root);
    if uses.is_empty() {
        return vec![format!("{root} is the root of a crate, but git does not list it")];
    }
    let mut reported = BTreeSet::new();
    let mut problems = Vec::new();
    for (what, depth) in [("files", usize::MAX), ("top-level modules", 1)] {
        let graph = graph(&uses, depth);
        for start in graph.keys() {
            let mut circle = reachable(&graph, start);
            circle.retain(|module| reachable(&graph, module).contains(start));
            if circle.len() > CIRCLE_MODULES_MAX && reported.insert(circle.clone()) {
                problems.push(format!(
                    "{root}: {} {what} use each other in a circle; move what they share below them:{}",
                    circle.len(),
                    uses_within(&graph, &circle)
                ));
            }
        }
    }
    problems
}

/// The uses between modules whose paths are cut at `depth`, without those of ancestors and
/// descendants.
fn graph(uses: &Uses, depth: usize) -> Uses {
    let cut = |module: &ItemPath| module[..module.len().min(depth)].to_vec();
    let mut graph = Uses::new();
    for (module, used) in uses {
        let from = cut(module);
        let others = used.iter().map(cut);
        let others = others.filter(|to| !to.starts_with(&from) && !from.starts_with(to));
        graph.entry(from.clone()).or_default().extend(others);
    }
    graph
}

fn reachable(graph: &Uses, start: &ItemPath) -> BTreeSet<ItemPath> {
    let mut reached = BTreeSet::new();
    let mut next = vec![start];
    while let Some(module) = next.pop() {
        if reached.insert(module.clone()) {
            next.extend(&graph[module]);
        }
    }
    reached
}

fn uses_within(graph: &Uses, circle: &BTreeSet<ItemPath>) -> String {
    let line = |module: &ItemPath| {
        let used = graph[module].intersection(circle).map(|used| used.join("::"));
        format!("\n    {} uses {}", module.join("::"), used.collect::<Vec<_>>().join(", "))
    };
    circle.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::files::Texts;
    use crate::tidy::syntax;

    /// The problems of a crate with the modules `a`, `a::x`, `a::y`, `b` and `c`, in which the first
    /// module of each pair uses the second.
    fn problems(uses: &[(&str, &str)]) -> Vec<String> {
        let mut files = Texts::new();
        for file in ["a/x", "a/y", "b", "c"] {
            files.insert(format!("src/{file}.rs"), String::new());
        }
        files.insert("src/lib.rs".into(), "mod a; mod b; mod c;".into());
        files.insert("src/a.rs".into(), "mod x; mod y;".into());
        for (from, to) in uses {
            let file = format!("src/{}.rs", from.replace("::", "/"));
            files.get_mut(&file).unwrap().push_str(&format!("fn f() {{ crate::{to}::g() }}"));
        }
        of_crate(&syntax::parse(&files).unwrap(), "src/lib.rs")
    }

    #[test]
    fn three_files_in_a_circle_are_reported_once() {
        assert_eq!(
            problems(&[("a", "b"), ("b", "c"), ("c", "a")]),
            ["src/lib.rs: 3 files use each other in a circle; move what they share below them:\
                \n    a uses b\n    b uses c\n    c uses a"]
        );
        assert_eq!(problems(&[("a::x", "a::y"), ("a::y", "b"), ("b", "a::x")]).len(), 1);
    }

    #[test]
    fn a_circle_of_folders_needs_no_circle_of_files() {
        let found = problems(&[("a::x", "b"), ("b", "c"), ("c", "a::y")]);
        assert!(found[0].starts_with("src/lib.rs: 3 top-level modules"), "{found:?}");
    }

    #[test]
    fn layers_pairs_and_families_are_allowed() {
        assert_eq!(problems(&[("a", "b"), ("b", "c"), ("a", "c")]), [""; 0]);
        assert_eq!(problems(&[("a", "b"), ("b", "a"), ("b", "c")]), [""; 0]);
        let family = [("a", "a::x"), ("a::x", "a::y"), ("a::y", "a")];
        assert_eq!(problems(&family), [""; 0]);
    }

    #[test]
    fn a_crate_that_has_moved_is_reported() {
        let roots = ["a/src/lib.rs".to_owned(), "b/src/main.rs".to_owned()];
        assert_eq!(check(&Trees::new(), &roots).len(), roots.len());
    }

    #[test]
    fn a_program_is_checked_apart_from_the_library_in_its_folder() {
        let files = [
            ("src/lib.rs", ""),
            ("src/main.rs", "mod a; mod b; mod c;"),
            ("src/a.rs", "use crate::b;"),
            ("src/b.rs", "use crate::c;"),
            ("src/c.rs", "use crate::a;"),
        ];
        let files = syntax::of(&files);
        let found = check(&files, &["src/lib.rs".to_owned(), "src/main.rs".to_owned()]);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("src/main.rs: 3 files"), "{found:?}");
    }
}
