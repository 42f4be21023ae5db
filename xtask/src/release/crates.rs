//! The crates of others that are linked into a program, for its licences and its bill of materials.
//!
//! They come from `cargo tree` with the packages and features of the build. The graph of `cargo
//! metadata` has the features of the whole workspace, and so crates that the program lacks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Result, steps};

/// The dependencies of each crate. A crate has the form `name v1.2.3`, and one of the workspace is
/// followed by its path.
type Graph = BTreeMap<String, BTreeSet<String>>;

pub(crate) struct Linked {
    /// Those that the crates of the workspace use.
    pub(super) direct: BTreeSet<String>,
    /// By `name v1.2.3`.
    pub(super) crates: BTreeMap<String, Crate>,
}

pub(super) struct Crate {
    /// Its entry in `cargo metadata`.
    pub(super) metadata: Value,
    pub(super) uses: BTreeSet<String>,
}

impl Linked {
    /// `selection` has the flags for packages and features with which `package` is built.
    pub(crate) fn read(package: &str, selection: &[String], triple: &str) -> Result<Linked> {
        let mut tree = steps::cargo(&["tree", "--edges=normal,no-proc-macro", "--prefix=depth"]);
        tree.args(["--color=never", "--target", triple]).args(selection);
        let graph = graph(&steps::output(&mut tree)?);
        let (own, others): (Graph, Graph) =
            reachable(&graph, package)?.into_iter().partition(|(name, _)| is_own(name));
        let mut metadata = steps::cargo(&["metadata", "--format-version=1", "--all-features"]);
        metadata.args(["--filter-platform", triple]);
        let metadata: Value = serde_json::from_str(&steps::output(&mut metadata)?)
            .map_err(|error| format!("cargo metadata is not JSON: {error}"))?;
        let mut crates = BTreeMap::new();
        for (name, uses) in others {
            let mut packages = metadata["packages"].as_array().into_iter().flatten();
            let found = packages.find(|package| {
                name.split_once(" v").is_some_and(|(name, version)| {
                    package["name"] == name && package["version"] == version
                })
            });
            let metadata = found.ok_or(format!("cargo metadata has no crate {name}"))?.clone();
            crates.insert(name, Crate { metadata, uses });
        }
        let direct = own.into_values().flatten().filter(|name| !is_own(name)).collect();
        Ok(Linked { direct, crates })
    }
}

impl Crate {
    /// A text of the metadata; empty if it is absent.
    pub(super) fn field(&self, name: &str) -> &str {
        self.metadata[name].as_str().unwrap_or_default()
    }
}

fn is_own(name: &str) -> bool {
    name.contains(" (/")
}

/// Parses lines that begin with their depth. A repeated crate ends with `(*)` and has no children.
fn graph(tree: &str) -> Graph {
    let mut graph = Graph::new();
    let mut parents: Vec<&str> = Vec::new();
    for line in tree.lines() {
        let name = line.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let Ok(depth) = line[..line.len() - name.len()].parse() else { continue };
        let name = name.trim_end_matches(" (*)");
        parents.truncate(depth);
        if let Some(parent) = parents.last() {
            graph.entry((*parent).to_owned()).or_default().insert(name.to_owned());
        }
        graph.entry(name.to_owned()).or_default();
        parents.push(name);
    }
    graph
}

/// One build may have several programs.
fn reachable(graph: &Graph, package: &str) -> Result<Graph> {
    let is_root = |name: &&String| is_own(name) && name.starts_with(&format!("{package} v"));
    let root = graph.keys().find(is_root).ok_or(format!("cargo tree has no package {package}"))?;
    let mut reached = Graph::new();
    let mut queue = vec![root];
    while let Some(name) = queue.pop() {
        if reached.insert(name.clone(), graph[name].clone()).is_none() {
            queue.extend(&graph[name]);
        }
    }
    Ok(reached)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_has_the_crates_below_a_repeated_one_but_not_those_of_another_program() {
        let tree = "0a v1 (/w/a)\n1h2 v1\n2http v1\n1kube v5\n\n0b v1 (/w/b)\n1h2 v1 (*)\n";
        let reached = reachable(&graph(tree), "b").unwrap();
        assert_eq!(Vec::from_iter(reached.keys()), ["b v1 (/w/b)", "h2 v1", "http v1"]);
        assert!(reachable(&graph(tree), "h2").is_err());
    }
}
