//! Checks the origin, licence and version of each third-party crate against `deny.toml`.

use std::collections::BTreeMap;

use super::deny::Deny;
use super::graph::Graph;

/// All dependencies come from crates.io and have a licence that `deny.toml` allows.
pub(super) fn origins(graph: &Graph, deny: &Deny) -> Vec<String> {
    let mut problems = Vec::new();
    for package in &graph.packages {
        let name = format!("{} {}", package.name, package.version);
        match package.source.as_deref() {
            None | Some("registry+https://github.com/rust-lang/crates.io-index") => {}
            Some(other) => problems.push(format!("{name} comes from {other}, expected crates.io")),
        }
        if !licensed(&package.license, &deny.licenses) {
            problems.push(format!(
                "{name} has the licence {:?}, which deny.toml does not allow",
                package.license
            ));
        }
    }
    problems
}

/// Whether allowed licences satisfy an SPDX expression. `/` is an old notation for OR.
fn licensed(expression: &str, allowed: &[String]) -> bool {
    let spaced = expression
        .replace('(', " ( ")
        .replace(')', " ) ")
        .replace('/', " OR ")
        .replace(" WITH ", "-WITH-");
    let tokens: Vec<&str> = spaced.split_whitespace().collect();
    let mut at = 0;
    let verdict = any_of(&tokens, &mut at, allowed);
    verdict && at == tokens.len()
}

fn any_of(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let mut verdict = all_of(tokens, at, allowed);
    while tokens.get(*at) == Some(&"OR") {
        *at += 1;
        verdict |= all_of(tokens, at, allowed);
    }
    verdict
}

fn all_of(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let mut verdict = one(tokens, at, allowed);
    while tokens.get(*at) == Some(&"AND") {
        *at += 1;
        verdict &= one(tokens, at, allowed);
    }
    verdict
}

fn one(tokens: &[&str], at: &mut usize, allowed: &[String]) -> bool {
    let token = tokens.get(*at);
    // Also at the end of the expression: an incomplete one then has a wrong position and is
    // rejected.
    *at += 1;
    let Some(token) = token else { return false };
    if *token != "(" {
        return allowed.iter().any(|licence| licence == token);
    }
    let verdict = any_of(tokens, at, allowed);
    let closed = tokens.get(*at) == Some(&")");
    *at += 1;
    verdict && closed
}

/// Each dependency has one version, except for those that `deny.toml` lists with a reason.
pub(super) fn versions(graph: &Graph, deny: &Deny) -> Vec<String> {
    let mut by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for package in &graph.packages {
        by_name.entry(&package.name).or_default().push(&package.version);
    }
    let mut problems = Vec::new();
    for (name, versions) in by_name.iter().filter(|(_, versions)| versions.len() > 1) {
        let not_allowed: Vec<&str> = versions
            .iter()
            .filter(|version| {
                !deny.duplicates.iter().any(|duplicate| duplicate.covers(name, version))
            })
            .copied()
            .collect();
        if not_allowed.len() > 1 {
            problems.push(format!(
                "{name} is used in the versions {}; avoid the older one or list it in deny.toml",
                not_allowed.join(" and ")
            ));
        }
    }
    for duplicate in &deny.duplicates {
        let versions = by_name.get(duplicate.name.as_str()).map_or(&[][..], Vec::as_slice);
        if versions.len() < 2
            || !versions.iter().any(|version| duplicate.covers(&duplicate.name, version))
        {
            problems.push(format!(
                "deny.toml allows {duplicate} as a second version, but there is only one; remove the line"
            ));
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::deny;
    use crate::tidy::graph::Package;

    #[test]
    fn licence_expressions() {
        let allowed = ["MIT", "Apache-2.0", "Unicode-3.0", "Apache-2.0-WITH-LLVM-exception"]
            .map(str::to_owned);
        let fine = [
            "MIT",
            "MIT/Apache-2.0",
            "GPL-3.0 OR MIT",
            "(MIT OR GPL-3.0) AND Unicode-3.0",
            "Apache-2.0 WITH LLVM-exception",
        ];
        for expression in fine {
            assert!(licensed(expression, &allowed), "{expression}");
        }
        for expression in ["", "GPL-3.0", "MIT AND GPL-3.0", "(MIT", "MIT OR", "MIT Apache-2.0"] {
            assert!(!licensed(expression, &allowed), "{expression}");
        }
    }

    #[test]
    fn a_second_version_must_be_listed_and_a_listed_one_must_exist() {
        let package = |version: &str| Package {
            name: "syn".into(),
            version: version.into(),
            license: "MIT".into(),
            source: Some("registry+https://github.com/rust-lang/crates.io-index".into()),
            may_be_published: true,
            folder: String::new(),
        };
        let two = Graph {
            packages: vec![package("2.0.1"), package("3.0.0")],
            edges: BTreeMap::new(),
            roots: Vec::new(),
        };
        let one =
            Graph { packages: vec![package("3.0.0")], edges: BTreeMap::new(), roots: Vec::new() };
        let none = Deny { licenses: vec!["MIT".into()], duplicates: vec![] };
        let duplicated =
            deny::parse("skip = [\n{ crate = \"syn@2\", reason = \"x\" },\n]\n").expect("valid");
        assert_eq!(versions(&two, &none).len(), 1);
        assert_eq!(versions(&two, &duplicated), Vec::<String>::new());
        assert_eq!(versions(&one, &duplicated).len(), 1);
        assert_eq!(origins(&two, &none), Vec::<String>::new());
    }
}
