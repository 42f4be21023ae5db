//! The flags, Secrets, volumes and labels with which `quorate-backup` reaches a store.

use crd::{AzureContainer, Bucket, GcsBucket, Store};
use k8s_openapi::api::core::v1::{EnvVar, PersistentVolumeClaimVolumeSource, Pod, Volume};

use super::{Command, secret_variable};

/// The name in a Pod of a store that is a volume claim.
pub(super) const VOLUME: &str = "store";
const STORE_PATH: &str = "/var/backups/quorate";
const STORE_CA_PATH: &str = "/etc/quorate/store";
const CREDENTIALS_PATH: &str = "/etc/quorate/credentials";
const ENCRYPTION_PATH: &str = "/etc/quorate/encryption";

/// The webhook of AKS gives a workload identity only to Pods with this label.
const AZURE_IDENTITY_LABEL: &str = "azure.workload.identity/use";

/// The volume claim that is the store of a Pod.
pub fn store_claim(pod: &Pod) -> Option<&str> {
    let mut volumes = pod.spec.as_ref()?.volumes.iter().flatten();
    let volume = volumes.find(|volume| volume.name == VOLUME)?;
    Some(&volume.persistent_volume_claim.as_ref()?.claim_name)
}

impl Command {
    pub(super) fn use_store(&mut self, store: &Store, read_only: bool) {
        if let Some(secret) = &store.encryption_secret_name {
            self.mount_secret("store-encryption", secret, ENCRYPTION_PATH);
            self.flag("encryption-key-file", format!("{ENCRYPTION_PATH}/key"));
        }
        if let Some(volume) = &store.volume {
            let volume = Volume {
                name: VOLUME.to_owned(),
                persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                    claim_name: volume.claim_name.clone(),
                    read_only: None,
                }),
                ..Volume::default()
            };
            self.mount(volume, STORE_PATH, read_only);
            self.flag("store", STORE_PATH);
        }
        self.optional_flag("store", store.url());
        if let Some(s3) = &store.s3 {
            self.use_s3(s3);
        }
        if let Some(azure) = &store.azure {
            self.use_azure(azure);
        }
        if let Some(gcs) = &store.gcs {
            self.use_gcs(gcs);
        }
    }

    fn use_s3(&mut self, s3: &Bucket) {
        self.optional_flag("store-endpoint", s3.endpoint_url());
        self.optional_flag("s3-region", s3.region.as_ref());
        // The certificate of Amazon S3 does not cover a host name with more dots.
        let needs_path = s3.endpoint.is_some() || s3.bucket.contains('.');
        self.switch("s3-path-style", s3.path_style.unwrap_or(needs_path));
        // A variable, because the flag of 0.2.0 takes no value.
        if s3.path_style == Some(false) {
            self.env.push(EnvVar {
                name: "QUORATE_BACKUP_S3_PATH_STYLE".to_owned(),
                value: Some(false.to_string()),
                value_from: None,
            });
        }
        self.use_authority("store-ca-file", s3.ca_secret_name.as_deref());
        if let Some(secret) = &s3.credentials_secret_name {
            let entry = |name, optional| secret_variable(name, secret, name, optional);
            self.env.extend([
                entry("AWS_ACCESS_KEY_ID", false),
                entry("AWS_SECRET_ACCESS_KEY", false),
                entry("AWS_SESSION_TOKEN", true),
            ]);
        }
    }

    fn use_azure(&mut self, azure: &AzureContainer) {
        self.optional_flag("store-endpoint", azure.endpoint.as_ref());
        self.use_authority("store-ca-file", azure.ca_secret_name.as_deref());
        // With two optional variables, a missing Secret would select the identity of the node.
        if let Some(secret) = &azure.credentials_secret_name {
            self.mount_secret("store-credentials", secret, CREDENTIALS_PATH);
            self.flag("azure-credentials-dir", CREDENTIALS_PATH);
        } else {
            self.labels.insert(AZURE_IDENTITY_LABEL.to_owned(), true.to_string());
        }
    }

    fn use_gcs(&mut self, gcs: &GcsBucket) {
        self.optional_flag("store-endpoint", gcs.endpoint.as_ref());
        self.use_authority("store-ca-file", gcs.ca_secret_name.as_deref());
        if let Some(secret) = &gcs.credentials_secret_name {
            self.mount_secret("store-credentials", secret, CREDENTIALS_PATH);
            self.flag("gcs-key-file", format!("{CREDENTIALS_PATH}/key.json"));
        }
    }

    fn use_authority(&mut self, flag: &str, secret: Option<&str>) {
        if let Some(secret) = secret {
            self.mount_secret("store-ca", secret, STORE_CA_PATH);
            self.flag(flag, format!("{STORE_CA_PATH}/ca.crt"));
        }
    }
}

#[cfg(test)]
mod tests {
    use crd::{QuorateBackup, QuorateCluster};
    use k8s_openapi::api::core::v1::Pod;
    use kube::ResourceExt as _;
    use serde_json::{Value, json};

    use super::*;
    use crate::backup::{Restore, add_restore, delete_pod};
    use crate::{HostTemplate, PodUser, Settings};

    fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
        serde_json::from_value(value).unwrap()
    }

    /// A Pod of a backup, and that of a member that is restored from it.
    fn pods(store: Value, template: Value) -> [Pod; 2] {
        let settings = Settings {
            image_repository: String::new(),
            member_host: HostTemplate::parse("{loopback}").unwrap(),
            operator_namespace: String::new(),
            operator_labels: Default::default(),
            migration_hosts: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            pod_user: PodUser::default(),
        };
        let spec = json!({"clusterName": "a", "store": store, "podTemplate": template});
        let backup = QuorateBackup::new("b", parse(spec));
        let restore = Restore {
            store: backup.spec.store.clone(),
            key: String::new(),
            sha256: String::new(),
            pod_template: backup.spec.pod_template.clone(),
            service_account_name: None,
        };
        let spec = parse(json!({"version": "0.1.0", "storage": {"size": "1Gi"}}));
        let cluster = QuorateCluster::new("a", spec);
        let mut member = Pod::default();
        add_restore(&mut member, &cluster, &Default::default(), &restore, &settings);
        let source = json!({"clusterID": "0000000000000001", "directory": "d", "version": "0.1.0", "image": {}});
        [delete_pod(&backup, &parse(source), false, &settings), member]
    }

    #[test]
    fn only_pods_without_a_secret_for_azure_request_its_workload_identity() {
        let identity = json!({"azure": {"account": "shop", "container": "backups"}});
        let mut secret = identity.clone();
        secret["azure"]["credentialsSecretName"] = json!("azure");
        for (store, labels, expected) in [
            (&identity, json!({}), Some("true")),
            (&identity, json!({AZURE_IDENTITY_LABEL: "false"}), Some("false")),
            (&secret, json!({}), None),
            (&json!({"gcs": {"bucket": "b"}}), json!({}), None),
        ] {
            for pod in pods(store.clone(), json!({"labels": labels})) {
                assert_eq!(pod.labels().get(AZURE_IDENTITY_LABEL).map(String::as_str), expected);
            }
        }
    }

    #[test]
    fn a_bucket_in_the_host_name_is_requested_in_a_way_that_older_images_accept() {
        for path_style in [json!(null), json!(true), json!(false)] {
            let s3 = json!({"bucket": "b", "endpoint": "store:1", "pathStyle": path_style});
            for pod in pods(json!({"s3": s3}), json!({})) {
                let text = json!(pod).to_string();
                assert_eq!(text.contains("--s3-path-style"), path_style != false);
                assert_eq!(text.contains("QUORATE_BACKUP_S3_PATH_STYLE"), path_style == false);
            }
        }
    }

    #[test]
    fn a_pod_gets_the_address_and_the_secrets_of_its_store() {
        for (kind, url, flag) in [
            ("azure", "az://shop/backups", "azure-credentials-dir"),
            ("gcs", "gs://b", "gcs-key-file"),
        ] {
            let store = json!({kind: {"account": "shop", "container": "backups", "bucket": "b",
                "endpoint": "store:1", "credentialsSecretName": "login", "caSecretName": "ca"}});
            assert!(parse::<Store>(store.clone()).secret_names().eq(["login", "ca"]));
            for pod in pods(store, json!({})) {
                let text = json!(pod).to_string();
                for part in [
                    &format!("\"--store={url}\""),
                    &format!("--{flag}={CREDENTIALS_PATH}"),
                    "--store-endpoint=store:1",
                    "--store-ca-file=/etc/quorate/store/ca.crt",
                    r#""secretName":"login""#,
                    r#""secretName":"ca""#,
                ] {
                    assert!(text.contains(part), "{part} is not in {text}");
                }
            }
        }
    }
}
