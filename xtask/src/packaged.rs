//! The tools that come from packages of Debian, conda-forge, Python, Java, Node or Rust, and the Go
//! programs that only the suite `applications` needs.
//!
//! `target/tools/NAME` links to the program, or to the directory of the installation.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::{Result, install, paths};

/// Returns the target of the link.
type Install = fn(&str) -> Result<PathBuf>;

/// By their names in `cargo xtask tools`.
const TOOLS: &[(&str, Install)] = &[
    // For the tests of the alerts and the dashboard. A build from its source takes minutes.
    ("prometheus", install::debian),
    // Stands in for IAM, STS and S3 of AWS in the test of a workload identity.
    ("moto", install::python),
    // Patroni and the client libraries in Python.
    ("applications", install::python),
    ("patroni-3.0", install::python),
    ("patroni-4.1", install::python),
    ("postgresql", postgresql),
    ("jetcd", install::maven),
    ("etcd-client", etcd_client),
    ("go-clients", go_clients),
    ("node-clients", install::npm),
    ("grpcio", install::python),
    // Has the Erlang client eetcd.
    ("rabbitmq", rabbitmq),
    // Has etcd's Go client 3.5.0.
    ("coredns-1.8.4", install::conda),
    // The newest version that cannot run next to Quorate.
    ("etcd-3.4.16", install::conda),
    ("h2spec", h2spec),
    ("http2-programs", http2_programs),
    // For the page of the console.
    ("chromium", chromium),
    ("browser", install::npm),
    // Validates the bills of materials.
    (CYCLONEDX, install::python),
    (AZURITE, install::npm),
    ("python-suites", python_suites),
    ("node-suites", install::npm),
    ("client-suites", client_suites),
];

/// The tool that only `make test-release` needs. It is installed only if it is named.
pub(crate) const CYCLONEDX: &str = "cyclonedx";

/// The emulator of Azure Blob Storage, for the long suite `clouds`. It is installed only if it is named.
pub(crate) const AZURITE: &str = "azurite";

/// The tools that only `make bench-faults` needs. They are installed only if they are named.
pub(crate) const PATRONI: &[&str] = &["patroni-3.0", "patroni-4.1"];

/// The tools that only the long suite `clients` needs. They are installed only if they are named.
pub(crate) const CLIENTS: &[&str] = &["python-suites", "node-suites", "client-suites"];

/// The tools that only the long suite `applications` needs. They are installed only if they are named.
pub(crate) const APPLICATIONS: &[&str] = &[
    "applications",
    "postgresql",
    "jetcd",
    "etcd-client",
    "go-clients",
    "node-clients",
    "grpcio",
    "rabbitmq",
    "coredns-1.8.4",
    "etcd-3.4.16",
    "h2spec",
    "http2-programs",
    "chromium",
    "browser",
];

/// Defines `build` for the next two scripts, with the flags of [`tools`](crate::tools), so that all use the same
/// entries of Go's build cache.
const GO_BUILD: &str = r#"
cd "$2"
build() {
    CGO_ENABLED=0 go build -mod=readonly -trimpath -gcflags=all=-dwarf=false '-ldflags=-s -w' "$@"
}
"#;

/// The modules of two etcd servers also pin the clients of the same versions.
const GO_CLIENTS: &str = r#"
build -o "$1/3.4.13" -modfile=3.4.13.mod -tags=client34
build -o "$1/3.5.0" -modfile=3.5.0.mod
build -o "$1/3.5.9" -modfile=3.5.9.mod
build -o "$1/3.5.35" -modfile=../etcd-3.5.35/go.mod
build -o "$1/3.6" -modfile=../etcd-last-release/go.mod
build -o "$1/3.7"
"#;

const H2SPEC: &str = r#"
build -o "$1/h2spec" github.com/summerwind/h2spec/cmd/h2spec
"#;

/// Starts an unpacked Chromium with its libraries and fonts.
const CHROMIUM: &str = r#"#!/bin/sh
root=$(dirname "$(readlink -f "$0")")
libraries=$root/usr/lib/$(uname -m)-linux-gnu
export LD_LIBRARY_PATH="$libraries:$libraries/pulseaudio:$root/lib/$(uname -m)-linux-gnu"
export XDG_DATA_HOME="$root/usr/share"
[ -d /etc/fonts ] || export FONTCONFIG_PATH="$root/etc/fonts"
exec "$root/usr/lib/chromium/chromium" "$@"
"#;

/// Starts an unpacked Erlang with RabbitMQ's libraries. It replaces a script with fixed paths. The
/// machine may have some of Erlang's packages, which are then not unpacked.
const ERL: &str = r#"#!/bin/sh
ROOTDIR=$(dirname "$(dirname "$(readlink -f "$0")")")
BINDIR=$(echo "$ROOTDIR"/erts-*/bin)
RABBITMQ_HOME=$(echo "$ROOTDIR"/../rabbitmq/lib/rabbitmq_server-*)
export ROOTDIR BINDIR RABBITMQ_HOME EMU=beam PROGNAME=erl
export RABBITMQ_PLUGINS_DIR="$RABBITMQ_HOME/plugins"
export ERL_LIBS="$RABBITMQ_PLUGINS_DIR:/usr/lib/erlang/lib"
exec "$BINDIR/erlexec" "$@"
"#;

/// Follows the installation of the clients, and unpacks each source distribution into `sources/NAME`.
const PYTHON_SOURCES: &str = r#"
"$1/bin/pip" download --quiet --disable-pip-version-check --no-deps --requirement "$2/sources.txt" --dest "$1/sources"
for archive in "$1"/sources/*.tar.gz; do
    mkdir "${archive%-*}"
    tar --extract --file "$archive" --directory "${archive%-*}" --strip-components=1
done
"#;

const CARGO_BUILD: &str = r#"
"${CARGO:-cargo}" build --locked --manifest-path "$2/Cargo.toml" --target-dir "$1"
"#;

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    TOOLS.iter().map(|(name, _)| *name)
}

/// Installs the wanted tools if necessary. Returns the ones that are missing, with the reasons.
pub(crate) fn ensure(wanted: &[&str]) -> Vec<(&'static str, String)> {
    let failure = |&(name, install): &(&'static str, Install)| {
        let link = |target: PathBuf| install::link(&target, &paths::tools_dir().join(name));
        Some((name, install(name).and_then(link).err()?))
    };
    let chosen = TOOLS.iter().filter(|(name, _)| wanted.contains(name));
    chosen.filter_map(failure).collect()
}

/// The program on `PATH`, or a script that starts Debian's package, unpacked.
fn chromium(name: &str) -> Result<PathBuf> {
    if let Some(installed) = install::on_path(name) {
        return Ok(installed);
    }
    let packages = [name, "chromium-common", "fonts-dejavu-core"];
    let script = install::debian_root(name, &packages, name)?.join("start");
    write_script(script, CHROMIUM)
}

/// The program `erl` of Debian's packages, unpacked.
fn rabbitmq(name: &str) -> Result<PathBuf> {
    let packages = ["rabbitmq-server", "erlang-base"];
    let root = install::debian_root(name, &packages, "RabbitMQ")?;
    let script = root.join("usr/lib/erlang/bin/erl");
    write_script(script, ERL)
}

fn write_script(script: PathBuf, text: &str) -> Result<PathBuf> {
    fs::write(&script, text)
        .and_then(|()| fs::set_permissions(&script, fs::Permissions::from_mode(0o755)))
        .map_err(|error| format!("cannot write {}: {error}", script.display()))?;
    Ok(script)
}

/// The directory whose `bin` has PostgreSQL's programs. Debian does not put the server on `PATH`.
fn postgresql(name: &str) -> Result<PathBuf> {
    let under = |root: &Path| {
        let versions = fs::read_dir(root.join("usr/lib/postgresql")).ok()?;
        let versions = versions.flatten().map(|entry| entry.path());
        versions.filter(|dir| dir.join("bin/initdb").is_file()).max()
    };
    let on_path = || {
        let initdb = install::on_path("initdb")?.canonicalize().ok()?;
        Some(initdb.parent()?.parent()?.to_owned())
    };
    if let Some(installed) = on_path().or_else(|| under(Path::new("/"))) {
        return Ok(installed);
    }
    let root = install::debian_root(name, &[name], "initdb")?;
    under(&root).ok_or_else(|| format!("{} has no initdb; remove it and try again", root.display()))
}

/// The program of `tests/tools/etcd-client`.
fn etcd_client(name: &str) -> Result<PathBuf> {
    let sources = ["Cargo.toml", "Cargo.lock", "src/main.rs"];
    let home = install::pinned(name, &sources, CARGO_BUILD, |shell| {
        if install::on_path("protoc").is_none() {
            // The second package has the files that `.proto` files import.
            let packages = ["protobuf-compiler", "libprotobuf-dev"];
            let root = install::debian_root("protoc", &packages, "protoc")?;
            let libraries = format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH);
            shell
                .env("PROTOC", root.join("usr/bin/protoc"))
                .env("LD_LIBRARY_PATH", root.join(libraries));
        }
        Ok(())
    })?;
    Ok(home.join("debug/contention"))
}

/// A directory with one program for each version of etcd's Go client.
fn go_clients(name: &str) -> Result<PathBuf> {
    let sources = [
        "main.go",
        "client.go",
        "client34.go",
        "go.mod",
        "3.4.13.mod",
        "3.5.0.mod",
        "3.5.9.mod",
        "../etcd-3.5.35/go.mod",
        "../etcd-last-release/go.mod",
    ];
    let script = format!("{GO_BUILD}{GO_CLIENTS}");
    install::pinned(name, &sources, &script, |_| Ok(()))
}

fn h2spec(name: &str) -> Result<PathBuf> {
    let script = format!("{GO_BUILD}{H2SPEC}");
    Ok(install::pinned(name, &["go.mod"], &script, |_| Ok(()))?.join(name))
}

/// A virtual environment with clients, and with their tests in `sources`.
fn python_suites(name: &str) -> Result<PathBuf> {
    let script = format!("{}{PYTHON_SOURCES}", install::PIP_INSTALL);
    install::pinned(name, &["requirements.txt", "sources.txt"], &script, |_| Ok(()))
}

/// The script that runs the tests of `python-suites` and `node-suites`. It needs only Python.
fn client_suites(name: &str) -> Result<PathBuf> {
    let script = paths::workspace().join("tests/tools").join(name).join("run.py");
    install::on_path("python3")
        .map(|_| script)
        .ok_or_else(|| "python3 is not on PATH; install Python 3.15 or newer".into())
}

/// The root directory below which nginx, HAProxy and h2load are, unless they are on `PATH`.
fn http2_programs(name: &str) -> Result<PathBuf> {
    let programs = ["nginx", "haproxy", "h2load"];
    if programs.into_iter().all(|program| install::on_path(program).is_some()) {
        return Ok(PathBuf::from("/"));
    }
    let packages = ["nginx", "haproxy", "nghttp2-client"];
    install::debian_root(name, &packages, "each of nginx, haproxy and h2load")
}
