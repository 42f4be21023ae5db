//! `changed`: runs the tests that the changes of the working tree can affect.
//!
//! A changed file affects its package and all packages that use it, directly or not, also in their
//! tests. A file outside of all packages, such as `Cargo.lock` or a page that a test reads, affects
//! every package.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::{Result, git, steps, suites};

/// Files and folders that neither a build nor a test reads. The other documents count as code,
/// because tests run their commands.
const ONLY_TEXT: &[&str] = &[
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "docs/README.md",
    "docs/decisions/",
    "tests/README.md",
    "tests/requirements.md",
    "xtask/site/",
];

/// The packages whose tests start the programs or read the files of other packages, which no
/// manifest shows.
const HIDDEN_USES: &[(&str, &[&str])] = &[
    ("conformance", &["quorate"]),
    ("crd", &["planner"]),
    ("e2e", &["quorate", "quorate-backup"]),
    ("failpoint", &["quorate"]),
    ("kubetest", &["e2e", "kubectl-quorate", "quorate", "quorate-backup", "quorate-operator"]),
    ("local", &["quorate"]),
    ("manifests", &["quorate-operator", "rpc", "server"]),
    ("modelcheck", &["server", "workers"]),
    ("quorate-backup", &["quorate"]),
    ("robustness", &["quorate"]),
    ("sim", &["quorate"]),
    ("x509", &["jwt", "tls"]),
];

#[derive(Default)]
struct Package {
    /// Relative to the workspace, with a slash at the end.
    folder: String,
    uses: BTreeSet<String>,
    tests_use: BTreeSet<String>,
}

/// The packages of the workspace by their names.
type Packages = BTreeMap<String, Package>;

/// `cargo xtask changed [COMMIT]`
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let since = match arguments {
        [] => "HEAD",
        [commit] if !commit.starts_with('-') => commit,
        _ => return Err(format!("expected at most one commit, found {arguments:?}")),
    };
    if !git::has_commit(since) {
        return Err(format!("SINCE is {since:?}, expected a commit of this clone, such as HEAD~1"));
    }
    let mut files = git::changed_since(since)?;
    files.retain(|file| !ONLY_TEXT.iter().any(|text| file.starts_with(text)));
    if files.is_empty() {
        println!(
            "No code differs from {since}. For committed changes: make test-changed SINCE=HEAD~1"
        );
        return Ok(());
    }
    let packages = read_packages()?;
    let affected = affected(&packages, &files);
    let edited = files.iter().filter_map(|file| owner(&packages, file)).collect();
    let names: Vec<&str> = affected.iter().copied().collect();
    println!("== changed: {} files, which affect {}", files.len(), names.join(", "));
    suites::run_affected(&affected, &edited)
}

fn read_packages() -> Result<Packages> {
    let metadata = steps::packages()?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let root = text(&metadata["workspace_root"]) + "/";
    let mut packages = Packages::new();
    for described in metadata["packages"].as_array().into_iter().flatten() {
        let name = text(&described["name"]);
        let manifest = text(&described["manifest_path"]);
        let folder =
            manifest.strip_prefix(&root).unwrap_or(&manifest).trim_end_matches("Cargo.toml");
        let mut package = Package { folder: folder.to_owned(), ..Package::default() };
        let dependencies = described["dependencies"].as_array().into_iter().flatten();
        for dependency in dependencies.filter(|dependency| dependency["path"].is_string()) {
            let is_for_tests = dependency["kind"] == "dev";
            let used = if is_for_tests { &mut package.tests_use } else { &mut package.uses };
            used.insert(text(&dependency["name"]));
        }
        for (_, used) in HIDDEN_USES.iter().filter(|(user, _)| *user == name) {
            package.tests_use.extend(used.iter().map(|used| (*used).to_owned()));
        }
        packages.insert(name, package);
    }
    Ok(packages)
}

/// The innermost package whose folder contains the file.
fn owner<'a>(packages: &'a Packages, file: &str) -> Option<&'a str> {
    let containing = packages.iter().filter(|(_, package)| file.starts_with(&package.folder));
    containing.max_by_key(|(_, package)| package.folder.len()).map(|(name, _)| name.as_str())
}

/// The packages whose tests can have another result.
fn affected<'a>(packages: &'a Packages, files: &[String]) -> BTreeSet<&'a str> {
    let owners: Option<Vec<&str>> = files.iter().map(|file| owner(packages, file)).collect();
    let Some(mut next) = owners else {
        return packages.keys().map(String::as_str).collect();
    };
    let mut rebuilt = BTreeSet::new();
    let mut tested = BTreeSet::new();
    while let Some(changed) = next.pop() {
        if !rebuilt.insert(changed) {
            continue;
        }
        for (name, package) in packages {
            if package.uses.contains(changed) {
                next.push(name);
            } else if package.tests_use.contains(changed) {
                // The users of this package do not contain its tests.
                tested.insert(name.as_str());
            }
        }
    }
    &rebuilt | &tested
}

#[cfg(test)]
mod tests {
    use super::*;

    fn affected_by(file: &str) -> BTreeSet<String> {
        let packages = read_packages().unwrap();
        affected(&packages, &[file.to_owned()]).into_iter().map(str::to_owned).collect()
    }

    #[test]
    fn a_change_affects_the_users_of_its_package_and_the_tests_of_their_programs() {
        let affected = affected_by("node/crates/mvcc/src/lib.rs");
        for package in ["mvcc", "apply", "server", "sim", "quorate", "local", "e2e"] {
            assert!(affected.contains(package), "{package}");
        }
        for package in ["backend", "wal", "http2", "planner"] {
            assert!(!affected.contains(package), "{package}");
        }
    }

    #[test]
    fn a_change_affects_the_tests_that_read_its_source() {
        assert!(affected_by("node/crates/wal/src/lib.rs").contains("failpoint"));
        assert!(affected_by("node/crates/server/src/lib.rs").contains("manifests"));
        assert!(affected_by("tests/e2e/tests/e2e/migration/clients.rs").contains("kubetest"));
    }

    #[test]
    fn a_package_for_tests_affects_only_the_tests_that_use_it() {
        let affected = affected_by("tests/fuzz/src/lib.rs");
        assert!(affected.contains("wal") && !affected.contains("sim"), "{affected:?}");
    }

    #[test]
    fn a_file_outside_of_the_packages_affects_all() {
        assert_eq!(affected_by("Cargo.lock").len(), read_packages().unwrap().len());
    }

    #[test]
    fn the_packages_of_the_hidden_uses_exist() {
        let packages = read_packages().unwrap();
        for (user, used) in HIDDEN_USES {
            for name in used.iter().chain([user]) {
                assert!(packages.contains_key(*name), "{name}");
            }
        }
    }
}
