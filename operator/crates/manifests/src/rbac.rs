//! The operator's permissions, in one table. The chart's roles are generated from it (`cargo xtask
//! crds`), and the tests run the operator with these permissions only.
//!
//! A change that needs another verb adds it here, with the reason. `get` accompanies every `list`,
//! as it reads nothing more. `update` is only there where whole objects are replaced; server-side
//! apply and merge patches are `patch`, and applying an object that does not exist is also
//! `create`. No owner reference blocks its owner's deletion (see owner.rs), so `update` on
//! `*/finalizers` is not needed.

/// Where a permission applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// In the watched namespaces: a ClusterRole if these are all, otherwise a Role in each.
    Watched,
    /// In the namespace of the operator's lease.
    Own,
    /// For cluster-scoped objects. Without them the operator reports that it cannot determine
    /// whether the node of a volume still exists.
    Cluster,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    pub scope: Scope,
    /// API group; empty for the core group.
    pub group: &'static str,
    /// Plural names, with subresources after a slash.
    pub resources: &'static [&'static str],
    pub verbs: &'static [&'static str],
    /// The reason, which is a comment in the chart.
    pub why: &'static str,
}

pub const GRANTS: &[Grant] = &[
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quorateclusters"],
        verbs: &["get", "list", "watch", "patch"],
        why: "read the spec; add and remove the finalizer, remove the annotation of a completed recovery",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quoratemembers"],
        verbs: &["get", "list", "watch", "create", "update", "patch", "delete"],
        why: "one object per member; replace its template, remove its finalizer",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quorateclusters/status"],
        verbs: &["update", "patch"],
        why: "write the status; patch only the reason while a newer operator's record cannot be read",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quoratemembers/status"],
        verbs: &["update"],
        why: "write the status",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quoratebackupschedules"],
        verbs: &["get", "list", "watch"],
        why: "read the spec",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quoratebackups"],
        verbs: &["get", "list", "watch", "create", "patch", "delete"],
        why: "create and delete the backups of schedules, and create that of a migration; add and remove the finalizer",
    },
    Grant {
        scope: Scope::Watched,
        group: "quorate.dev",
        resources: &["quoratebackups/status", "quoratebackupschedules/status"],
        verbs: &["update"],
        why: "write the status",
    },
    Grant {
        scope: Scope::Watched,
        group: "",
        resources: &["pods", "persistentvolumeclaims"],
        verbs: &["get", "list", "watch", "create", "patch", "delete"],
        why: "run members; label voters, grow volumes, release the volume claim of a removed member",
    },
    Grant {
        scope: Scope::Watched,
        group: "",
        resources: &["services"],
        verbs: &["get", "list", "watch", "create", "patch"],
        why: "names of members, and the address for clients; route those of spec.migration.services",
    },
    Grant {
        scope: Scope::Watched,
        group: "apps",
        resources: &["statefulsets/scale"],
        verbs: &["get", "patch"],
        why: "stop the Pods of etcd that a migration has replaced",
    },
    Grant {
        scope: Scope::Watched,
        group: "",
        resources: &["namespaces"],
        verbs: &["get"],
        why: "read the range of user IDs that OpenShift admits; a Role grants this for its own namespace",
    },
    Grant {
        scope: Scope::Watched,
        group: "",
        resources: &["secrets"],
        verbs: &["get", "create", "patch", "delete"],
        why: "certificates and passwords of clusters and of their users; without list and watch, only Secrets whose names are known can be read",
    },
    Grant {
        scope: Scope::Watched,
        group: "cert-manager.io",
        resources: &["certificates"],
        verbs: &["get", "create", "patch", "delete"],
        why: "request certificates if spec.tls.issuerRef is set; delete that of a removed user",
    },
    Grant {
        scope: Scope::Watched,
        group: "discovery.k8s.io",
        resources: &["endpointslices"],
        verbs: &["get", "list"],
        why: "remove a voter only after the client Service routes no connections to it",
    },
    Grant {
        scope: Scope::Watched,
        group: "policy",
        resources: &["poddisruptionbudgets"],
        verbs: &["get", "list", "watch", "create", "patch", "delete"],
        why: "refuse evictions that would cost the quorum",
    },
    Grant {
        scope: Scope::Watched,
        group: "networking.k8s.io",
        resources: &["networkpolicies"],
        verbs: &["get", "list", "watch", "create", "patch", "delete"],
        why: "close the peer port to all Pods but the members, without overriding other policies",
    },
    Grant {
        scope: Scope::Watched,
        group: "events.k8s.io",
        resources: &["events"],
        verbs: &["get", "list", "create", "patch"],
        why: "publish Events; read why a Pod does not start",
    },
    Grant {
        scope: Scope::Watched,
        group: "coordination.k8s.io",
        resources: &["leases"],
        verbs: &["get", "list", "watch"],
        why: "leave a namespace to the operator that is installed for it",
    },
    Grant {
        scope: Scope::Watched,
        group: "",
        resources: &["namespaces"],
        verbs: &["get", "watch"],
        why: "remove the finalizers in a namespace that is being deleted, before the operator or its Role is",
    },
    Grant {
        scope: Scope::Own,
        group: "coordination.k8s.io",
        resources: &["leases"],
        verbs: &["get", "create", "update"],
        why: "leader election",
    },
    Grant {
        scope: Scope::Cluster,
        group: "",
        resources: &["persistentvolumes"],
        verbs: &["get"],
        why: "find the nodes on which the volume of an unschedulable Pod can be used",
    },
    Grant {
        scope: Scope::Cluster,
        group: "",
        resources: &["nodes"],
        verbs: &["list", "watch"],
        why: "check whether one of these nodes exists or is cordoned, and read the zones of members",
    },
];

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;
    use std::fs;
    use std::path::Path;

    /// The table as a file of the chart: rules under `watched`, `own` and `cluster`.
    fn chart_file() -> String {
        let mut text = String::from(
            "# Generated by `cargo xtask crds` from operator/crates/manifests/src/rbac.rs; do not edit.\n",
        );
        for (scope, name) in
            [(Scope::Watched, "watched"), (Scope::Own, "own"), (Scope::Cluster, "cluster")]
        {
            // Writing to a String cannot fail.
            let _ = writeln!(text, "{name}:");
            for grant in GRANTS.iter().filter(|grant| grant.scope == scope) {
                let list = |words: &[&str]| {
                    let quoted: Vec<String> =
                        words.iter().map(|word| format!("{word:?}")).collect();
                    quoted.join(", ")
                };
                let _ = writeln!(text, "  # {}", grant.why);
                let _ = writeln!(text, "  - apiGroups: [{:?}]", grant.group);
                let _ = writeln!(text, "    resources: [{}]", list(grant.resources));
                let _ = writeln!(text, "    verbs: [{}]", list(grant.verbs));
            }
        }
        text
    }

    #[test]
    fn the_chart_grants_the_permissions_of_the_table() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../../charts/quorate-operator/files/rbac.yaml");
        if std::env::var("QUORATE_BLESS").is_ok_and(|value| value == "1") {
            fs::write(&path, chart_file()).expect("the workspace can be written");
        }
        let committed = fs::read_to_string(&path).unwrap_or_default();
        assert!(
            committed == chart_file(),
            "{} differs from the table; run `cargo xtask crds` and review the diff",
            path.display()
        );
    }

    #[test]
    fn no_permission_has_a_wildcard_or_reveals_unknown_secrets() {
        for grant in GRANTS {
            let words = grant.resources.iter().chain(grant.verbs).chain([&grant.group]);
            for word in words {
                assert!(!word.contains('*'), "{grant:?}");
            }
            let has =
                |name: &str| grant.resources.iter().any(|resource| resource.starts_with(name));
            let lists = grant.verbs.iter().any(|verb| ["list", "watch"].contains(verb));
            assert!(!has("pods/exec"), "{grant:?}");
            assert!(!has("secrets") || !lists, "{grant:?}");
        }
    }
}
