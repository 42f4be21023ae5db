//! `tools`: builds the Go programs that the tests use: etcd and its tools, and parts of Kubernetes.
//!
//! Go modules under `tests/` pin their versions. They are built once per user, into a directory of
//! the cache that is named after the hash of the module's go.sum and Go's version. `target/tools`
//! contains a link to each program, so that other clones do not build them again.
//!
//! A complete directory is moved into place by a rename: if two runs build the same tools
//! concurrently, the result of one of them is used.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use crate::{
    Result, detrand, gofail, install, module_copy, packaged, paths, releases, robustness, steps,
    terminal, upstream,
};

/// Programs of one Go module that are built together.
struct Toolset {
    /// The name in `cargo xtask tools` and in [`crate::suites`].
    name: &'static str,
    /// The directory of the module, relative to the workspace.
    module: &'static str,
    /// Directories with Go code of this repository. A change in them causes a new build.
    sources: &'static [&'static str],
    link_flags: &'static str,
    programs: &'static [Program],
}

/// Kubernetes, Helm and CoreDNS share one module. With other versions of its dependencies, each would
/// compile client-go again, which takes minutes.
const KUBE_MODULE: &str = "tests/tools/kube";
/// It has the versions of [`KUBE_MODULE`], so most packages are in Go's build cache.
const KUBE_TESTS_MODULE: &str = "tests/conformance/kubernetes";
/// The next release of Kubernetes.
const KUBE_NEXT_MODULE: &str = "tests/conformance/kubernetes-1.38";
/// It needs older libraries of Kubernetes.
const CERT_MANAGER_MODULE: &str = "tests/tools/cert-manager";
const CONTAINERD_MODULE: &str = "tests/tools/containerd";
const S3_MODULE: &str = "tests/tools/s3";
/// It has the versions of the toolset `etcd`, so etcd's server is in Go's build cache.
const INTEGRATION_MODULE: &str = "tests/conformance/etcd-integration";
const CILIUM_MODULE: &str = "tests/conformance/cilium";
const VITESS_MODULE: &str = "tests/conformance/vitess";

/// The Go release with which etcd's own release is built; Go downloads it. Go's library decides how etcd
/// treats certificates, HTTP and JSON, so the programs that Quorate is compared with need this one.
const GO_OF_ETCD: &str = "go1.26.12";
const WITH_GO_OF_ETCD: &[&str] = &["etcd", "certificates"];

/// Large modules whose speed no test measures. Without inlining they compile in two thirds of the time.
const WITHOUT_INLINING: &[&str] = &[
    KUBE_MODULE,
    KUBE_TESTS_MODULE,
    KUBE_NEXT_MODULE,
    CERT_MANAGER_MODULE,
    CONTAINERD_MODULE,
    S3_MODULE,
    CILIUM_MODULE,
    VITESS_MODULE,
];

/// The linker sets the version of Kubernetes. Without these flags it would be v0.0.0, which clients
/// that require a minimum version reject.
const KUBE_LINK_FLAGS: &str = "-s -w \
     -X k8s.io/component-base/version.gitVersion=v1.37.2 \
     -X k8s.io/component-base/version.gitMajor=1 \
     -X k8s.io/component-base/version.gitMinor=37 \
     -X k8s.io/client-go/pkg/version.gitVersion=v1.37.2 \
     -X k8s.io/client-go/pkg/version.gitMajor=1 \
     -X k8s.io/client-go/pkg/version.gitMinor=37";

/// Sets Helm's full version, and the Kubernetes version that templates can query.
const HELM_LINK_FLAGS: &str = "-s -w \
     -X helm.sh/helm/v3/internal/version.version=v3.22.0 \
     -X helm.sh/helm/v3/pkg/lint/rules.k8sVersionMajor=1 \
     -X helm.sh/helm/v3/pkg/lint/rules.k8sVersionMinor=37 \
     -X helm.sh/helm/v3/pkg/chartutil.k8sVersionMajor=1 \
     -X helm.sh/helm/v3/pkg/chartutil.k8sVersionMinor=37";

/// Sets containerd's full version.
const CONTAINERD_LINK_FLAGS: &str =
    "-s -w -X github.com/containerd/containerd/v2/version.Version=v2.4.2";

/// The programs of a Kubernetes node, kubeadm, and cluster DNS. They take minutes to build and need root,
/// so they are built only if they are named, as `make test-kube` and `make run-kube` do.
pub(crate) const NODE: &[&str] = &["kube-node", "kubeadm", "containerd", "coredns"];

/// Releases of etcd that only the long suite `migration` uses. They are built only if they are named.
pub(crate) const MIGRATION: &[&str] = &["etcd-3.5.30"];

/// Test programs of other projects. Only the long suite with the same name uses each toolset, so they
/// are built only if they are named.
pub(crate) const OF_LONG_SUITES: &[&str] = &[
    "kube-storage",
    "kube-integration",
    "kube-correctness",
    "etcd-integration",
    "cilium",
    "vitess",
];

/// The release after the announced one, which only the long suite `upstream` uses; likewise.
pub(crate) const NEXT_RELEASE: &str = "etcd-next-release";

struct Program {
    /// The name of the executable.
    name: &'static str,
    package: &'static str,
    kind: Kind,
    /// The arguments that print the version, and the expected part of the output; `None` if there
    /// is no such command. `@ETCD_VERSION@` stands for the announced version.
    version: Option<(&'static str, &'static str)>,
}

/// In build order: the ones that build fast come first.
const TOOLSETS: &[Toolset] = &[
    Toolset {
        name: "etcd",
        module: "tests/tools/etcd",
        sources: &[],
        link_flags: "",
        programs: &[
            Program {
                name: "etcd",
                package: "go.etcd.io/etcd/server/v3",
                kind: Kind::Main,
                version: Some(("--version", "etcd Version: @ETCD_VERSION@")),
            },
            Program {
                name: "etcdctl",
                package: "go.etcd.io/etcd/etcdctl/v3",
                kind: Kind::Main,
                version: Some(("version", "etcdctl version: @ETCD_VERSION@")),
            },
            Program {
                name: "etcdutl",
                package: "go.etcd.io/etcd/etcdutl/v3",
                kind: Kind::Main,
                version: Some(("version", "etcdutl version: @ETCD_VERSION@")),
            },
            Program {
                name: "bbolt",
                package: "go.etcd.io/bbolt/cmd/bbolt",
                kind: Kind::Main,
                version: None,
            },
        ],
    },
    // etcd's load tool is in etcd's root module, whose newest version on the module proxy is 3.6.8.
    // The version does not matter, because the tool is only a client.
    Toolset {
        name: "benchmark",
        module: "tests/tools/benchmark",
        sources: &[],
        link_flags: "",
        programs: &[Program {
            name: "benchmark",
            package: "go.etcd.io/etcd/v3/tools/benchmark",
            kind: Kind::Main,
            version: None,
        }],
    },
    // Checks with Porcupine whether a history is linearizable.
    Toolset {
        name: "history",
        module: "tests/tools/history",
        sources: &["."],
        link_flags: "",
        programs: &[Program {
            name: "historycheck",
            package: ".",
            kind: Kind::Main,
            version: None,
        }],
    },
    // The application of `make bench-faults`, with its gRPC clients.
    Toolset {
        name: "faultload",
        module: "tests/tools/go-clients",
        sources: &["faultload"],
        link_flags: "",
        programs: &[Program {
            name: "faultload",
            package: "./faultload",
            kind: Kind::Main,
            version: None,
        }],
    },
    // The traffic of Kubernetes from etcd's Go client, for `make bench`.
    Toolset {
        name: "kubetraffic",
        module: "tests/tools/go-clients",
        sources: &["kubetraffic"],
        link_flags: "",
        programs: &[Program {
            name: "kubetraffic",
            package: "./kubetraffic",
            kind: Kind::Main,
            version: None,
        }],
    },
    // Runaways and floods from etcd's Go client, for `make bench`.
    Toolset {
        name: "overload",
        module: "tests/tools/go-clients",
        sources: &["overload"],
        link_flags: "",
        programs: &[Program {
            name: "overload",
            package: "./overload",
            kind: Kind::Main,
            version: None,
        }],
    },
    // Generates certificates and keys, and gives Go's verdict on them.
    Toolset {
        name: "certificates",
        module: "tests/tools/certificates",
        sources: &["."],
        link_flags: "",
        programs: &[Program {
            name: "certificates",
            package: ".",
            kind: Kind::Main,
            version: None,
        }],
    },
    // The S3 server for the tests of backups. It checks signatures, regions and clocks.
    Toolset {
        name: "s3",
        module: S3_MODULE,
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "versitygw",
            package: "github.com/versity/versitygw/cmd/versitygw",
            kind: Kind::Main,
            version: None,
        }],
    },
    // etcd's own end-to-end tests; tests/conformance runs them with Quorate.
    Toolset {
        name: "etcd-common",
        module: "tests/conformance/etcd-common",
        sources: &[],
        link_flags: "",
        programs: &[
            Program {
                name: "etcd-common-test",
                package: "go.etcd.io/etcd/tests/v3/common",
                kind: Kind::EndToEnd,
                version: None,
            },
            Program {
                name: "etcd-e2e-test",
                package: "go.etcd.io/etcd/tests/v3/e2e",
                kind: Kind::EndToEnd,
                version: None,
            },
        ],
    },
    // etcd's suite that crashes members at failpoints.
    Toolset {
        name: "etcd-robustness",
        module: "tests/conformance/etcd-robustness",
        sources: &[],
        link_flags: "",
        programs: &[Program {
            name: "etcd-robustness-test",
            package: "go.etcd.io/etcd/tests/v3/robustness",
            kind: Kind::Robustness,
            version: None,
        }],
    },
    // The package of etcd's suite `integration` that `make test-all` runs too.
    Toolset {
        name: "etcd-watch",
        module: INTEGRATION_MODULE,
        sources: &["adapt", "process"],
        link_flags: "-s -w",
        programs: &[Program {
            name: "etcd-watch-test",
            package: "go.etcd.io/etcd/tests/v3/integration/clientv3/watch",
            kind: Kind::Integration,
            version: None,
        }],
    },
    // Its other packages whose members the framework starts.
    Toolset {
        name: "etcd-integration",
        module: INTEGRATION_MODULE,
        sources: &["adapt", "process"],
        link_flags: "-s -w",
        programs: &[
            Program {
                name: "etcd-integration-test",
                package: "go.etcd.io/etcd/tests/v3/integration",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-clientv3-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-concurrency-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3/concurrency",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-connectivity-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3/connectivity",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-lease-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3/lease",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-naming-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3/naming",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-recipes-test",
                package: "go.etcd.io/etcd/tests/v3/integration/clientv3/experimental/recipes",
                kind: Kind::Integration,
                version: None,
            },
            Program {
                name: "etcd-grpcproxy-test",
                package: "go.etcd.io/etcd/tests/v3/integration/proxy/grpcproxy",
                kind: Kind::Integration,
                version: None,
            },
        ],
    },
    // The tests of Cilium's client, and of its shared store and its allocator on top of it.
    Toolset {
        name: "cilium",
        module: CILIUM_MODULE,
        sources: &[],
        link_flags: "-s -w",
        programs: &[
            Program {
                name: "cilium-kvstore-test",
                package: "github.com/cilium/cilium/pkg/kvstore",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "cilium-store-test",
                package: "github.com/cilium/cilium/pkg/kvstore/store",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "cilium-allocator-test",
                package: "github.com/cilium/cilium/pkg/kvstore/allocator",
                kind: Kind::Tests,
                version: None,
            },
        ],
    },
    // The tests of Vitess' topology service.
    Toolset {
        name: "vitess",
        module: VITESS_MODULE,
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "vitess-test",
            package: "vitess.io/vitess/go/vt/topo/etcd2topo",
            kind: Kind::Tests,
            version: None,
        }],
    },
    // The other program in the clusters of mixed versions of etcd's suites.
    Toolset {
        name: "etcd-last-release",
        module: "tests/tools/etcd-last-release",
        sources: &[],
        link_flags: "",
        programs: &[Program {
            name: "etcd-last-release",
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Failpoints,
            version: Some(("--version", "etcd Version: 3.6.16")),
        }],
    },
    // Its module has the libraries of the toolset `etcd`, so that they are in Go's build cache.
    Toolset {
        name: NEXT_RELEASE,
        module: "tests/tools/etcd-next-release",
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: NEXT_RELEASE,
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Main,
            version: Some(("--version", "etcd Version: 3.8.0-alpha.0")),
        }],
    },
    // Debian 13's etcd. It does not store the promotion of a learner in its database.
    Toolset {
        name: "etcd-3.5.16",
        module: "tests/tools/etcd-3.5.16",
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "etcd-3.5.16",
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Main,
            version: Some(("--version", "etcd Version: 3.5.16")),
        }],
    },
    // A late 3.5, which stores promotions.
    Toolset {
        name: "etcd-3.5.35",
        module: "tests/tools/etcd-3.5.35",
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "etcd-3.5.35",
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Main,
            version: Some(("--version", "etcd Version: 3.5.35")),
        }],
    },
    // With auth, the oldest release that differs from Quorate only during an alarm.
    Toolset {
        name: "etcd-3.5.30",
        module: "tests/tools/etcd-3.5.30",
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "etcd-3.5.30",
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Main,
            version: Some(("--version", "etcd Version: 3.5.30")),
        }],
    },
    // The newest 3.5, which checks permissions during an alarm.
    Toolset {
        name: "etcd-3.5.37",
        module: "tests/tools/etcd-3.5.37",
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "etcd-3.5.37",
            package: "go.etcd.io/etcd/server/v3",
            kind: Kind::Main,
            version: Some(("--version", "etcd Version: 3.5.37")),
        }],
    },
    Toolset {
        name: "kube",
        module: KUBE_MODULE,
        sources: &[],
        link_flags: KUBE_LINK_FLAGS,
        programs: &[
            Program {
                name: "kubectl",
                package: "k8s.io/kubernetes/cmd/kubectl",
                kind: Kind::Main,
                version: Some(("version --client", "Client Version: v1.37.2")),
            },
            Program {
                name: "kube-apiserver",
                package: "k8s.io/kubernetes/cmd/kube-apiserver",
                kind: Kind::Main,
                version: Some(("--version", "Kubernetes v1.37.2")),
            },
            Program {
                name: "kube-controller-manager",
                package: "k8s.io/kubernetes/cmd/kube-controller-manager",
                kind: Kind::Main,
                version: Some(("--version", "Kubernetes v1.37.2")),
            },
        ],
    },
    Toolset {
        name: "cert-manager",
        module: CERT_MANAGER_MODULE,
        sources: &["."],
        link_flags: "-s -w",
        programs: &[Program {
            name: "cert-manager",
            package: ".",
            kind: Kind::Main,
            version: None,
        }],
    },
    // Installs the charts.
    Toolset {
        name: "helm",
        module: KUBE_MODULE,
        sources: &[],
        link_flags: HELM_LINK_FLAGS,
        programs: &[Program {
            name: "helm",
            package: "helm.sh/helm/v3/cmd/helm",
            kind: Kind::Main,
            version: Some(("version --template {{.Version}}", "v3.22.0")),
        }],
    },
    // kstatus, which Flux uses, and the Lua interpreter of Argo CD. The packages of Kubernetes have the
    // versions of the toolset `kube`, so they are in Go's build cache.
    Toolset {
        name: "gitops",
        module: "tests/tools/gitops",
        sources: &["."],
        link_flags: "-s -w",
        programs: &[Program {
            name: "gitopshealth",
            package: ".",
            kind: Kind::Main,
            version: None,
        }],
    },
    Toolset {
        name: "kube-node",
        module: KUBE_MODULE,
        sources: &["pause", "clusterpki"],
        link_flags: KUBE_LINK_FLAGS,
        programs: &[
            Program { name: "pause", package: "./pause", kind: Kind::Main, version: None },
            Program {
                name: "clusterpki",
                package: "./clusterpki",
                kind: Kind::Main,
                version: None,
            },
            Program {
                name: "kube-scheduler",
                package: "k8s.io/kubernetes/cmd/kube-scheduler",
                kind: Kind::Main,
                version: Some(("--version", "Kubernetes v1.37.2")),
            },
            Program {
                name: "kube-proxy",
                package: "k8s.io/kubernetes/cmd/kube-proxy",
                kind: Kind::Main,
                version: Some(("--version", "Kubernetes v1.37.2")),
            },
            Program {
                name: "kubelet",
                package: "k8s.io/kubernetes/cmd/kubelet",
                kind: Kind::Main,
                version: Some(("--version", "Kubernetes v1.37.2")),
            },
        ],
    },
    Toolset {
        name: "kubeadm",
        module: KUBE_MODULE,
        sources: &[],
        link_flags: KUBE_LINK_FLAGS,
        programs: &[Program {
            name: "kubeadm",
            package: "k8s.io/kubernetes/cmd/kubeadm",
            kind: Kind::Main,
            version: Some(("version --output=short", "v1.37.2")),
        }],
    },
    Toolset {
        name: "containerd",
        module: CONTAINERD_MODULE,
        sources: &[],
        link_flags: CONTAINERD_LINK_FLAGS,
        programs: &[
            Program {
                name: "containerd",
                package: "github.com/containerd/containerd/v2/cmd/containerd",
                kind: Kind::Main,
                version: Some(("--version", "v2.4.2")),
            },
            Program {
                name: "containerd-shim-runc-v2",
                package: "github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2",
                kind: Kind::Main,
                version: Some(("-v", "v2.4.2")),
            },
            Program {
                name: "ctr",
                package: "github.com/containerd/containerd/v2/cmd/ctr",
                kind: Kind::Main,
                version: Some(("--version", "v2.4.2")),
            },
        ],
    },
    Toolset {
        name: "coredns",
        module: KUBE_MODULE,
        sources: &["coredns"],
        link_flags: "-s -w",
        programs: &[Program {
            name: "coredns",
            package: "./coredns",
            kind: Kind::Main,
            version: Some(("-version", "CoreDNS-1.15.0")),
        }],
    },
    // The load generator for API servers, with Kubernetes' Go client.
    Toolset {
        name: "kubeload",
        module: KUBE_MODULE,
        sources: &["kubeload"],
        link_flags: "-s -w",
        programs: &[Program {
            name: "kubeload",
            package: "./kubeload",
            kind: Kind::Main,
            version: None,
        }],
    },
    // The tests of the API server's storage, with a process in place of the embedded etcd.
    Toolset {
        name: "kube-storage",
        module: KUBE_TESTS_MODULE,
        sources: &["server/embed"],
        link_flags: "-s -w",
        programs: &[
            Program {
                name: "kube-etcd3-test",
                package: "k8s.io/apiserver/pkg/storage/etcd3",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "kube-cacher-test",
                package: "k8s.io/apiserver/pkg/storage/cacher",
                kind: Kind::Tests,
                version: None,
            },
        ],
    },
    // The packages of Kubernetes' integration tests that are closest to the store.
    Toolset {
        name: "kube-integration",
        module: KUBE_TESTS_MODULE,
        sources: &[],
        link_flags: "-s -w",
        programs: &[
            Program {
                name: "kube-etcd-test",
                package: "k8s.io/kubernetes/test/integration/etcd",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "kube-apimachinery-test",
                package: "k8s.io/kubernetes/test/integration/apimachinery",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "kube-transformation-test",
                package: "k8s.io/kubernetes/test/integration/controlplane/transformation",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "kube-apiserver-test",
                package: "k8s.io/kubernetes/test/integration/apiserver",
                kind: Kind::Tests,
                version: None,
            },
            Program {
                name: "kube-migrator-test",
                package: "k8s.io/kubernetes/test/integration/storageversionmigrator",
                kind: Kind::Tests,
                version: None,
            },
        ],
    },
    // Random requests and watches, which a model of Kubernetes' storage judges.
    Toolset {
        name: "kube-correctness",
        module: KUBE_NEXT_MODULE,
        sources: &[],
        link_flags: "-s -w",
        programs: &[Program {
            name: "kube-correctness-test",
            package: "k8s.io/kubernetes/test/integration/apiserver/storage",
            kind: Kind::Tests,
            version: None,
        }],
    },
];

/// The kind of program to build from a package.
enum Kind {
    /// The program.
    Main,
    /// A program that runs the tests.
    Tests,
    /// A program that runs tests of etcd which judge the output of its commands.
    EndToEnd,
    /// The program of etcd's suite `robustness`.
    Robustness,
    /// A program that runs tests of etcd's suite `integration`, with processes as the members.
    Integration,
    /// etcd with its failpoints.
    Failpoints,
}

/// `cargo xtask tools [NAME..]`: builds the named toolsets, or all except [`NODE`], the release, and
/// those that only long suites use.
pub(crate) fn command(chosen: &[String]) -> Result<()> {
    let names: Vec<&str> = TOOLSETS
        .iter()
        .map(|set| set.name)
        .chain(packaged::names())
        .chain([releases::LATEST])
        .collect();
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(&name.as_str())) {
        return Err(format!("unknown tools {unknown:?}, expected {}", names.join(", ")));
    }
    let start = Instant::now();
    let wanted: Vec<&str> = match chosen {
        [] => names
            .into_iter()
            .filter(|name| !NODE.contains(name) && *name != releases::LATEST)
            .filter(|name| !packaged::APPLICATIONS.contains(name) && !MIGRATION.contains(name))
            .filter(|name| *name != packaged::CYCLONEDX)
            .filter(|name| *name != packaged::AZURITE && !packaged::PATRONI.contains(name))
            .filter(|name| *name != NEXT_RELEASE)
            .filter(|name| !OF_LONG_SUITES.contains(name) && !packaged::CLIENTS.contains(name))
            .collect(),
        _ => chosen.iter().map(String::as_str).collect(),
    };
    if let Some(missing) = ensure(&wanted).into_values().next() {
        return Err(missing);
    }
    println!("tools: {} ({:.1} s)", paths::tools_dir().display(), start.elapsed().as_secs_f64());
    Ok(())
}

/// Builds the named toolsets if necessary, and links their programs in `target/tools`. Returns the
/// ones that are missing, with the reasons.
pub(crate) fn ensure(wanted: &[&str]) -> BTreeMap<&'static str, String> {
    let go = go_version();
    let released = [releases::LATEST].into_iter().filter(|name| wanted.contains(name));
    TOOLSETS
        .iter()
        .filter(|set| wanted.contains(&set.name))
        .filter_map(|set| Some((set.name, ensure_one(set, &go).err()?)))
        .chain(packaged::ensure(wanted))
        .chain(released.filter_map(|name| Some((name, releases::ensure(name).err()?))))
        .collect()
}

fn ensure_one(set: &Toolset, go: &Result<String>) -> Result<()> {
    let cache = paths::cache()?.join("tools");
    let links = paths::tools_dir();
    let built = match go {
        Ok(_) if WITH_GO_OF_ETCD.contains(&set.name) => build(set, &cache, GO_OF_ETCD)?,
        Ok(version) => build(set, &cache, version)?,
        // Without Go, use tools that were built from the same sources before.
        Err(missing) => find_built(set, &cache)?.ok_or_else(|| missing.clone())?,
    };
    for program in set.programs {
        install::link(&built.join(program.name), &links.join(program.name))?;
    }
    Ok(())
}

fn go_version() -> Result<String> {
    let mut go = Command::new("go");
    // In the directory of a module, because its go.mod may select a newer toolchain.
    go.current_dir(paths::workspace().join(KUBE_MODULE)).args(["env", "GOVERSION"]);
    steps::output(&mut go)
        .map(|text| text.trim().to_owned())
        .map_err(|error| format!("{error}; install Go 1.27 or newer from https://go.dev/dl"))
}

fn build(set: &Toolset, cache: &Path, go: &str) -> Result<PathBuf> {
    let home = cache.join(format!("{}{go}", key(set)?));
    if home.is_dir() {
        return Ok(home);
    }
    let unfinished = cache.join(format!("{}{go}.unfinished-{}", key(set)?, std::process::id()));
    fs::create_dir_all(&unfinished)
        .map_err(|error| format!("cannot create {}: {error}", unfinished.display()))?;
    let modfile = change_sources(set, &unfinished)?;
    for program in set.programs {
        let target = unfinished.join(program.name);
        let mut go = Command::new("go");
        go.current_dir(paths::workspace().join(set.module))
            .env("CGO_ENABLED", "0")
            // The compiler collects its garbage less often.
            .env("GOGC", "400")
            .args(match program.kind {
                Kind::Main | Kind::Failpoints => vec!["build"],
                // go vet would analyse all dependencies of foreign code.
                Kind::Tests | Kind::Robustness | Kind::Integration => {
                    vec!["test", "-c", "-vet=off"]
                }
                Kind::EndToEnd => vec!["test", "-c", "-vet=off", "-tags", "e2e"],
            })
            .args(["-mod=readonly", "-trimpath", "-gcflags=all=-dwarf=false"])
            .arg(format!("-ldflags={}", set.link_flags))
            .arg("-o")
            .arg(&target);
        if WITHOUT_INLINING.contains(&set.module) {
            // The last pattern that matches a package applies.
            go.args(["-gcflags=all=-dwarf=false -l", "-gcflags=std=-dwarf=false"]);
        }
        if WITH_GO_OF_ETCD.contains(&set.name) {
            go.env("GOTOOLCHAIN", GO_OF_ETCD);
        }
        if let Some(modfile) = &modfile {
            go.arg("-modfile").arg(modfile);
        }
        go.arg(program.package);
        steps::step(&format!("build {}", program.name), &mut go)?;
        if program.package == "go.etcd.io/etcd/server/v3" {
            detrand::settle(&target)?;
        }
        check_version(program, &target)?;
    }
    match fs::rename(&unfinished, &home) {
        Ok(()) => {}
        // A concurrent run has built the same tools.
        Err(_) if home.is_dir() => {
            fs::remove_dir_all(&unfinished)
                .map_err(|error| format!("cannot remove {}: {error}", unfinished.display()))?;
        }
        Err(error) => {
            return Err(format!(
                "cannot rename {} to {}: {error}",
                unfinished.display(),
                home.display()
            ));
        }
    }
    Ok(home)
}

/// Changes a copy of a foreign module in `folder`, if the programs need that. Returns the go.mod that
/// selects the copy.
fn change_sources(set: &Toolset, folder: &Path) -> Result<Option<PathBuf>> {
    let module = paths::workspace().join(set.module);
    match set.programs[0].kind {
        Kind::Main | Kind::Tests => Ok(None),
        Kind::EndToEnd => terminal::replace_reader(&module, folder).map(Some),
        Kind::Robustness => robustness::adapt(&module, folder).map(Some),
        Kind::Failpoints => gofail::enable(&module, folder).map(Some),
        Kind::Integration => {
            let copy = module_copy::create(&module, "go.etcd.io/etcd/tests/v3", folder)?;
            let adapt = ["run", "-trimpath", "-gcflags=all=-dwarf=false", "./adapt"];
            let mut adapt = module_copy::go(&module, &adapt);
            steps::output(adapt.env("CGO_ENABLED", "0").arg(&copy.source))?;
            Ok(Some(copy.modfile))
        }
    }
}

fn check_version(program: &Program, file: &Path) -> Result<()> {
    let Some((arguments, expected)) = program.version else {
        return Ok(());
    };
    let output = steps::output(Command::new(file).args(arguments.split(' ')))?;
    let expected = expected.replace("@ETCD_VERSION@", &upstream::version()?);
    if output.contains(&expected) {
        return Ok(());
    }
    Err(format!(
        "{} {arguments}: expected output with {expected:?}, got {:?}",
        program.name,
        output.lines().next().unwrap_or("")
    ))
}

/// The name of the build directory without Go's version: the toolset and a hash of its sources and
/// flags.
fn key(set: &Toolset) -> Result<String> {
    let folder = paths::workspace().join(set.module);
    let mut files = vec![folder.join("go.sum"), folder.join("go.mod")];
    for source in set.sources {
        files.extend(files_of(&folder.join(source))?);
    }
    let mut parts: Vec<Vec<u8>> = Vec::new();
    for file in &files {
        let contents =
            fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        parts.push(contents);
    }
    parts.extend(set.programs.iter().map(|program| program.name.into()));
    if !set.link_flags.is_empty() {
        parts.push(set.link_flags.into());
    }
    match set.programs[0].kind {
        Kind::EndToEnd => parts.push(terminal::READER.into()),
        Kind::Robustness => parts.push(robustness::CHANGES.as_flattened().concat().into()),
        _ => {}
    }
    let hash = paths::fingerprint(parts.iter().map(Vec::as_slice));
    Ok(format!("{}-{hash:016x}-", set.name))
}

/// The files in a directory, sorted by name.
fn files_of(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder)
        .map_err(|error| format!("cannot read the directory {}: {error}", folder.display()))?;
    let mut files: Vec<PathBuf> = entries
        .filter_map(|entry| entry.ok().map(|entry| entry.path()))
        .filter(|path| path.is_file())
        .collect();
    files.sort();
    Ok(files)
}

fn find_built(set: &Toolset, cache: &Path) -> Result<Option<PathBuf>> {
    let key = key(set)?;
    let Ok(entries) = fs::read_dir(cache) else {
        return Ok(None);
    };
    let mut found: Vec<PathBuf> =
        entries.filter_map(|entry| entry.ok().map(|entry| entry.path())).collect();
    found.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(&key) && !name.contains(".unfinished-")
    });
    found.sort();
    Ok(found.pop())
}
