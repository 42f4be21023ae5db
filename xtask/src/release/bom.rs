//! Bills of materials of programs and images, in CycloneDX 1.6.
//!
//! A document has the checksum of its subject, and neither a time nor a serial number, so the same
//! program always gives the same file. The crates of the workspace are no components: a scanner would
//! take `tls` or `metrics` for the crates of crates.io with these names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::crates::Linked;
use crate::paths::read;
use crate::{Result, paths, steps};

pub(crate) const EXTENSION: &str = "cdx.json";

const REFERENCE: &str = "bom-ref";

/// The reference of the distribution from which an image has its libraries.
const SYSTEM: &str = "operating-system";

/// What a program or an image contains.
#[derive(Clone)]
pub(crate) struct Bom {
    subject: Value,
    /// These two are sorted by the references of the components.
    components: BTreeMap<String, Value>,
    dependencies: BTreeMap<String, BTreeSet<String>>,
}

impl Bom {
    /// A program of the workspace.
    pub(crate) fn of_rust(name: &str, program: &Path, linked: &Linked) -> Result<Bom> {
        let mut subject = application(name, &super::version(), program)?;
        subject["licenses"] = json!([{"expression": "Apache-2.0"}]);
        let mut bom = Bom::new(subject);
        let lock =
            String::from_utf8_lossy(&read(&paths::workspace().join("Cargo.lock"))?).into_owned();
        let url = |name: &String| {
            let (name, version) = name.split_once(" v").unwrap_or_default();
            package_url("cargo", name, version)
        };
        for (id, krate) in &linked.crates {
            let name = krate.field("name");
            let version = krate.field("version");
            let mut component = library(&url(id), name, version);
            let checksum = checksum_in(&lock, name, version);
            component["hashes"] =
                sha256(checksum.ok_or(format!("Cargo.lock has no checksum of {id}"))?);
            if !krate.field("license").is_empty() {
                // Older crates separate alternatives with a slash.
                let alternatives: Vec<&str> =
                    krate.field("license").split('/').map(str::trim).collect();
                component["licenses"] = json!([{"expression": alternatives.join(" OR ")}]);
            }
            bom.components.insert(url(id), component);
            bom.dependencies.insert(url(id), krate.uses.iter().map(url).collect());
        }
        bom.dependencies.insert(name.to_owned(), linked.direct.iter().map(url).collect());
        let rustc = steps::output(steps::in_workspace("rustc".as_ref()).arg("--version"))?;
        let version = rustc.split(' ').nth(1).unwrap_or_default();
        bom.add(library(&package_url("generic", "rust-std", version), "rust-std", version));
        Ok(bom)
    }

    /// A Go program, from the list of modules that its linker has written into it.
    pub(super) fn of_go(name: &str, program: &Path) -> Result<Bom> {
        let listed = steps::output(Command::new("go").args(["version", "-m"]).arg(program))?;
        let first = listed.lines().next().and_then(|line| line.rsplit_once(": go"));
        let go = first.and_then(|(_, version)| version.split(' ').next()).unwrap_or_default();
        let mut modules = Vec::new();
        for line in listed.lines() {
            match line.trim().split('\t').collect::<Vec<_>>()[..] {
                ["mod" | "dep", module, version, ..] => modules.push((module, version)),
                ["=>", module, version, ..] => {
                    modules.pop();
                    modules.push((module, version));
                }
                _ => {}
            }
        }
        let (_, version) = modules.first().ok_or(format!("{name} has no list of modules"))?;
        let mut bom = Bom::new(application(name, version.trim_start_matches('v'), program)?);
        for (module, version) in modules.into_iter().chain([("stdlib", go)]) {
            bom.add(library(&package_url("golang", module, version), module, version));
        }
        Ok(bom)
    }

    /// An image with its programs, and all its files by their paths without the leading slash.
    pub(crate) fn of_image<'a>(
        reference: &str,
        digest: &str,
        programs: &[Bom],
        files: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Bom {
        let (name, tag) = reference.rsplit_once(':').unwrap_or_default();
        let hashes = sha256(digest.trim_start_matches("sha256:"));
        let mut bom = Bom::new(json!({
            REFERENCE: reference, "type": "container", "name": name, "version": tag, "hashes": hashes,
        }));
        for program in programs {
            bom.add(program.subject.clone());
            bom.components.extend(program.components.clone());
            for (component, uses) in program.dependencies.clone() {
                bom.dependencies.entry(component).or_default().extend(uses);
            }
        }
        for (path, contents) in files {
            let path = format!("/{path}");
            let hashes = sha256(&hex::encode(Sha256::digest(contents)));
            bom.add(json!({REFERENCE: path, "type": "file", "name": path, "hashes": hashes}));
            if let Some((system, package)) = debian_package(&path, contents) {
                let packages = bom.dependencies.entry(SYSTEM.to_owned()).or_default();
                packages.extend(package[REFERENCE].as_str().map(str::to_owned));
                bom.add(system);
                bom.add(package);
            }
        }
        bom
    }

    /// Adds a crate from which a file of the subject was made.
    pub(crate) fn add_crate(&mut self, name: &str, version: &str) {
        self.add(library(&package_url("cargo", name, version), name, version));
    }

    /// The name of the program or the image.
    pub(super) fn name(&self) -> &str {
        self.subject["name"].as_str().unwrap_or_default()
    }

    /// Writes the document as JSON.
    pub(crate) fn write(&self, file: &Path) -> Result<()> {
        let dependencies = self.dependencies.iter();
        let dependencies = dependencies.map(|(from, to)| json!({"ref": from, "dependsOn": to}));
        let document = json!({
            "bomFormat": "CycloneDX",
            "specVersion": "1.6",
            "version": 1,
            "metadata": {"component": self.subject},
            "components": Vec::from_iter(self.components.values()),
            "dependencies": Vec::from_iter(dependencies),
        });
        fs::write(file, format!("{document:#}\n"))
            .map_err(|error| format!("cannot write {}: {error}", file.display()))
    }

    fn new(subject: Value) -> Bom {
        Bom { subject, components: BTreeMap::new(), dependencies: BTreeMap::new() }
    }

    /// Adds a component on which the subject depends.
    fn add(&mut self, component: Value) {
        let reference =
            |component: &Value| component[REFERENCE].as_str().unwrap_or_default().to_owned();
        let uses = self.dependencies.entry(reference(&self.subject)).or_default();
        uses.insert(reference(&component));
        self.components.insert(reference(&component), component);
    }
}

fn application(name: &str, version: &str, program: &Path) -> Result<Value> {
    let hashes = sha256(&hex::encode(Sha256::digest(read(program)?)));
    Ok(
        json!({REFERENCE: name, "type": "application", "name": name, "version": version, "hashes": hashes}),
    )
}

fn library(url: &str, name: &str, version: &str) -> Value {
    json!({REFERENCE: url, "type": "library", "name": name, "version": version, "purl": url})
}

fn package_url(kind: &str, name: &str, version: &str) -> String {
    format!("pkg:{kind}/{name}@{version}").replace('+', "%2B")
}

fn sha256(hex: &str) -> Value {
    json!([{"alg": "SHA-256", "content": hex}])
}

fn checksum_in<'a>(lock: &'a str, name: &str, version: &str) -> Option<&'a str> {
    let start = format!("\nname = \"{name}\"\nversion = \"{version}\"\nsource = ");
    let entry = lock.split("[[package]]").find(|entry| entry.starts_with(&start))?;
    entry.split_once("checksum = \"")?.1.split('"').next()
}

/// The distribution and the package of this machine from which a file of an image was copied, if the
/// machine has dpkg.
///
/// Advisories are by distribution and source package. Trivy reads the former only from a component,
/// and the latter only from its own properties; other scanners read both from the package URL.
fn debian_package(path: &str, contents: &[u8]) -> Option<(Value, Value)> {
    let query = |arguments: &[&str]| steps::output(Command::new("dpkg-query").args(arguments)).ok();
    fs::read(path).ok().filter(|own| own == contents)?;
    // dpkg has a library below /lib or /usr/lib.
    let real = fs::canonicalize(path).ok()?.display().to_string();
    let owner = [&real, real.trim_start_matches("/usr")].into_iter().find_map(|path| {
        let found = query(&["--search", path])?;
        Some(found.lines().last()?.split_once(": ")?.0.to_owned())
    })?;
    let format =
        "--showformat=${Package} ${Version} ${Architecture} ${source:Package} ${source:Version}";
    let shown = query(&["--show", format, &owner])?;
    let [name, version, architecture, source, source_version] =
        shown.split(' ').collect::<Vec<_>>()[..]
    else {
        return None;
    };
    let system = fs::read_to_string("/etc/os-release").ok()?;
    let field = |name: &str| {
        system.lines().find_map(|line| Some(line.strip_prefix(name)?.trim_matches('"')))
    };
    let vendor = field("ID=")?;
    let release = field("VERSION_ID=").unwrap_or("unstable");
    let url = package_url("deb", &format!("{vendor}/{name}"), version);
    let url = format!("{url}?arch={architecture}&distro={vendor}-{release}&upstream={source}");
    let mut package = library(&url, name, version);
    package["properties"] = json!([
        {"name": "aquasecurity:trivy:SrcName", "value": source},
        {"name": "aquasecurity:trivy:SrcVersion", "value": source_version},
    ]);
    let system =
        json!({REFERENCE: SYSTEM, "type": "operating-system", "name": vendor, "version": release});
    Some((system, package))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_of_an_image_has_its_distribution_and_its_source_package() {
        let path = format!("lib/{}-linux-gnu/libc.so.6", std::env::consts::ARCH);
        let Ok(contents) = fs::read(format!("/{path}")) else {
            return eprintln!("skipped: this machine has no Debian packages");
        };
        let files = [(path.as_str(), contents.as_slice())];
        let bom = Bom::of_image("image:1", "sha256:0", &[], files.into_iter());
        let mut components = bom.components.values();
        let system = components.find(|component| component["type"] == "operating-system");
        let system = system.expect("the bill has the distribution");
        assert!(system["purl"].is_null() && system["version"].is_string(), "{system}");
        let packages = Vec::from_iter(&bom.dependencies[SYSTEM]);
        let package = &bom.components[packages[0]];
        assert_eq!(package["name"], "libc6");
        let source = json!({"name": "aquasecurity:trivy:SrcName", "value": "glibc"});
        assert_eq!(package["properties"][0], source);
    }
}
