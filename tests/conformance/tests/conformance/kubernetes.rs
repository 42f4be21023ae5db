//! Kubernetes' tests of its storage, of the API server, and of both against a model.
//!
//! The integration tests start the program `etcd` of PATH if nothing listens on port 2379. The tests of
//! `k8s.io/apiserver` embed etcd; they are built with `kubernetes/server`, which starts that program too.

use std::fs;
use std::path::PathBuf;

use crate::sandbox::Layout;
use crate::suite::{self, Suite};

/// The directories with the serving certificates of API servers, and their modules.
const CERTIFICATES: &[(&str, &str)] = &[
    ("k8s.io/kubernetes", "cmd/kube-apiserver/app/testing/testdata"),
    ("k8s.io/apiextensions-apiserver", "pkg/cmd/server/testing/testdata"),
];

#[test]
fn storage() {
    suite::run(&[
        package("kube-etcd3", "kube-etcd3-test", without_files),
        package("kube-cacher", "kube-cacher-test", without_files),
    ]);
}

#[test]
fn integration() {
    suite::run(&[
        package("kube-etcd", "kube-etcd-test", repository),
        package("kube-apimachinery", "kube-apimachinery-test", repository),
        package("kube-transformation", "kube-transformation-test", repository),
        package("kube-apiserver", "kube-apiserver-test", repository),
        package("kube-migrator", "kube-migrator-test", repository),
    ]);
}

#[test]
fn correctness() {
    suite::run(&[package("kube-correctness", "kube-correctness-test", without_files)]);
}

fn package(
    name: &'static str,
    program: &'static str,
    layout: fn() -> Result<Layout, String>,
) -> Suite {
    // An API server needs a whole core to start within the time limits of the tests.
    Suite { name, program, layout, at_once_per_core: 1, long: &[], alone: &[] }
}

fn without_files() -> Result<Layout, String> {
    // The time limit is that of Kubernetes' own scripts for a whole package.
    Ok(Layout { directory: "suite".into(), links: Vec::new(), setup: "", timeout: "10m" })
}

/// The files of Kubernetes' repository that the integration tests read.
fn repository() -> Result<Layout, String> {
    let mut links = vec![("staging/src/k8s.io/api".to_owned(), module("k8s.io/api")?)];
    // A link for each file: an API server adds missing certificates, and Go's cache must not change.
    for (name, folder) in CERTIFICATES {
        let module = module(name)?;
        let version = conformance::required_version("kubernetes", name)
            .ok_or(format!("go does not find the version of {name}"))?;
        for file in fs::read_dir(module.join(folder)).expect("the module has certificates") {
            let file = file.expect("the module is readable");
            let link = format!("{name}@{version}/{folder}/{}", file.file_name().display());
            links.push((link, file.path()));
        }
    }
    Ok(Layout {
        directory: "test/integration/suite".into(),
        links,
        // An API server advertises the address of the interface with the default route. With these
        // variables of Bazel, a program that is built with -trimpath finds the certificates.
        setup: r#"ip route add default via 192.0.2.1 dev lo
                  export TEST_SRCDIR="$ROOT" TEST_WORKSPACE=."#,
        ..without_files()?
    })
}

fn module(name: &str) -> Result<PathBuf, String> {
    conformance::module_of("kubernetes", name).ok_or(format!("go does not find the module {name}"))
}
