//! The image with the conventions of etcd's: `etcd`, `etcdctl` and `etcdutl` in `/usr/local/bin`, a
//! command and no entry point, the user root, and a tag that kubeadm reads as a version of etcd.
//!
//! Its programs are those of `make release`. The image `etcd-shell` adds a shell, for k0smotron.

use std::path::Path;

use serde_json::{Value, json};

use super::layout::{Config, Tree};
use super::{CERTIFICATES, Image, REGISTRY, architecture, base_layer, libraries, read};
use crate::release::programs;
use crate::release::toolchain::Architecture;
use crate::{Result, git, release};

/// kubeadm appends the first name to the repository.
pub(super) const NAMES: [&str; 2] = ["etcd", WITH_SHELL];

const WITH_SHELL: &str = "etcd-shell";

/// The programs that k0smotron's scripts call. They are copied from this machine, like the libraries.
const SHELL_PROGRAMS: [&str; 5] = ["bin/bash", "bin/awk", "bin/cat", "bin/grep", "bin/touch"];

/// Builds the programs with this cargo profile, unless they are `prebuilt`, and returns the image that
/// has one of [`NAMES`].
pub(super) fn image(name: &str, profile: &str, prebuilt: Option<&Path>) -> Result<Image> {
    let architecture = architecture()?;
    let programs = match prebuilt {
        Some(member) => programs::prebuilt(member)?,
        None => programs::build(Architecture::named(architecture)?, profile)?,
    };
    let mut layer = Tree::default();
    for (folder, mode, files) in [
        ("usr/local/bin", 0o755, &programs.executables[..]),
        ("usr/share/doc/quorate", 0o644, &programs.licenses[..]),
    ] {
        for file in files {
            let name = file.file_name().unwrap_or_default().display();
            layer.file(&format!("{folder}/{name}"), mode, read(file)?);
        }
    }
    layer.link("usr/local/bin/etcd", "quorate");
    for (folder, mode) in [("var/etcd", 0o755), ("var/lib/etcd", 0o755), ("tmp", 0o1777)] {
        layer.directory(folder, mode, 0);
    }
    let tag = tag(&programs::etcd_version()?, &release::version());
    let mut needed = libraries(&programs.executables[0])?;
    needed.extend(libraries(&programs.executables[1])?);
    let mut layers = vec![layer];
    if name == WITH_SHELL {
        let mut shell = Tree::default();
        for path in SHELL_PROGRAMS {
            let program = Path::new("/").join(path);
            needed.extend(libraries(&program)?);
            shell.file(path, 0o755, read(&program)?);
        }
        layers.push(shell);
    }
    layers.insert(0, base_layer(needed)?);
    Ok(Image {
        config: Config {
            reference: format!("{REGISTRY}/{name}:{tag}"),
            architecture,
            run: runtime_config(&tag, git::commit().as_deref()),
        },
        layers,
        programs: programs.boms,
    })
}

/// A semantic version that is newer than Kubernetes' image of the same etcd (`3.7.3-0`), because an
/// identifier with letters follows every number.
fn tag(etcd_version: &str, version: &str) -> String {
    format!("{etcd_version}-quorate.{version}")
}

fn runtime_config(tag: &str, commit: Option<&str>) -> Value {
    json!({
        "User": "0",
        "Env": [
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            format!("SSL_CERT_FILE=/{CERTIFICATES}"),
        ],
        "Cmd": ["/usr/local/bin/etcd"],
        "WorkingDir": "/var/lib/etcd/",
        "ExposedPorts": { "2379/tcp": {}, "2380/tcp": {} },
        "Labels": {
            "org.opencontainers.image.title": "quorate",
            "org.opencontainers.image.description": "Quorate with the conventions of etcd's image.",
            "org.opencontainers.image.version": tag,
            "org.opencontainers.image.revision": commit.unwrap_or("unknown"),
            "org.opencontainers.image.licenses": "Apache-2.0",
        },
    })
}
