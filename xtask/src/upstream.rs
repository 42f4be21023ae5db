//! The release of etcd that Quorate announces, and the check that pins and pages follow it.

use std::collections::BTreeMap;
use std::fs;

use crate::{Result, paths};

/// The one place that states the version.
const SOURCE: &str = "node/crates/server/src/config.rs";

/// The Go modules that must have that release, each with a module of etcd that it requires.
const PINS: &[(&str, &str)] = &[
    ("tests/tools/etcd/go.mod", "server"),
    ("tests/tools/etcd/go.mod", "etcdctl"),
    ("tests/tools/etcd/go.mod", "etcdutl"),
    ("tests/tools/go-clients/go.mod", "client"),
    // The suites compare the versions of the members with that of their own `api`.
    ("tests/conformance/etcd-common/go.mod", "api"),
    ("tests/conformance/etcd-robustness/go.mod", "api"),
];

/// The pages that must name it. Figures keep the version against which they were measured.
const PAGES: &[&str] = &[
    "CHANGELOG.md",
    "README.md",
    "docs/machines/kubeadm.md",
    "docs/machines/standalone.md",
    "docs/migrate/on-machines.md",
    "docs/reference/known-differences.md",
    "docs/start/compatibility.md",
];

/// What follows etcd's version in the tag of the image `etcd`.
const TAG_SUFFIX: &str = "-quorate.";

/// The value of `ANNOUNCED_VERSION`.
pub(crate) fn version() -> Result<String> {
    let source = fs::read_to_string(paths::workspace().join(SOURCE))
        .map_err(|error| format!("cannot read {SOURCE}: {error}"))?;
    let value = source.split_once("const ANNOUNCED_VERSION: &str = \"");
    let version = value.and_then(|(_, rest)| rest.split('"').next());
    version.map(str::to_owned).ok_or_else(|| format!("{SOURCE} has no ANNOUNCED_VERSION"))
}

/// Returns the pins and pages that do not have this version. `files` has the contents by path.
pub(crate) fn check(files: &BTreeMap<String, String>, version: &str) -> Vec<String> {
    let contains = |file: &str, part: &str| files.get(file).is_some_and(|text| text.contains(part));
    let mut problems = Vec::new();
    for (file, module) in PINS {
        let required = format!("go.etcd.io/etcd/{module}/v3 v{version}");
        if !contains(file, &format!("{required} ")) && !contains(file, &format!("{required}\n")) {
            problems.push(format!("{file} does not require {required}, the announced version"));
        }
    }
    for page in PAGES.iter().filter(|page| !contains(page, version)) {
        problems.push(format!("{page} does not name etcd {version}, the announced version"));
    }
    for (page, text) in files.iter().filter(|(file, _)| file.starts_with("docs/")) {
        let mut before_tags = text.match_indices(TAG_SUFFIX).map(|(at, _)| &text[..at]);
        let is_other = |before: &str| {
            before.ends_with(|last: char| last.is_ascii_digit()) && !before.ends_with(version)
        };
        if before_tags.any(is_other) {
            problems.push(format!("{page} has an image tag that does not begin with {version}"));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pin_a_page_and_an_image_tag_of_another_version_are_reported() {
        let mut files = BTreeMap::<String, String>::new();
        for (file, module) in PINS {
            let text = files.entry((*file).to_owned()).or_default();
            text.push_str(&format!("\tgo.etcd.io/etcd/{module}/v3 v3.7.1 // indirect\n"));
        }
        for page in PAGES {
            files.insert((*page).to_owned(), "etcd:3.7.1-quorate.0.1.0, not 3.7.0".to_owned());
        }
        assert_eq!(check(&files, "3.7.1"), Vec::<String>::new());
        for (file, text) in [
            ("tests/tools/go-clients/go.mod", "require go.etcd.io/etcd/client/v3 v3.7.10\n"),
            ("README.md", "etcd 3.7.0"),
            ("docs/README.md", "etcd:3.7.0-quorate.0.1.0"),
        ] {
            let mut files = files.clone();
            files.insert(file.to_owned(), text.to_owned());
            let problems = check(&files, "3.7.1");
            assert!(matches!(&problems[..], [only] if only.starts_with(file)), "{problems:?}");
        }
    }
}
