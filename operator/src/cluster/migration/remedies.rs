//! The next steps for the findings of the check, with the fields of the spec in place of its flags.

/// `None` if the command's own next step fits, because it concerns only the source.
pub(super) fn next_step(code: &str, cause: Option<&str>) -> Option<&'static str> {
    Some(match (code, cause.unwrap_or_default()) {
        ("no_answer", "learner") => "add the endpoint of a voter to spec.migration.from.endpoints",
        ("no_answer", "auto_tls") => {
            "the operator verifies the source, so give its members certificates of an authority in ca.crt of spec.tls first; or use `quorate migrate mirror`"
        }
        ("no_answer", _) => {
            "check spec.migration.from.endpoints, the NetworkPolicies of the source, and with TLS spec.tls"
        }
        ("clusters_differ", _) => {
            "list endpoints of only one cluster in spec.migration.from.endpoints"
        }
        ("member_unreachable", "shared_url") => {
            "it has no client URL of its own; list an endpoint for each member in spec.migration.from.endpoints"
        }
        ("member_unreachable", "running") => {
            "it runs; let Pods with the labels of the members reach its client URL, or add another to spec.migration.from.endpoints"
        }
        ("endpoint_unreachable", _) => {
            "if that URL is in spec.migration.from.endpoints, correct it; otherwise no change is needed"
        }

        ("credentials_rejected", "padded_password") => {
            "create the Secret of spec.auth.rootPasswordSecretName again without that, with --from-literal"
        }
        ("credentials_rejected", "passwordless_user") => {
            "remove spec.auth.rootPasswordSecretName, and let the operator use its certificate: run `etcdctl user add quorate-operator --no-password` and `etcdctl user grant-role quorate-operator root`"
        }
        ("credentials_rejected", _) => {
            "put the current password of root into the Secret that spec.auth.rootPasswordSecretName and rootPasswordSecretKey name"
        }
        ("credentials_required", _) => {
            "set spec.auth.enabled, and spec.auth.rootPasswordSecretName and rootPasswordSecretKey to the password of root"
        }
        ("root_required" | "access_denied", _) => {
            "set spec.auth.enabled, and spec.auth.rootPasswordSecretName to the password of root; if root has none, run `etcdctl user add quorate-operator --no-password` and `etcdctl user grant-role quorate-operator root` instead"
        }
        ("auth_unknown", _) => {
            "a login needs a voter and a quorum: list a voter in spec.migration.from.endpoints, and start the members that are down"
        }
        ("tokens_jwt", _) => "spec.auth.jwt must have the key of the source",
        ("tokens_unknown", _) => "if the source has --auth-token=jwt, set spec.auth.jwt to its key",

        ("peer_unreachable", "local_url") => return None,
        ("peer_unreachable", _) => "let Pods with the labels of the members reach that port",
        ("peer_untrusted" | "peer_tls_unchecked", "auto_tls") => {
            "give the members of the source peer certificates of an authority in ca.crt of spec.tls first; or use `quorate migrate mirror`"
        }
        ("peer_untrusted", _) => {
            "add the authority of the source's peers to ca.crt of spec.tls.serverSecretName; their certificates must name the hosts of their peer URLs"
        }
        ("peer_rejects_certificate", _) => {
            "the member's log has the reason; set spec.tls.serverSecretName to a certificate of an authority that it has trusted since its start, with a name that it permits"
        }
        ("new_certificate_unfit", _) => {
            "set spec.tls.serverSecretName to one for servers and clients, with the hosts of the members, by an authority in its ca.crt"
        }
        ("peer_tls_unchecked", _) => "compare spec.tls with the source",
        ("name_in_use", "repeated_name") => return None,
        ("name_in_use" | "peer_url_in_use", _) => "give this QuorateCluster another name",
        ("round_trip_high", _) => {
            "place the members closer with spec.podTemplate, or raise spec.options.electionTimeout and that of the source to ten round trips"
        }

        ("clients_refused", "plaintext") => "set spec.tls.allowPlaintext",
        ("clients_refused", "no_certificate") => "set spec.tls.allowWithoutClientCertificate",
        ("clients_refused", "certificate_user") => "remove spec.tls.allowWithoutClientCertificate",
        ("clients_refused", "client_authority") => {
            "add the authorities of the source's --trusted-ca-file to ca.crt of spec.tls.serverSecretName"
        }
        ("clients_refused", "server_authority") => {
            "set spec.tls.serverSecretName or issuerRef to a certificate of that authority, or first change the clients and the source to the new one"
        }
        ("clients_refused", "server_name") => {
            "add the name to spec.tls.extraNames and to a certificate of your own; or, if no client uses it, to spec.migration.from.unusedNames"
        }
        ("client_tls_unchecked", _) => {
            "set spec.tls to certificates of the authority that the clients trust, with that authority in ca.crt"
        }

        ("log_replayed", _) => {
            "the operator compares the members, and stops if one differs; docs/migrate/verify.md has the remedy"
        }
        ("version_differs_in_alarm", _) => {
            "upgrade etcd to its latest patch release first; the operator stops at an alarm, and compares the members before its next step"
        }
        ("program_unknown", _) => "make sure that no other migration of the source is in progress",

        ("compaction_unseen", _) => "unless a client compacts it, set spec.options.autoCompaction",
        ("flags_unseen" | "variables_unseen", _) => {
            "copy them to spec.options: autoCompaction, heartbeatInterval, electionTimeout, maxRequestBytes and maxTxnOps have fields, most others belong in extraArgs"
        }
        ("settings_to_copy", _) => "copy those in the log of the check's Pod to spec.options",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_chooses_the_next_step() {
        for (code, cause, part) in [
            ("root_required", None, "user grant-role quorate-operator root"),
            ("credentials_rejected", Some("passwordless_user"), "user add quorate-operator"),
            ("credentials_rejected", Some("padded_password"), "--from-literal"),
            ("credentials_rejected", Some("of a later version"), "current password"),
            ("peer_untrusted", Some("auto_tls"), "mirror"),
            ("member_unreachable", Some("shared_url"), "for each member in spec.migration"),
            ("flags_unseen", None, "spec.options"),
        ] {
            let text = next_step(code, cause).unwrap_or_default();
            assert!(text.contains(part), "{code}: {text}");
        }
        // These have the ID of a member of the source.
        assert_eq!(next_step("peer_unreachable", Some("local_url")), None);
        assert_eq!(next_step("member_unreachable", None), None);
    }
}
