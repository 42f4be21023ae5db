//! The allowed dependencies between the crates of the workspace, lowest layer first.
//!
//! A crate may only use crates above it in this list, so there can be no cycle. `cargo xtask tidy`
//! compares the list with the manifests and with its reference page. A new dependency between crates
//! is rare and needs a decision record in `docs/decisions/`.

pub(crate) struct Crate {
    pub(crate) name: &'static str,
    /// The crates of the workspace that it uses outside of its tests: exactly these.
    pub(crate) uses: &'static [&'static str],
    /// Has no access, even indirectly, to an async runtime, sockets, files or clocks.
    pub(crate) pure: bool,
}

const fn normal(name: &'static str, uses: &'static [&'static str]) -> Crate {
    Crate { name, uses, pure: false }
}

const fn pure(name: &'static str, uses: &'static [&'static str]) -> Crate {
    Crate { name, uses, pure: true }
}

pub(crate) const CRATES: &[Crate] = &[
    // protocol types and interfaces
    normal("api", &[]),
    normal("raftpb", &[]),
    pure("duration", &[]),
    pure("readable", &[]),
    pure("member-flags", &[]),
    pure("quorum", &[]),
    pure("migration", &["api", "member-flags", "quorum"]),
    pure("health", &["quorum"]),
    pure("http2", &[]),
    pure("servemux", &[]),
    pure("usage", &["readable"]),
    pure("overload", &["readable", "usage"]),
    pure("schedule", &[]),
    normal("platform", &[]),
    normal("metrics", &[]),
    normal("audit", &["api", "metrics", "readable"]),
    normal("x509", &[]),
    normal("jwt", &["duration", "x509"]),
    normal("dns", &[]),
    normal("tls", &["dns", "x509"]),
    normal("client", &["api", "tls"]),
    normal("failpoint", &[]), // and `duration`, only in a build with failpoints
    pure("marks", &[]),
    normal("telemetry", &["platform"]),
    normal("workers", &[]),
    // storage
    normal("wal", &["marks", "platform", "raftpb"]),
    normal("snap", &["failpoint", "platform", "raftpb"]),
    normal("backend", &["failpoint", "marks", "platform"]),
    // state
    pure("mvcc", &["api", "backend", "failpoint", "marks"]),
    pure("lease", &["api", "backend"]),
    pure("auth", &["api", "backend"]),
    pure("membership", &["api", "backend", "raftpb"]),
    pure("apply", &["api", "auth", "backend", "lease", "marks", "membership", "mvcc", "raftpb"]),
    // consensus and peers
    pure("raftnode", &["marks", "platform", "raftpb"]),
    normal("rafthttp", &["marks", "metrics", "raftpb", "readable", "servemux", "tls", "workers"]),
    // the member and its command-line tools
    normal(
        "server",
        &[
            "api",
            "apply",
            "audit",
            "auth",
            "backend",
            "client",
            "failpoint",
            "health",
            "jwt",
            "lease",
            "marks",
            "membership",
            "metrics",
            "mvcc",
            "overload",
            "platform",
            "quorum",
            "rafthttp",
            "raftnode",
            "raftpb",
            "readable",
            "snap",
            "tls",
            "wal",
            "workers",
        ],
    ),
    normal(
        "rpc",
        &[
            "api",
            "apply",
            "audit",
            "auth",
            "client",
            "failpoint",
            "health",
            "http2",
            "marks",
            "membership",
            "metrics",
            "mvcc",
            "readable",
            "servemux",
            "server",
            "telemetry",
            "tls",
            "usage",
        ],
    ),
    normal("cli", &[]),
    normal("audit-search", &["audit", "cli", "readable"]),
    normal("undo", &["api", "cli", "readable", "usage"]),
    normal("connect", &["api", "cli", "client", "dns", "duration", "readable"]),
    normal("discovery", &["api", "client", "dns", "membership", "raftpb"]),
    normal("local", &["api", "cli", "client", "connect", "readable"]),
    normal("bench", &["api", "cli", "client", "connect"]),
    normal(
        "util",
        &[
            "api",
            "apply",
            "auth",
            "backend",
            "cli",
            "lease",
            "membership",
            "mvcc",
            "platform",
            "raftpb",
            "readable",
            "snap",
            "wal",
        ],
    ),
    normal(
        "explain",
        &[
            "api", "cli", "client", "connect", "health", "platform", "quorum", "readable", "usage",
            "util",
        ],
    ),
    normal(
        "top",
        &[
            "api", "backend", "cli", "client", "connect", "explain", "mvcc", "platform",
            "readable", "usage",
        ],
    ),
    normal(
        "console",
        &["api", "cli", "client", "connect", "explain", "platform", "readable", "top", "usage"],
    ),
    normal(
        "replica",
        &[
            "api",
            "backend",
            "client",
            "connect",
            "membership",
            "mvcc",
            "platform",
            "raftpb",
            "snap",
            "wal",
        ],
    ),
    normal(
        "migrate",
        &[
            "api",
            "backend",
            "cli",
            "client",
            "connect",
            "explain",
            "migration",
            "platform",
            "readable",
            "replica",
            "tls",
            "x509",
        ],
    ),
    normal(
        "repair",
        &[
            "api",
            "cli",
            "client",
            "connect",
            "local",
            "membership",
            "platform",
            "quorum",
            "readable",
            "server",
            "util",
            "wal",
        ],
    ),
    normal(
        "quorate",
        &[
            "apply",
            "audit",
            "audit-search",
            "auth",
            "bench",
            "client",
            "console",
            "discovery",
            "duration",
            "explain",
            "failpoint",
            "http2",
            "jwt",
            "lease",
            "local",
            "member-flags",
            "migrate",
            "migration",
            "mvcc",
            "platform",
            "quorum",
            "rafthttp",
            "raftnode",
            "repair",
            "rpc",
            "server",
            "telemetry",
            "tls",
            "top",
            "util",
            "x509",
        ],
    ),
    normal(
        "quorate-backup",
        &[
            "api",
            "audit-search",
            "backend",
            "cli",
            "client",
            "connect",
            "metrics",
            "mvcc",
            "readable",
            "replica",
            "schedule",
            "tls",
            "undo",
        ],
    ),
    // the operator
    pure("crd", &["duration", "member-flags"]),
    pure("planner", &["quorum"]),
    pure("manifests", &["crd"]),
    normal("certificates", &["tls"]),
    normal(
        "quorate-operator",
        &[
            "api",
            "certificates",
            "client",
            "crd",
            "health",
            "manifests",
            "member-flags",
            "metrics",
            "migration",
            "planner",
            "quorum",
            "readable",
            "schedule",
            "tls",
            "usage",
        ],
    ),
    normal(
        "kubectl-quorate",
        &[
            "api",
            "audit-search",
            "cli",
            "client",
            "connect",
            "crd",
            "explain",
            "manifests",
            "readable",
            "undo",
        ],
    ),
    // tests
    normal("testplatform", &["platform"]),
    normal("fuzz", &["platform", "testplatform"]),
    normal("testkit", &["membership"]),
    normal("simkernel", &["platform", "testplatform"]),
    normal(
        "sim",
        &["api", "backend", "marks", "mvcc", "platform", "raftpb", "simkernel", "testplatform"],
    ),
    normal("modelstd", &["platform"]),
    normal(
        "modelcheck",
        &[
            "backend",
            "failpoint",
            "health",
            "marks",
            "metrics",
            "modelstd",
            "platform",
            "quorum",
            "raftnode",
            "raftpb",
            "testplatform",
        ],
    ),
    normal("e2e", &[]),
    normal("bench-etcd", &["api", "bench", "cli", "client", "connect", "local"]),
    normal("faults", &["local", "testkit"]),
    normal("robustness", &[]),
    normal("conformance", &[]),
    normal("kubetest", &[]),
    normal("kubecluster", &["api", "client"]),
    // development commands
    normal("xtask", &[]),
];

/// The list as a reference page.
pub(crate) fn page() -> String {
    let mut text = "# Dependencies between crates\n\n\
        Outside of tests, these are the only dependencies; a crate with a star is pure.\n\
        [The architecture](../../ARCHITECTURE.md#code-map) describes each crate.\n\n```text\n"
        .to_owned();
    for krate in CRATES {
        let uses =
            if krate.uses.is_empty() { "no other crate".to_owned() } else { krate.uses.join(" ") };
        let mark = if krate.pure { "*" } else { "" };
        let name = format!("{}{mark}", krate.name);
        text.push_str(&format!("{name:<16} uses {uses}\n"));
    }
    text + "```"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crate_uses_only_crates_above_it() {
        for (at, krate) in CRATES.iter().enumerate() {
            for used in krate.uses {
                assert!(
                    CRATES[..at].iter().any(|other| other.name == *used),
                    "{} uses {used}, which is not above it in the list",
                    krate.name
                );
            }
            assert!(krate.uses.is_sorted(), "{}: its dependencies are not sorted", krate.name);
        }
    }

    #[test]
    fn a_pure_crate_does_not_use_server() {
        fn below<'a>(name: &'a str, seen: &mut Vec<&'a str>) {
            let krate = CRATES.iter().find(|krate| krate.name == name);
            for used in krate.into_iter().flat_map(|krate| krate.uses) {
                seen.push(used);
                below(used, seen);
            }
        }
        for krate in CRATES.iter().filter(|krate| krate.pure) {
            let mut crates = Vec::new();
            below(krate.name, &mut crates);
            assert!(!crates.contains(&"server"), "{}", krate.name);
        }
    }
}
