//! Generates the reference pages in `docs/reference/`, which `cargo xtask bless reference` writes.
//!
//! The programs print their flags, limits and metrics with the hidden command `reference TOPIC`. These pages
//! need a build, so a test compares them. `tidy` compares the others, which come from the CRDs, the
//! charts and the list of crates.

mod chart_values;
mod crds;
mod flags;
mod limits;
mod markdown;
mod metrics;
mod schema;

use std::fs;
use std::process::Command;

use crate::{Result, edges, paths, steps};

const FOLDER: &str = "docs/reference";

/// The first line of each generated page.
pub(crate) const HEADER: &str = "<!-- Written by `cargo xtask bless reference`. Do not edit. -->";

/// The name of a page, and its generator.
type Page = (&'static str, fn() -> Result<String>);

const FROM_FILES: &[Page] = &[
    ("crds.md", crds::page),
    ("chart-values.md", chart_values::page),
    ("crates.md", || Ok(edges::page())),
];

const FROM_PROGRAMS: &[Page] =
    &[("flags.md", flags::page), ("metrics.md", metrics::page), ("limits.md", limits::page)];

/// `cargo xtask bless reference`
pub(crate) fn write() -> Result<()> {
    // The build of `make test`: with fewer targets, libraries would be compiled with other features.
    steps::step("build", &mut steps::cargo(&["build", "--workspace", "--all-targets"]))?;
    for page in FROM_FILES.iter().chain(FROM_PROGRAMS) {
        let (file, text) = generate(page)?;
        fs::write(paths::workspace().join(&file), text)
            .map_err(|error| format!("cannot write {file}: {error}"))?;
    }
    Ok(())
}

/// Compares the pages that need no build.
pub(crate) fn check() -> Vec<String> {
    problems(FROM_FILES)
}

/// Returns a problem for each page that is missing or outdated, or whose generator fails.
fn problems(pages: &[Page]) -> Vec<String> {
    let problem = |page| match generate(page) {
        Ok((file, text)) if read(&file).is_ok_and(|found| found == text) => None,
        Ok((file, _)) => {
            Some(format!("{file} differs from the code; run `cargo xtask bless reference`"))
        }
        Err(problem) => Some(problem),
    };
    pages.iter().filter_map(problem).collect()
}

/// The path and the text of a page.
fn generate((name, generator): &Page) -> Result<(String, String)> {
    let file = format!("{FOLDER}/{name}");
    let text = generator().map_err(|error| format!("cannot generate {file}: {error}"))?;
    Ok((file, format!("{HEADER}\n\n{}\n", text.trim_end())))
}

/// The output of `PROGRAM reference TOPIC`, for the program of the same build as xtask.
fn printed(program: &str, topic: &str) -> Result<String> {
    let own =
        std::env::current_exe().map_err(|error| format!("cannot find xtask's path: {error}"))?;
    // A test program is below `<profile>/build`.
    let build = own.ancestors().find(|folder| cfg!(test) && folder.ends_with("build"));
    let program = build.unwrap_or(&own).with_file_name(program);
    steps::output(Command::new(program).args(["reference", topic]))
}

/// Reads a file by its path in the workspace.
fn read(file: &str) -> Result<String> {
    fs::read_to_string(paths::workspace().join(file))
        .map_err(|error| format!("cannot read {file}: {error}"))
}

/// The paths of the entries of a folder in the workspace, sorted.
fn list(folder: &str) -> Result<Vec<String>> {
    let failed = |error| format!("cannot list {folder}: {error}");
    let mut entries = Vec::new();
    for entry in fs::read_dir(paths::workspace().join(folder)).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        entries.push(format!("{folder}/{}", name.to_string_lossy()));
    }
    entries.sort();
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_have_what_the_programs_print() {
        assert_eq!(problems(FROM_PROGRAMS), [""; 0]);
    }
}
