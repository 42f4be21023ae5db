//! `tidy`: checks of the repository that the compiler does not do.
//!
//! Each check is a function that returns the problems that it finds. All problems are printed; a
//! single one is a failure.

mod circles;
mod crates;
mod deny;
mod doc_comments;
pub(crate) mod files;
mod graph;
mod imports;
pub(crate) mod index;
pub(crate) mod links;
mod linters;
pub(crate) mod markdown;
mod named_tests;
mod pages;
mod plain;
mod pure;
mod seams;
mod statics;
mod syntax;
pub(crate) mod version;

use crate::edges::CRATES;
use crate::{Result, paths, plain_manifests, reference, suites, upstream};
use graph::Graph;

/// `cargo xtask tidy`
pub(crate) fn command() -> Result<()> {
    let graph = Graph::read()?;
    let texts = files::all()?;
    let trees = syntax::parse(&texts)?;
    let mut problems = Vec::new();
    problems.extend(crates::edges_match(&graph));
    problems.extend(crates::test_crates(&graph, &paths::workspace()));
    problems.extend(crates::architecture()?);
    problems.extend(pure::pure_crates(&graph)?);
    problems.extend(seams::check()?);
    problems.extend(circles::check(&trees, &graph.roots));
    problems.extend(statics::check(&trees));
    problems.extend(crates::manifests(&graph));
    problems.extend(deny::check(suites::all_or_fail()));
    problems.extend(links::check(&texts));
    problems.extend(index::check(&texts));
    problems.extend(pages::check(&texts));
    problems.extend(linters::check(&texts, suites::all_or_fail()));
    problems.extend(doc_comments::check(&trees));
    problems.extend(plain::check(&trees));
    problems.extend(named_tests::check()?);
    problems.extend(files::sizes()?);
    problems.extend(upstream::check(&texts, &upstream::version()?));
    problems.extend(version::check(&texts));
    problems.extend(reference::check());
    problems.extend(plain_manifests::check().unwrap_or_else(|| {
        let skipped = "the plain manifests are not checked: helm is missing; run `make tools`";
        // CI builds helm next to this check, and the suite `operator` compares them too.
        linters::skip(skipped, false)
    }));
    if problems.is_empty() {
        println!(
            "tidy: {} crates, {} packages with their dependencies, no problems",
            CRATES.len(),
            graph.packages.len()
        );
        return Ok(());
    }
    for problem in &problems {
        println!("tidy: {problem}");
    }
    Err(format!("tidy found {} problems", problems.len()))
}
