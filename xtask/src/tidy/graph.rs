//! The graph of packages, as `cargo metadata` reports it.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Result, steps};

/// The platform whose dependencies are checked. Only Linux is supported.
pub(super) const PLATFORM: &str = "x86_64-unknown-linux-gnu";

/// The packages and dependencies in the output of `cargo metadata`.
pub(super) struct Graph {
    pub(super) packages: Vec<Package>,
    /// The crates of the workspace that each crate uses outside of tests.
    pub(super) edges: BTreeMap<String, BTreeSet<String>>,
    /// The root file of each library and program of the workspace, as a path in the repository.
    pub(super) roots: Vec<String>,
}

pub(super) struct Package {
    pub(super) name: String,
    /// The registry or repository; `None` for crates of the workspace.
    pub(super) source: Option<String>,
    pub(super) may_be_published: bool,
    pub(super) folder: String,
}

impl Graph {
    pub(super) fn read() -> Result<Graph> {
        let text = steps::output(&mut steps::cargo(&[
            "metadata",
            "--format-version=1",
            "--filter-platform",
            PLATFORM,
        ]))?;
        let root = serde_json::from_str(&text)
            .map_err(|error| format!("cannot read cargo metadata: {error}"))?;
        Ok(Graph::from_json(&root))
    }

    fn from_json(root: &Value) -> Graph {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let workspace_members: BTreeSet<String> =
            list(&root["workspace_members"]).iter().map(text).collect();
        let mut names = BTreeMap::new();
        let mut packages = Vec::new();
        let mut roots = Vec::new();
        let workspace = format!("{}/", text(&root["workspace_root"]));
        for package in list(&root["packages"]) {
            if workspace_members.contains(&text(&package["id"])) {
                for target in list(&package["targets"]) {
                    if !matches!(target["kind"][0].as_str(), Some("test" | "bench")) {
                        let file = text(&target["src_path"]);
                        roots.push(file.strip_prefix(&workspace).unwrap_or(&file).to_owned());
                    }
                }
            }
            names.insert(text(&package["id"]), text(&package["name"]));
            packages.push(Package {
                name: text(&package["name"]),
                source: package["source"].as_str().map(str::to_owned),
                may_be_published: package["publish"] != serde_json::json!([]),
                folder: text(&package["manifest_path"]).trim_end_matches("/Cargo.toml").to_owned(),
            });
        }
        let mut edges: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for node in list(&root["resolve"]["nodes"])
            .iter()
            .filter(|node| workspace_members.contains(&text(&node["id"])))
        {
            let used = edges.entry(names[&text(&node["id"])].clone()).or_default();
            for dependency in list(&node["deps"]) {
                let for_tests_only =
                    list(&dependency["dep_kinds"]).iter().all(|kind| kind["kind"] == "dev");
                if workspace_members.contains(&text(&dependency["pkg"])) && !for_tests_only {
                    used.insert(names[&text(&dependency["pkg"])].clone());
                }
            }
        }
        Graph { packages, edges, roots }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_of_tests_are_ignored() {
        let node = |id: &str, deps: Value| serde_json::json!({"id": id, "deps": deps});
        let package = |name: &str| {
            serde_json::json!({"id": name, "name": name, "version": "0.1.0", "license": "Apache-2.0", "source": null,
                "publish": [], "manifest_path": format!("/a/{name}/Cargo.toml")})
        };
        let root = serde_json::json!({
            "workspace_members": ["wal", "platform", "testkit"],
            "packages": [package("wal"), package("platform"), package("testkit")],
            "resolve": {"nodes": [
                node("wal", serde_json::json!([
                    {"pkg": "platform", "dep_kinds": [{"kind": null}, {"kind": "dev"}]},
                    {"pkg": "testkit", "dep_kinds": [{"kind": "dev"}]},
                ])),
                node("platform", serde_json::json!([])),
                node("testkit", serde_json::json!([])),
            ]},
        });
        let graph = Graph::from_json(&root);
        assert_eq!(graph.edges["wal"], BTreeSet::from(["platform".to_owned()]));
        assert!(graph.packages.iter().all(|package| !package.may_be_published));
    }

    #[test]
    fn the_roots_are_the_libraries_and_programs_of_the_workspace() {
        let target = |kind: &str, file: &str| serde_json::json!({"kind": [kind], "src_path": file});
        let root = serde_json::json!({
            "workspace_root": "/a",
            "workspace_members": ["wal"],
            "packages": [
                {"id": "wal", "targets": [
                    target("lib", "/a/wal/src/lib.rs"),
                    target("bin", "/a/wal/src/bin/dump.rs"),
                    target("test", "/a/wal/tests/crash.rs"),
                ]},
                {"id": "bytes", "targets": [target("lib", "/registry/bytes/src/lib.rs")]},
            ],
        });
        assert_eq!(Graph::from_json(&root).roots, ["wal/src/lib.rs", "wal/src/bin/dump.rs"]);
    }
}
