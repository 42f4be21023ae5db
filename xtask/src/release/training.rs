//! `pgo`: runs an instrumented member under load, and records the profile for [`super::pgo`].

use std::path::Path;
use std::process::{Command, Stdio};

use super::pgo::{EXTENSION, VARIABLE};
use super::toolchain::{Architecture, rust_sysroot};
use super::{packages, programs};
use crate::{Result, paths, steps, tools};

/// The package and the program of the benchmarks.
const BENCH: &str = "bench-etcd";

/// Code that the training does not run becomes slower, so this is every kind of load that has a benchmark.
const TRAINING: [&[&str]; 2] = [
    &[
        "compare",
        "--quick",
        "--only=put-one,put,range-l,range-s,put-1k,txn-mixed,put-json,range-json,lock,watch-10k,put-tls,\
         range-tls,put-mtls,range-mtls,put-auth,range-auth,kube-20k,go-put-one,go-put,go-range-l,go-range-s,\
         go-put-1k,go-kube-2k,go-1.38-2k,go-1.38-10k",
    ],
    &["size", "--without-etcd", "--keys=200000", "--many=100000"],
];

/// `cargo xtask pgo`: records the profile of this machine's architecture.
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    if !arguments.is_empty() {
        return Err(format!("unknown arguments {arguments:?}, expected none"));
    }
    let host = Architecture::host()?;
    if let Some(missing) = tools::ensure(&["etcd", "benchmark", "kubetraffic"]).into_values().next()
    {
        return Err(missing);
    }
    let merger = rust_sysroot()?.join("lib/rustlib").join(host.triple()).join("bin/llvm-profdata");
    if !merger.is_file() {
        let mut rustup = Command::new("rustup");
        rustup.current_dir(paths::workspace()).args(["component", "add", "llvm-tools"]);
        steps::step("install llvm-tools", &mut rustup)?;
    }
    let folder = programs::target().join("pgo");
    let counters = folder.join("counters");
    packages::recreate(&counters)?;
    let member = programs::build_member(host, &["-Cprofile-generate".to_owned()])?;
    // Optimised, because a slow load generator would leave the member with other batches.
    let mut cargo = steps::cargo(&["build", "--release", "--package", BENCH]);
    steps::step("build the benchmarks", &mut cargo)?;
    for arguments in TRAINING {
        train(&member, arguments, &folder, &counters.join("%p.profraw"))?;
    }
    let profile = folder.join(format!("quorate.{EXTENSION}"));
    let mut merge = Command::new(merger);
    merge.args(["merge", "-o"]).arg(&profile);
    steps::step("merge the counters", merge.arg(&counters))?;
    packages::recreate(&counters)?;
    println!("{VARIABLE}={}", profile.display());
    Ok(())
}

/// An instrumented member may be slower than etcd, so only a missing report is an error.
fn train(member: &Path, arguments: &[&str], folder: &Path, counters: &Path) -> Result<()> {
    let program = programs::target().join("release").join(BENCH);
    let mut bench = Command::new(&program);
    bench.args(arguments).arg("--program").arg(member).arg("--dir").arg(folder.join("data"));
    bench.env("QUORATE_TOOLS", paths::tools_dir()).env("LLVM_PROFILE_FILE", counters);
    let output = bench.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
    if output.stdout.is_empty() {
        return Err(format!(
            "{BENCH} {} ended with {} and no report; its error is above",
            arguments[0], output.status
        ));
    }
    Ok(())
}
