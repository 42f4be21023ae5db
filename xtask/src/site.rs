//! `docs`: builds the manual as a site with search, with mdBook.
//!
//! The pages that the index lists, and the files to which they link, are copied with their paths
//! in the repository, so a link that leaves `docs/` works on the site too. mdBook's settings are in
//! `xtask/site/`.

mod html;
mod source;

use std::fs;
use std::path::{Path, PathBuf};

use crate::tidy::files::{self, Texts};
use crate::{Result, install, paths, steps, suites};

const PROGRAM: &str = "mdbook";

/// The folder of `book.toml`, which names the next two folders too.
const SETTINGS: &str = "xtask/site";
const SOURCE: &str = "target/docs-source";
const SITE: &str = "target/docs";

/// `cargo xtask docs`
pub(crate) fn command() -> Result<()> {
    build(&program()?)?;
    println!("Open file://{}/index.html", paths::workspace().join(SITE).display());
    Ok(())
}

/// The step of `check`. Without mdBook it is skipped, unless every skipped test is a failure.
pub(crate) fn check() -> Result<()> {
    match program() {
        Ok(program) => build(&program),
        Err(reason) if suites::all_or_fail() => {
            Err(format!("QUORATE_TESTS=all is set, but {reason}"))
        }
        Err(reason) => {
            println!("== site: skipped: {reason}");
            Ok(())
        }
    }
}

/// The program on `PATH`, or else conda-forge's: a build from the source takes minutes.
fn program() -> Result<PathBuf> {
    let installed = || Ok(install::conda(PROGRAM)?.join("bin").join(PROGRAM));
    install::on_path(PROGRAM).map_or_else(installed, Ok).map_err(|error: String| {
        format!("the site is not built: {error}; or run `cargo install --locked {PROGRAM}`")
    })
}

fn build(program: &Path) -> Result<()> {
    write_source().map_err(|error| format!("cannot write {SOURCE}: {error}"))?;
    let mut mdbook = steps::in_workspace(program.as_os_str());
    steps::step("site", mdbook.args(["build", SETTINGS]).env("MDBOOK_LOG", "warn"))?;
    let mut site = Texts::new();
    read_folder(&paths::workspace().join(SITE), "", &mut site)
        .map_err(|error| format!("cannot read {SITE}: {error}"))?;
    let problems = html::check(&site);
    if problems.is_empty() {
        return Ok(());
    }
    Err(format!("the site in {SITE} has broken links:\n{}", problems.join("\n")))
}

fn write_source() -> std::io::Result<()> {
    let repository = files::all().map_err(std::io::Error::other)?;
    let folder = paths::workspace().join(SOURCE);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    for (file, text) in source::files(&repository) {
        let copy = folder.join(&file);
        fs::create_dir_all(copy.parent().unwrap_or(&folder))?;
        if source::is_image(&file) {
            fs::copy(paths::workspace().join(&file), copy)?;
        } else {
            fs::write(copy, text)?;
        }
    }
    Ok(())
}

/// Adds the files below `folder` to `texts`, with `prefix` before their paths.
fn read_folder(folder: &Path, prefix: &str, texts: &mut Texts) -> std::io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let file = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            read_folder(&entry.path(), &format!("{file}/"), texts)?;
        } else {
            texts.insert(file, String::from_utf8(fs::read(entry.path())?).unwrap_or_default());
        }
    }
    Ok(())
}
