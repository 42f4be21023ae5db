//! `images`: builds container images without a daemon and without a base image.
//!
//! ```text
//! target/images/quorate-0.1.0/       an OCI layout, for tools such as skopeo
//! target/images/quorate-0.1.0.tar    the same as an archive for `ctr images import` and `docker load`
//! target/images/quorate-0.1.0.cdx.json   its bill of materials
//! target/images/SHA256SUMS           of the archives and the bills, signed as for a release
//! ```
//!
//! An image contains the program without debug information, its shared libraries, Mozilla's
//! CA certificates, and a user that is not root. The root file
//! system can be mounted read-only.
//!
//! The same commit and the same libraries always give the same digest. Paths of the build machine
//! are replaced in the program, and it is an error if one remains. Each image is packed twice and
//! compared. With `--twice`, the programs are also built again in a clone in another directory and
//! compared.
//!
//! The images `etcd` and `etcd-shell` have etcd's conventions instead; see [`etcd`].
//! Four images are for the test cluster: `pause` for its sandboxes, `old-etcd` as the source of a migration,
//! and `control-plane` and `real-etcd` for the static Pods of kubeadm.

mod etcd;
mod layout;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use self::layout::{Config, Tree};
use crate::paths::read;
use crate::release::authorities::{self, Authorities};
use crate::release::bom::{self, Bom};
use crate::release::checksums;
use crate::release::crates::Linked;
use crate::release::pgo::Profile;
use crate::release::programs::{self, target};
use crate::release::toolchain::Architecture;
use crate::{Result, git, paths, release, steps};

/// The user and group ID in the image: that of `nonroot` in distroless images, which existing
/// policies may allow.
const USER: u32 = 65532;

/// The registry in the names of the images, which is also the default in the charts. No DNS resolves
/// `.invalid`, so nobody can serve an image of this name to a machine that lacks it.
const REGISTRY: &str = "unpublished.invalid/quorate";

/// The CA certificates in the image, at Debian's path.
const CERTIFICATES: &str = "etc/ssl/certs/ca-certificates.crt";

/// An image of a program of the workspace.
struct ProgramImage {
    /// The name of the image and of the program.
    name: &'static str,
    package: &'static str,
    description: &'static str,
    /// The working directory, which belongs to the image's user.
    home: &'static str,
    /// TCP ports on which the program listens.
    ports: &'static [u16],
    /// Another name of the program, for manifests that start it with a command.
    alias: Option<&'static str>,
    /// Further programs, which have the names of their packages.
    tools: &'static [&'static str],
}

const PROGRAM_IMAGES: &[ProgramImage] = &[
    ProgramImage {
        name: "quorate",
        package: "quorate",
        description: "A replicated key-value store that speaks etcd v3.",
        home: "var/lib/quorate",
        ports: &[2379, 2380, 2381],
        // The command in the static Pods of kubeadm.
        alias: Some("etcd"),
        tools: &["quorate-backup"],
    },
    ProgramImage {
        name: "quorate-operator",
        package: "quorate-operator",
        description: "Manages QuorateCluster objects on Kubernetes.",
        home: "home/operator",
        ports: &[8080],
        alias: None,
        tools: &[],
    },
    // Used only by the tests with a whole Kubernetes cluster.
    ProgramImage {
        name: "kube-cluster",
        package: "kubecluster",
        description: "Writes continuously and records the acknowledged writes, for tests.",
        home: "home/client",
        ports: &[],
        alias: None,
        tools: &[],
    },
];

/// The images that `cargo xtask images` builds without a name.
const DEFAULT_IMAGES: &[&str] = &["quorate", "quorate-operator"];

/// Images for the test cluster, with programs of `cargo xtask tools`.
const NODE_IMAGES: &[&str] = &["pause", "old-etcd", "control-plane", "real-etcd"];

/// `cargo xtask images [--quick] [--twice] [--prebuilt=FILE] [NAME..]`: builds the named images, or
/// those in [`DEFAULT_IMAGES`]. With `--quick`, the programs are built like that of `make run`. With
/// `--prebuilt`, the image `etcd` has that member, and the `quorate-backup` next to it.
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let has = |flag: &str| arguments.iter().any(|argument| argument == flag);
    let twice = has("--twice");
    let profile = if has("--quick") { "quick" } else { "release" };
    let mut chosen = arguments.to_vec();
    chosen.retain(|argument| argument != "--twice" && argument != "--quick");
    let prebuilt = arguments.iter().find_map(|argument| argument.strip_prefix("--prebuilt="));
    chosen.retain(|argument| !argument.starts_with("--prebuilt="));
    let chosen = chosen.as_slice();
    let names = PROGRAM_IMAGES.iter().map(|image| image.name);
    let names = names.chain(etcd::NAMES);
    let known: Vec<&str> = names.chain(NODE_IMAGES.iter().copied()).collect();
    if let Some(unknown) = chosen.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(format!("unknown image {unknown:?}, expected {}", known.join(", ")));
    }
    let wanted: Vec<&str> = match chosen {
        [] => DEFAULT_IMAGES.to_vec(),
        _ => chosen.iter().map(String::as_str).collect(),
    };
    checksums::check_key()?;
    let folder = paths::workspace().join("target/images");
    fs::create_dir_all(&folder)
        .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    for name in wanted {
        let image = match PROGRAM_IMAGES.iter().find(|image| image.name == name) {
            Some(image) => program_image(image, profile, twice)?,
            None if etcd::NAMES.contains(&name) => {
                etcd::image(name, profile, prebuilt.map(Path::new))?
            }
            None => node_image(name)?,
        };
        let tag = image.config.reference.rsplit(':').next().unwrap_or("none");
        let layout = folder.join(format!("{name}-{tag}"));
        let archive = folder.join(format!("{name}-{tag}.tar"));
        let written = layout::write(&image.config, &image.layers, &layout, &archive)?;
        let again = layout::digest_of(&image.config, &image.layers)?;
        if again != written.digest {
            return Err(format!(
                "the image {name} is not reproducible: packed twice, it has the digests {} and {again}",
                written.digest
            ));
        }
        if !image.programs.is_empty() {
            let files = image.layers.iter().flat_map(Tree::files);
            let mut bom =
                Bom::of_image(&image.config.reference, &written.digest, &image.programs, files);
            bom.add_crate(authorities::CRATE, &Authorities::read()?.version);
            bom.write(&folder.join(format!("{name}-{tag}.{}", bom::EXTENSION)))?;
        }
        println!(
            "{} {} ({:.1} MB) {}",
            image.config.reference,
            written.digest,
            written.bytes as f64 / 1e6,
            archive.display()
        );
    }
    checksums::write(&folder, &[".tar", bom::EXTENSION])
}

/// An image before it is written.
struct Image {
    config: Config,
    layers: Vec<Tree>,
    /// Empty for the images of the test cluster.
    programs: Vec<Bom>,
}

/// Builds a program for an image. With `twice`, checks that a second build is identical.
fn checked_program(package: &str, name: &str, profile: &str, twice: bool) -> Result<PathBuf> {
    let here = paths::workspace();
    let program = stripped(&build(package, name, profile, &here, &target())?)?;
    check_paths(&program)?;
    if twice {
        let again = build_in_another_clone(package, name, profile)?;
        if read(&program)? != read(&again)? {
            return Err(format!(
                "{} and {} were built from the same commit but differ",
                program.display(),
                again.display()
            ));
        }
        println!("{name}: two builds in different directories are identical");
    }
    Ok(program)
}

fn program_image(image: &ProgramImage, profile: &str, twice: bool) -> Result<Image> {
    let version = release::version();
    let mut program_layer = Tree::default();
    let mut needed = BTreeSet::new();
    let mut programs = Vec::new();
    let triple = Architecture::host()?.triple();
    let tools = image.tools.iter().map(|tool| (*tool, *tool));
    for (package, name) in std::iter::once((image.package, image.name)).chain(tools) {
        let program = checked_program(package, name, profile, twice)?;
        let linked = Linked::read(package, &selection(package, profile), &triple)?;
        programs.push(Bom::of_rust(name, &program, &linked)?);
        needed.extend(libraries(&program)?);
        program_layer.file(&format!("usr/local/bin/{name}"), 0o755, read(&program)?);
    }
    // Every user may enter the working directory, because OpenShift assigns another one.
    program_layer.directory(image.home, 0o755, USER);
    if let Some(alias) = image.alias {
        program_layer.link(&format!("usr/local/bin/{alias}"), image.name);
    }

    Ok(Image {
        config: Config {
            reference: format!("{REGISTRY}/{}:{version}", image.name),
            architecture: architecture()?,
            run: runtime_config(image, &version, git::commit().as_deref()),
        },
        layers: vec![base_layer(needed)?, program_layer],
        programs,
    })
}

/// The layer with these libraries, the CA certificates, the users and the configuration of the resolver.
fn base_layer(libraries: impl IntoIterator<Item = String>) -> Result<Tree> {
    let mut base = Tree::default();
    let libraries: BTreeSet<String> = libraries.into_iter().collect();
    for library in &libraries {
        let place = place_of(library, &libraries);
        // The copy of the distribution has a package, by which scanners know it.
        let of_system = Path::new("/").join(&place);
        let source = if of_system.exists() { &of_system } else { Path::new(library) };
        base.file(&place, 0o755, read(source)?);
    }
    let authorities = Authorities::read()?;
    base.file(CERTIFICATES, 0o644, authorities.bundle);
    base.file(&format!("usr/share/doc/{}/LICENSE", authorities::CRATE), 0o644, authorities.license);
    base.file(
        "etc/passwd",
        0o644,
        format!(
            "root:x:0:0:root:/:/sbin/nologin\nquorate:x:{USER}:{USER}:quorate:/:/sbin/nologin\n"
        )
        .into_bytes(),
    );
    base.file("etc/group", 0o644, format!("root:x:0:\nquorate:x:{USER}:\n").into_bytes());
    // Without this file, the C library tries modules that are not in the image before DNS.
    base.file("etc/nsswitch.conf", 0o644, b"hosts: files dns\n".to_vec());
    Ok(base)
}

/// The path of a library in an image. The loader has no cache there, so it finds only what is next to
/// the C library, and not the libgcc of a compiler in another folder.
fn place_of(library: &str, all: &BTreeSet<String>) -> String {
    let name = library.rsplit('/').next().unwrap_or(library);
    let is_loader = name.starts_with("ld-");
    let folder = all.iter().find_map(|other| other.strip_suffix("libc.so.6"));
    let path =
        folder.filter(|_| !is_loader).map_or(library.to_owned(), |folder| [folder, name].concat());
    path.trim_start_matches('/').to_owned()
}

/// The `config` object of the image: user, entry point, ports and labels.
fn runtime_config(image: &ProgramImage, version: &str, commit: Option<&str>) -> Value {
    let mut labels = json!({
        "org.opencontainers.image.title": image.name,
        "org.opencontainers.image.description": image.description,
        "org.opencontainers.image.version": version,
        "org.opencontainers.image.licenses": "Apache-2.0",
    });
    if let Some(commit) = commit {
        labels["org.opencontainers.image.revision"] = commit.into();
    }
    let ports: serde_json::Map<String, Value> =
        image.ports.iter().map(|port| (format!("{port}/tcp"), json!({}))).collect();
    json!({
        "User": format!("{USER}:{USER}"),
        "Env": [
            "PATH=/usr/local/bin",
            format!("SSL_CERT_FILE=/{CERTIFICATES}"),
        ],
        "Entrypoint": [format!("/usr/local/bin/{}", image.name)],
        "WorkingDir": format!("/{}", image.home),
        "ExposedPorts": ports,
        "Labels": labels,
    })
}

fn node_image(name: &str) -> Result<Image> {
    let tool = |name: &str| {
        let program = paths::tools_dir().join(name);
        read(&program).map_err(|error| format!("{error}; run `make kube-tools`"))
    };
    let mut layer = Tree::default();
    let (run, layers) = if name == "pause" {
        layer.file(name, 0o755, tool(name)?);
        let run = json!({ "Entrypoint": ["/pause"], "WorkingDir": "/" });
        (run, vec![layer])
    } else if name == "control-plane" || name == "real-etcd" {
        let control_plane = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];
        let etcd = ["etcd", "etcdctl", "etcdutl"];
        for program in if name == "real-etcd" { etcd } else { control_plane } {
            layer.file(&format!("usr/local/bin/{program}"), 0o755, tool(program)?);
        }
        layer.directory("tmp", 0o1777, 0);
        (json!({ "Env": ["PATH=/usr/local/bin"], "WorkingDir": "/" }), vec![layer])
    } else {
        layer.file("usr/local/bin/etcd", 0o755, tool("etcd-3.5.37")?);
        layer.file("usr/local/bin/etcdctl", 0o755, tool("etcdctl")?);
        let mut needed = BTreeSet::new();
        for name in ["bash", "rm"] {
            let program = Path::new("/bin").join(name);
            needed.extend(libraries(&program)?);
            layer.file(&format!("usr/local/bin/{name}"), 0o755, read(&program)?);
        }
        let run = json!({ "Env": ["PATH=/usr/local/bin"], "WorkingDir": "/" });
        (run, vec![base_layer(needed)?, layer])
    };
    Ok(Image {
        config: Config {
            reference: format!("localhost/quorate-test-{name}:1"),
            architecture: architecture()?,
            run,
        },
        layers,
        programs: Vec::new(),
    })
}

/// The directory with the sources of dependencies.
fn cargo_home() -> Option<PathBuf> {
    let home = || std::env::home_dir().map(|home| home.join(".cargo"));
    std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(home)
}

/// Cargo's flags for the packages and features of the build that has this package.
fn selection(package: &str, profile: &str) -> Vec<String> {
    if profile != "quick" {
        return programs::selection(package);
    }
    // All programs of `make run-kube` at once, so that their libraries are compiled once, with
    // the same features and flags. Later calls have nothing to do.
    let packages =
        PROGRAM_IMAGES.iter().flat_map(|image| image.tools.iter().chain([&image.package]));
    packages.chain(&["kubectl-quorate"]).map(|package| format!("--package={package}")).collect()
}

/// Builds the program of a clone, without the paths of this machine.
fn build(package: &str, name: &str, profile: &str, clone: &Path, target: &Path) -> Result<PathBuf> {
    let mut cargo = steps::cargo(&["build", "--profile", profile]);
    cargo.args(selection(package, profile));
    if profile != "quick" {
        cargo.args(["--bin", name]);
    }
    // If several prefixes match, the last one applies: the target directory may be inside the
    // clone.
    let homes = cargo_home().map(|home| (home, "/cargo"));
    let prefixes = [(clone.to_owned(), "/quorate"), (target.to_owned(), "/target")];
    let mut flags: Vec<String> = prefixes
        .into_iter()
        .chain(homes)
        .map(|(from, to)| format!("--remap-path-prefix={}={to}", from.display()))
        .collect();
    let host = Architecture::host()?;
    let pgo = Profile::of(host, profile)?.filter(|_| package == programs::MEMBER);
    let mut built = target.to_owned();
    if let Some(pgo) = &pgo {
        flags.extend(pgo.rust_flags());
        // As in the recorded build: the option changes the hashes in the symbols.
        cargo.args(["--target", &host.triple()]);
        built.push(host.triple());
    }
    cargo
        .current_dir(clone)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"));
    steps::step(&format!("build {name}"), &mut cargo)?;
    let program = built.join(profile).join(name);
    pgo.map_or(Ok(()), |pgo| pgo.check_used_by(&program))?;
    Ok(program)
}

/// Builds the same commit in a clone in another directory.
fn build_in_another_clone(package: &str, name: &str, profile: &str) -> Result<PathBuf> {
    let here = paths::workspace();
    let git = |folder: &Path, arguments: &[&str]| {
        steps::output(Command::new("git").current_dir(folder).args(arguments))
    };
    if !git(&here, &["status", "--porcelain", "--untracked-files=no"])?.is_empty() {
        return Err("--twice builds the current commit, but there are uncommitted changes; commit them first".into());
    }
    let clone = target().join("images/elsewhere/quorate");
    if clone.exists() {
        fs::remove_dir_all(&clone)
            .map_err(|error| format!("cannot remove {}: {error}", clone.display()))?;
    }
    let from = here.display().to_string();
    let to = clone.display().to_string();
    git(&here, &["clone", "--quiet", "--shared", &from, &to])?;
    stripped(&build(package, name, profile, &clone, &clone.with_file_name("built"))?)
}

/// Returns an error if the program contains a path of this machine, because then its digest would
/// depend on where it was built.
fn check_paths(program: &Path) -> Result<()> {
    let bytes = read(program)?;
    let homes = [Some(paths::workspace()), Some(target()), cargo_home()];
    for path in homes.into_iter().flatten() {
        let path = path.display().to_string();
        if bytes.windows(path.len()).any(|window| window == path.as_bytes()) {
            return Err(format!("{} contains the path {path}", program.display()));
        }
    }
    Ok(())
}

/// Copies the program without its debug information, which contains paths. The symbol names stay,
/// for backtraces.
fn stripped(program: &Path) -> Result<PathBuf> {
    let copy = program.with_extension("stripped");
    let mut strip = Command::new("strip");
    strip
        .args(["--strip-debug", "--remove-section=.note.gnu.build-id", "--output-file"])
        .arg(&copy)
        .arg(program);
    steps::output(&mut strip)?;
    Ok(copy)
}

/// The program's dynamic loader and shared libraries, as listed by ldd.
fn libraries(program: &Path) -> Result<Vec<String>> {
    let output = steps::output(Command::new("ldd").arg(program))?;
    libraries_in(&output)
}

/// Parses the output of ldd: `libm.so.6 => /lib/…/libm.so.6 (0x…)`, `/lib64/ld-linux-x86-64.so.2
/// (0x…)`, and `linux-vdso.so.1 (0x…)`, which is not a file.
fn libraries_in(output: &str) -> Result<Vec<String>> {
    let mut files = Vec::new();
    for line in output.lines().map(str::trim) {
        if line.contains("not found") {
            return Err(format!("a library is missing on this machine: {line}"));
        }
        files.extend(
            line.split_whitespace().find(|field| field.starts_with('/')).map(str::to_owned),
        );
    }
    Ok(files)
}

fn architecture() -> Result<&'static str> {
    match std::env::consts::ARCH {
        "x86_64" => Ok("amd64"),
        "aarch64" => Ok("arm64"),
        other => Err(format!("cannot build images on {other}, expected x86_64 or aarch64")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{
        Architecture, Bom, Linked, PROGRAM_IMAGES, libraries_in, read, runtime_config, selection,
    };
    use crate::paths;

    /// The instructions of the last stage, with continued lines joined and the defaults of `ARG`
    /// substituted.
    fn last_stage(file: &str) -> Vec<(String, String)> {
        let joined = file.replace("\\\n", " ");
        let lines = joined.lines().filter(|line| !line.starts_with('#'));
        let mut stage = Vec::new();
        let mut defaults: Vec<(String, String)> = Vec::new();
        for line in lines {
            let Some((instruction, rest)) = line.trim().split_once(' ') else {
                continue;
            };
            if instruction == "FROM" {
                stage.clear();
            }
            let mut rest = rest.trim().to_owned();
            if instruction == "ARG"
                && let Some((name, value)) = rest.split_once('=')
            {
                defaults.push((name.to_owned(), value.to_owned()));
            }
            for (name, value) in &defaults {
                rest = rest.replace(&format!("${{{name}}}"), value);
            }
            stage.push((instruction.to_owned(), rest));
        }
        stage
    }

    #[test]
    fn the_containerfiles_have_the_same_configuration() {
        // Splits `a=b c="d e"` into pairs.
        let pairs = |line: &str| -> Vec<(String, String)> {
            let mut rest = line;
            let mut pairs = Vec::new();
            while let Some((name, value)) = rest.split_once('=') {
                let quoted = value.strip_prefix('"').and_then(|v| v.split_once('"'));
                let (value, after) = quoted
                    .unwrap_or_else(|| value.split_at(value.find(' ').unwrap_or(value.len())));
                pairs.push((name.trim().to_owned(), value.to_owned()));
                rest = after;
            }
            pairs
        };
        let with_file = PROGRAM_IMAGES.iter().filter(|image| image.name != "kube-cluster");
        for image in with_file {
            let file = format!("images/{}.Containerfile", image.name);
            let text = read(&paths::workspace().join(&file)).expect("the Containerfile exists");
            let text = String::from_utf8(text).expect("text");
            let stage = last_stage(&text);
            let all = |instruction: &str| -> Vec<&str> {
                let found = stage.iter().filter(|(found, _)| found == instruction);
                found.map(|(_, rest)| rest.as_str()).collect()
            };
            let labels: serde_json::Map<String, Value> = all("LABEL")
                .into_iter()
                .flat_map(pairs)
                .map(|(name, value)| (name, value.into()))
                .collect();
            let ports: serde_json::Map<String, Value> = all("EXPOSE")
                .join(" ")
                .split_whitespace()
                .map(|port| (format!("{port}/tcp"), json!({})))
                .collect();
            let env: Vec<String> = all("ENV")
                .into_iter()
                .flat_map(pairs)
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            let entry: Value = serde_json::from_str(all("ENTRYPOINT")[0]).expect("a list");
            let found = json!({
                "User": all("USER")[0],
                "Env": env,
                "Entrypoint": entry,
                "WorkingDir": all("WORKDIR")[0],
                "ExposedPorts": ports,
                "Labels": labels,
            });
            let version = env!("CARGO_PKG_VERSION");
            assert_eq!(found, runtime_config(image, version, Some("unknown")), "{file}");
            for tool in image.tools {
                assert!(text.contains(&format!("/out/bin/{tool} ")), "{file} has no {tool}");
            }
            if let Some(alias) = image.alias {
                let link = format!("ln -s {} /out/bin/{alias}", image.name);
                assert!(text.contains(&link), "{file} has no {link:?}");
            }
        }
    }

    #[test]
    fn each_program_has_its_own_crates_also_if_all_are_built_at_once() {
        let triple = Architecture::host().unwrap().triple();
        let folder = crate::release::programs::target().join("tmp");
        std::fs::create_dir_all(&folder).unwrap();
        for (package, profile, own, other) in [
            ("quorate-operator", "release", "kube@", "raft@"),
            ("quorate-backup", "quick", "object_store@", "kube@"),
        ] {
            let linked = Linked::read(package, &selection(package, profile), &triple).unwrap();
            let bom = Bom::of_rust(package, &paths::workspace().join("LICENSE"), &linked).unwrap();
            let file = folder.join(format!("{package}.cdx.json"));
            bom.write(&file).unwrap();
            let text = std::fs::read_to_string(file).unwrap();
            let has = |name| text.contains(&format!("pkg:cargo/{name}"));
            assert!(has(own) && !has(other) && !has("tls@") && !has("serde_derive@"), "{package}");
        }
    }

    #[test]
    fn an_image_trusts_only_the_pinned_authorities() {
        let layer = super::base_layer([]).unwrap();
        let files: std::collections::BTreeMap<&str, &[u8]> = layer.files().collect();
        let trusted = pem::parse_many(files[super::CERTIFICATES]).unwrap();
        let pinned = webpki_root_certs::TLS_SERVER_ROOT_CERTS;
        assert!(trusted.iter().map(pem::Pem::contents).eq(pinned.iter().map(|root| &root[..])));
        assert!(!files["usr/share/doc/webpki-root-certs/LICENSE"].is_empty());
    }

    #[test]
    fn libraries_are_where_the_loader_searches_without_a_cache() {
        let all = ["/lib/x/libc.so.6", "/lib64/ld-linux-x86-64.so.2", "/opt/cc/lib/libgcc_s.so.1"];
        let set = all.map(str::to_owned).into();
        assert_eq!(
            all.map(|library| super::place_of(library, &set)),
            ["lib/x/libc.so.6", "lib64/ld-linux-x86-64.so.2", "lib/x/libgcc_s.so.1"]
        );
    }

    #[test]
    fn libraries_are_parsed_from_the_output_of_ldd() {
        let output = "\tlinux-vdso.so.1 (0x00007f80e9cc4000)\n\
            \tlibm.so.6 => /lib/x86_64-linux-gnu/libm.so.6 (0x00007f80e90f7000)\n\
            \t/lib64/ld-linux-x86-64.so.2 (0x00007f80e9cc6000)\n";
        assert_eq!(
            libraries_in(output).expect("no library is missing"),
            ["/lib/x86_64-linux-gnu/libm.so.6", "/lib64/ld-linux-x86-64.so.2"]
        );
        assert_eq!(libraries_in("\tstatically linked\n").expect("none"), Vec::<String>::new());
        let missing = libraries_in("\tlibx.so => not found\n").expect_err("it is missing");
        assert!(missing.contains("libx.so"), "{missing}");
    }
}
