//! Checks the crates of the workspace against `edges.rs` and ARCHITECTURE.md, and that none can be
//! published.

use std::collections::BTreeSet;
use std::path::Path;

use super::graph::Graph;
use crate::Result;
use crate::edges::CRATES;

/// The dependencies between the crates are exactly those in `edges.rs`.
pub(super) fn edges_match(graph: &Graph) -> Vec<String> {
    let mut problems = Vec::new();
    for (name, used) in &graph.edges {
        let Some(krate) = CRATES.iter().find(|krate| krate.name == name) else {
            problems.push(format!("the crate {name} is missing in xtask/src/edges.rs"));
            continue;
        };
        let allowed: BTreeSet<String> = krate.uses.iter().map(|&other| other.to_owned()).collect();
        for other in used.difference(&allowed) {
            problems.push(format!("{name} uses {other}, which xtask/src/edges.rs does not allow"));
        }
        for other in allowed.difference(used) {
            problems.push(format!(
                "{name} does not use {other}; remove it from the list in xtask/src/edges.rs"
            ));
        }
    }
    for krate in CRATES.iter().filter(|krate| !graph.edges.contains_key(krate.name)) {
        problems.push(format!(
            "xtask/src/edges.rs lists the crate {}, which does not exist",
            krate.name
        ));
    }
    problems
}

/// Crates outside of `tests/` use those inside it only as dev-dependencies, so that no released
/// program contains one. A line in `edges.rs` does not allow it.
pub(super) fn test_crates(graph: &Graph, workspace: &Path) -> Vec<String> {
    let tests = workspace.join("tests");
    let is_for_tests = |name: &str| {
        let mut packages = graph.packages.iter();
        packages
            .any(|package| package.name == name && Path::new(&package.folder).starts_with(&tests))
    };
    let mut problems = Vec::new();
    for (name, used) in graph.edges.iter().filter(|(name, _)| !is_for_tests(name)) {
        for other in used.iter().filter(|other| is_for_tests(other)) {
            problems.push(format!(
                "{name} uses {other}, which is a crate for tests; move it to [dev-dependencies]"
            ));
        }
    }
    problems
}

pub(super) fn architecture() -> Result<Vec<String>> {
    let text = std::fs::read_to_string(crate::paths::workspace().join("ARCHITECTURE.md"))
        .map_err(|error| format!("cannot read ARCHITECTURE.md: {error}"))?;
    let missing =
        CRATES.iter().map(|krate| krate.name).filter(|name| !text.contains(&format!("`{name}`")));
    let problem = |name| format!("ARCHITECTURE.md does not mention the crate `{name}`");
    Ok(missing.map(problem).collect())
}

pub(super) fn manifests(graph: &Graph) -> Vec<String> {
    let workspace_members = graph.packages.iter().filter(|package| package.source.is_none());
    let published = workspace_members.filter(|package| package.may_be_published);
    published
        .map(|package| {
            format!(
                "{}: add `publish.workspace = true` to its manifest, so that it is not published",
                package.name
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::graph::Package;

    fn graph(edges: &[(&str, &[&str])]) -> Graph {
        let edges = edges.iter().map(|(name, uses)| {
            ((*name).to_owned(), uses.iter().map(|&other| other.to_owned()).collect())
        });
        Graph { packages: Vec::new(), edges: edges.collect(), roots: Vec::new() }
    }

    #[test]
    fn only_crates_for_tests_may_use_each_other() {
        let mut graph = graph(&[("sim", &["testplatform", "wal"]), ("wal", &["testplatform"])]);
        for (name, parent) in [("sim", "tests"), ("testplatform", "tests"), ("wal", "node")] {
            graph.packages.push(Package {
                name: name.to_owned(),
                source: None,
                may_be_published: false,
                folder: format!("/tests/quorate/{parent}/{name}"),
            });
        }
        let problems = test_crates(&graph, Path::new("/tests/quorate"));
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].starts_with("wal uses testplatform"), "{problems:?}");
    }

    #[test]
    fn missing_and_obsolete_dependencies_are_reported() {
        let mut edges: Vec<(&str, &[&str])> =
            CRATES.iter().map(|krate| (krate.name, krate.uses)).collect();
        assert_eq!(edges_match(&graph(&edges)), Vec::<String>::new());
        edges[0].1 = &["wal"];
        assert!(edges_match(&graph(&edges))[0].contains("api uses wal"));
        let wal = edges.iter().position(|(name, _)| *name == "wal").expect("wal is in the list");
        edges[0].1 = &[];
        edges[wal].1 = &["marks", "platform"];
        assert!(edges_match(&graph(&edges))[0].contains("wal does not use raftpb"));
    }
}
