//! Generates the reference pages in `docs/reference/`: `cargo xtask bless reference` writes them,
//! and `tidy` compares them.
//!
//! The generators read the source, the CRDs and the charts as text, so they need no build of the
//! workspace. They find an item by its crate and its name, so moving a file changes nothing. Input
//! that they cannot parse is an error, and so is a name in the list of the public interface
//! that a page would omit.

mod chart_values;
mod crds;
mod flags;
mod interface;
mod limits;
mod markdown;
mod metrics;
mod schema;
mod source;

use std::fs;

use crate::{Result, edges, paths};
use interface::Interface;
use source::Source;

const FOLDER: &str = "docs/reference";

/// The first line of each generated page.
pub(crate) const HEADER: &str = "<!-- Written by `cargo xtask bless reference`, compared by `cargo xtask tidy`. Do not edit. -->";

/// `cargo xtask bless reference`
pub(crate) fn write() -> Result<()> {
    fs::create_dir_all(paths::workspace().join(FOLDER))
        .map_err(|error| format!("cannot create {FOLDER}: {error}"))?;
    for (file, text) in pages()? {
        fs::write(paths::workspace().join(&file), text)
            .map_err(|error| format!("cannot write {file}: {error}"))?;
    }
    Ok(())
}

/// Returns a problem for each page that is missing or outdated, or the error of a generator.
pub(crate) fn check() -> Vec<String> {
    let pages = match pages() {
        Ok(pages) => pages,
        Err(problem) => return vec![problem],
    };
    pages
        .into_iter()
        .filter(|(file, text)| !read(file).is_ok_and(|found| found == *text))
        .map(|(file, _)| format!("{file} differs from the code; run `cargo xtask bless reference`"))
        .collect()
}

/// The path and the text of each page.
fn pages() -> Result<Vec<(String, String)>> {
    let source = Source::read()?;
    let interface = Interface::read()?;
    let pages = [
        ("flags.md", flags::page(&source, &interface)),
        ("metrics.md", metrics::page(&source, &interface)),
        ("crds.md", crds::page(&interface)),
        ("chart-values.md", chart_values::page(&interface)),
        ("limits.md", limits::page(&source, &interface)),
        ("crates.md", Ok(edges::page())),
    ];
    let finish = |(name, text): (&str, Result<String>)| {
        let file = format!("{FOLDER}/{name}");
        let text = text.map_err(|error| format!("cannot generate {file}: {error}"))?;
        Ok((file, format!("{HEADER}\n\n{}\n", text.trim_end())))
    };
    pages.into_iter().map(finish).collect()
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
