//! Collects the licences and notices of everything that is linked into the released programs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use super::crates::Linked;
use super::toolchain::rust_sysroot;
use crate::{Result, paths, steps};

/// How the names of licence files begin, in upper case.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];

/// The components to which each text applies. Many have the same text, which is written once.
#[derive(Default)]
struct Texts(BTreeMap<String, BTreeSet<String>>);

/// Quorate's own licence.
pub(super) fn own() -> Result<String> {
    read(&paths::workspace().join("LICENSE"))
}

/// The licences of the crates in these programs, and of Rust's standard library.
pub(super) fn of_crates(programs: &[Linked]) -> Result<String> {
    let mut texts = Texts::default();
    for (name, krate) in programs.iter().flat_map(|linked| &linked.crates) {
        let field = |name: &str| krate.field(name);
        let component = format!("{name} ({})", field("license"));
        let folder = Path::new(field("manifest_path")).with_file_name("");
        if !texts.add_files(&component, &folder)? {
            let text = "These crates contain no licence file. The standard text of the named licence applies.";
            let origin = format!("{component}, {}", field("repository"));
            texts.add(&origin, text);
        }
    }
    let rust = rust_sysroot()?.join("share/doc/rust/licenses/Apache-2.0.txt");
    texts.add("Rust's standard library (MIT OR Apache-2.0)", &read(&rust).or_else(|_| own())?);
    Ok(texts.render("The programs quorate and quorate-backup contain these libraries."))
}

/// The licences of the modules of these Go packages, and of Go's standard library.
pub(super) fn of_go_packages(go: impl Fn() -> Command, packages: &[&str]) -> Result<String> {
    let format = "-f={{with .Module}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}";
    let listed = steps::output(go().args(["list", "-deps", format]).args(packages))?;
    let root = steps::output(go().args(["env", "GOROOT"]))?;
    let modules: BTreeMap<&str, &str> =
        listed.lines().filter_map(|line| line.split_once('\t')).collect();
    let mut texts = Texts::default();
    for (module, folder) in modules {
        if !texts.add_files(module, Path::new(folder))? {
            return Err(format!("the module {module} has no licence file in {folder}"));
        }
    }
    // Distributions move this file. The modules golang.org/x have the same licence.
    let library = "Go's standard library (BSD-3-Clause)";
    if !texts.add_files(library, Path::new(root.trim()))? {
        texts.add(library, "See the licence of golang.org/x/sys.");
    }
    Ok(texts.render(
        "etcdctl and etcdutl are the unchanged programs of the etcd project. They contain these modules.",
    ))
}

impl Texts {
    fn add(&mut self, component: &str, text: &str) {
        let components = self.0.entry(text.trim_end().to_owned()).or_default();
        components.insert(component.to_owned());
    }

    /// Adds the licence files in a directory. Returns whether there are any.
    fn add_files(&mut self, component: &str, folder: &Path) -> Result<bool> {
        let entries = fs::read_dir(folder)
            .map_err(|error| format!("cannot read the directory {}: {error}", folder.display()))?;
        let mut found = false;
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().to_uppercase();
            if PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && entry.path().is_file() {
                self.add(component, &read(&entry.path())?);
                found = true;
            }
        }
        Ok(found)
    }

    fn render(&self, title: &str) -> String {
        let rule = "=".repeat(80);
        let mut page = format!("{title}\n");
        for (text, components) in &self.0 {
            let components = Vec::from_iter(components.iter().map(String::as_str)).join("\n");
            page.push_str(&format!("\n{rule}\n{components}\n{rule}\n\n{text}\n"));
        }
        page
    }
}

fn read(file: &Path) -> Result<String> {
    let bytes =
        fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
