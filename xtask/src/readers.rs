//! Which suites can read a file, and so lose their pass when it changes (passes.rs).
//!
//! The whole gate takes many hours, so the correction of one test must not repeat the suites that
//! do not run it. Only the sources of test programs and the pages are told apart. Every suite reads
//! every other file: the product, the manifests, the harness, the tools and the rest of xtask.

/// The folders of `tests/` whose programs a suite runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Runs {
    /// Also the tests in the crates of the product.
    Everything,
    Only(&'static [&'static str]),
}

/// Beginnings of paths, and the only folders of `tests/` that read them. The first match counts.
const READERS: &[(&str, &[&str])] = &[
    ("README.md", &["e2e"]),
    ("docs/", &["e2e", "kubetest", "release"]),
    ("node/crates/tls/tests/", &[]),
    ("tests/conformance/exceptions.yaml", &["conformance"]),
    ("tests/conformance/tests/", &["conformance"]),
    ("tests/e2e/tests/e2e/migration/clients.rs", &["e2e", "kubetest"]),
    ("tests/e2e/tests/", &["e2e"]),
    ("tests/faults/src/", &["faults"]),
    ("tests/kubecluster/src/", &["kubecluster"]),
    ("tests/kubetest/tests/kube/kubeadm/", &["kubecluster", "kubetest", "release"]),
    ("tests/kubetest/tests/", &["kubetest"]),
    ("tests/release/", &["release"]),
    ("tests/robustness/tests/", &["robustness"]),
    ("tests/sim/src/", &["sim"]),
    // This file decides which suites run again, and nothing about how they run.
    ("xtask/src/readers.rs", &[]),
];

impl Runs {
    /// For a long suite with these packages, where none means all of the suite `fast`.
    pub(crate) fn packages(packages: &'static [&'static str]) -> Runs {
        let is_in_tests =
            |package: &&str| crate::paths::workspace().join("tests").join(package).is_dir();
        if !packages.is_empty() && packages.iter().all(is_in_tests) {
            Runs::Only(packages)
        } else {
            Runs::Everything
        }
    }

    pub(crate) fn reads(self, file: &str) -> bool {
        let listed = READERS.iter().find(|(start, _)| file.starts_with(start));
        match (self, listed) {
            (Runs::Only(folders), Some((_, readers))) => {
                folders.iter().any(|folder| readers.contains(folder))
            }
            _ => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{git, paths};

    #[test]
    fn every_suite_reads_the_product_and_what_the_tests_share() {
        for file in [
            "node/src/main.rs",
            "node/crates/tls/src/lib.rs",
            "node/crates/tls/testdata/accepted-by-etcd/ca-true.pem",
            "operator/src/lib.rs",
            "charts/quorate/values.yaml",
            "Cargo.lock",
            "Makefile",
            "tests/e2e/Cargo.toml",
            "tests/testkit/src/lib.rs",
            "xtask/src/more/table.rs",
        ] {
            assert!(Runs::Only(&[]).reads(file), "{file}");
        }
    }

    #[test]
    fn a_test_is_read_only_by_the_suites_of_its_program() {
        let test = "tests/e2e/tests/e2e/start.rs";
        assert!(Runs::packages(&["e2e"]).reads(test));
        assert!(!Runs::packages(&["kubetest"]).reads(test));
        assert!(Runs::packages(&[]).reads(test) && Runs::packages(&["planner"]).reads(test));
        let of_crate = "node/crates/tls/tests/handshakes.rs";
        assert!(!Runs::packages(&["e2e"]).reads(of_crate));
        assert!(Runs::packages(&[]).reads(of_crate) && Runs::packages(&["tls"]).reads(of_crate));
    }

    /// Finds the paths in the sources of `tests/`, such as those of `#[path]` and `include_str!`.
    #[test]
    fn a_folder_that_names_a_listed_file_is_among_its_readers() {
        let tracked = git::output(&["ls-files"]).unwrap();
        let tracked: Vec<&str> = tracked.lines().collect();
        let mut found = 0;
        for source in tracked.iter().filter(|file| file.starts_with("tests/")) {
            let folder = source.split('/').nth(1).unwrap();
            let is_source = [".rs", ".py", ".sh", ".toml"].iter().any(|end| source.ends_with(end));
            if !is_source || folder == "tools" {
                continue;
            }
            let text = std::fs::read_to_string(paths::workspace().join(source)).unwrap();
            for literal in text.split('"') {
                let path = literal.trim_start_matches("../");
                let named = [path.to_owned(), format!("tests/{path}")];
                for file in named.iter().filter(|file| tracked.contains(&file.as_str())) {
                    let listed = READERS.iter().find(|(start, _)| file.starts_with(start));
                    if let Some((_, readers)) = listed {
                        found += 1;
                        assert!(readers.contains(&folder), "{source} reads {file}");
                    }
                }
            }
        }
        assert!(found >= 4, "{found}");
        for (start, _) in READERS {
            assert!(tracked.iter().any(|file| file.starts_with(start)), "{start}");
        }
    }
}
