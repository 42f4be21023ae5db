//! The development commands of this repository; `cargo xtask help` lists them.
//!
//! Developers, `make` and `.ci/run` use the same commands, so a step that passes locally passes in
//! CI. The program depends on no other crate of the workspace: it runs cargo, git and go and
//! evaluates their output.
//!
//! ```text
//! ci    → tools next to one build of all tests → suites (suites.rs) with nextest → summary
//! changed → the packages that the changed files affect (changed.rs) → their quick suites
//! check → fmt, clippy (also with failpoints), doc, tidy, the site
//! docs  → the manual as a site with search (site.rs), in target/docs
//! tidy  → the checks in tidy/: dependencies, circles of modules, licences, docs, links, linters
//! more  → the long suites (more.rs), first those that have waited longest
//! qualify → every kind of test once (qualify.rs) → a table of the results
//! bench-operator → resource use of the operator, and write outages during its work (bench_operator.rs)
//! tools → etcd, its tools and Kubernetes, built from Go modules into the user's cache
//! images → release programs and their shared libraries, as OCI layouts in target/images
//! release → archives, .deb and .rpm for amd64 and arm64, in target/dist
//! ```
#![forbid(unsafe_code)]
#![expect(clippy::print_stdout, reason = "a command-line program prints to stdout")]

mod bench_operator;
mod build;
mod changed;
mod check;
mod detrand;
mod edges;
mod fuzz;
mod git;
mod gofail;
mod help;
mod images;
mod install;
mod module_copy;
mod more;
mod nextest;
mod packaged;
mod paths;
mod plain_manifests;
mod qualify;
mod reference;
mod release;
mod releases;
mod robustness;
mod rustdoc;
mod site;
mod steps;
mod suites;
mod terminal;
mod test_run;
mod tidy;
mod tools;
mod upstream;
mod variables;

use std::process::ExitCode;

/// An error is a message for the developer who runs the command.
pub(crate) type Result<T> = std::result::Result<T, String>;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match paths::check_clone().and_then(|()| run(&arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask: {message}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<()> {
    let (command, rest) = match arguments.split_first() {
        Some((command, rest)) => (command.as_str(), rest),
        None => ("help", arguments),
    };
    match command {
        "tools" if rest.first().is_some_and(|tier| tier.starts_with("--")) => {
            let names = suites::tools_of_selection(rest)?;
            tools::command(&names.into_iter().map(str::to_owned).collect::<Vec<_>>())
        }
        "tools" => tools::command(rest),
        "images" => images::command(rest),
        "release" => release::command(rest),
        "pgo" => release::training::command(rest),
        "sign" => release::checksums::command(rest),
        "check" => check::command(),
        "ci" => suites::command(rest),
        "changed" => changed::command(rest),
        "qualify" => qualify::command(rest),
        "more" => more::command(rest),
        "bench-operator" => bench_operator::command(rest),
        "fuzz" => fuzz::command(rest),
        "tidy" => tidy::command(),
        "docs" => site::command(),
        "crds" => check::crds(),
        "bless" => check::bless(rest),
        "help" if rest == ["variables"] => {
            print!("{}", variables::help_text());
            Ok(())
        }
        "help" | "--help" | "-h" => {
            print!("{HELP}");
            Ok(())
        }
        other => Err(format!(
            "unknown command {other:?}, expected one of tools, images, release, pgo, sign, check, ci, changed, more, qualify, bench-operator, fuzz, tidy, docs, crds, bless, help"
        )),
    }
}

const HELP: &str = "\
cargo xtask COMMAND

  tools [NAME..]  build etcd and its tools, kube-apiserver, kube-controller-manager, kubectl and helm into the
                  user's cache and link them in target/tools (= make tools). Names: etcd, benchmark, history,
                  kubetraffic, overload, etcd-common, kube, helm, kubeload;
                  built only if named: kube-node, containerd, coredns,
                  applications, postgresql, jetcd, etcd-client, patroni-3.0, patroni-4.1, release-a0263612,
                  and those with the name of a long suite;
                  --core and --large select the tools of these tiers of `ci`
  images [NAME..] write an OCI layout and a tar of quorate and quorate-operator to target/images (= make images);
                  QUORATE_VERSION sets the version and the tag; --twice builds again in a clone and compares;
                  for tests, --prebuilt=FILE puts that member and the quorate-backup next to it into the image etcd
  pgo             record a profile of the member under load (= make pgo); with QUORATE_PGO=FILE, release and
                  images optimise the member by it
  release [ARCH..] write archives, .deb and .rpm for amd64 and arm64 to target/dist (= make release);
                  --quick builds without optimisation; here and for images, QUORATE_SIGNING_KEY names a key
                  of GnuPG that signs the checksums
  sign DIRECTORY  sign the checksums of an earlier build with that key
  check           cargo fmt --check, clippy (also with failpoints) and cargo doc without warnings, tidy, docs
  ci [SUITE..]    build the tools and the tests, then run all suites (= make test-all) or the named ones;
                  --core selects those that need only Rust and etcd (= make test), --large the others;
                  --help lists the suites
  changed [COMMIT] run the quick tests that the changes since HEAD or COMMIT can affect (= make test-changed)
  more [SUITE..]  run the long suites (= make more); --help lists them, and the ways to shorten them
  qualify [STEP..] run every kind of test once, as before a release (= make qualify); --help lists the steps
  bench-operator  measure the operator with release programs, next to its goals (= make bench-operator);
                  --json, --quick, --only PART, --rounds N, --clusters N, --rest SECONDS
  fuzz [TARGET] [SECONDS] run the fuzz targets of http2 and x509 with coverage feedback, each for 60 seconds;
                  TARGET is a part of their names, such as x509 or hpack; a file in place of SECONDS repeats that input
  tidy            check dependencies between crates, circles of modules, licences, doc comments, links, lengths
                  of pages, the index of the manual and file sizes; run gofmt, go vet, shellcheck and ruff on
                  the files that xtask/linters-exempt.txt does not list
  docs            build the manual as a site with search in target/docs, and check its links (= make docs)
  crds            generate crds/ and the charts' CRDs, values schema and RBAC rules from the operator's types,
                  and packaging/kubernetes/operator.yaml from the operator's chart
  bless [CRATE..] record the expected output of tests again, for all crates or the named ones; review the diff;
                  `bless reference` writes only the pages that docs/reference has from the code;
                  `bless plain-manifests` writes only packaging/kubernetes/operator.yaml;
                  `bless version` writes the version of Cargo.toml into the charts, Containerfiles and examples
  help            print this text; `help variables` lists the environment variables of the tests

QUORATE_TESTS=all   treat a skipped test or linter (for example because a tool is missing) as a failure
";
