//! Where backups are stored, and how a cluster is restored from there.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::forms;

/// A place for backups: a bucket, a container or a volume.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(set, set)")
        .message("set either store.s3, store.azure, store.gcs or store.volume")
        .reason(Reason::FieldValueInvalid)
)]
pub struct Store {
    /// A bucket of Amazon S3 or of a compatible store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<Bucket>,

    /// A container of Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<AzureContainer>,

    /// A bucket of Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<GcsBucket>,

    /// A volume in this namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<StoreVolume>,

    /// Prefix of all keys, such as production/etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    #[x_kube(validation = forms::prefix())]
    pub prefix: Option<String>,

    /// Secret whose entry `key` has at least 32 random bytes. If set, the data is encrypted before it leaves the Pod, and cannot be restored without the key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub encryption_secret_name: Option<String>,
}

impl Store {
    /// The whole key of an object below the prefix.
    pub fn key(&self, relative: &str) -> String {
        let relative = relative.trim_start_matches('/');
        match self.prefix.as_deref().unwrap_or_default().trim_matches('/') {
            "" => relative.to_owned(),
            prefix => format!("{prefix}/{relative}"),
        }
    }

    /// `s3://BUCKET`, `az://ACCOUNT/CONTAINER` or `gs://BUCKET`; `None` for a volume.
    pub fn url(&self) -> Option<String> {
        let s3 = self.s3.as_ref().map(|s3| format!("s3://{}", s3.bucket));
        let azure = self.azure.as_ref();
        let azure = azure.map(|azure| format!("az://{}/{}", azure.account, azure.container));
        s3.or(azure).or(self.gcs.as_ref().map(|gcs| format!("gs://{}", gcs.bucket)))
    }

    /// A whole key below the [`url`](Self::url), or `pvc://CLAIM/KEY`.
    pub fn uri(&self, key: &str) -> String {
        match (self.url(), &self.volume) {
            (Some(url), _) => format!("{url}/{key}"),
            (None, Some(volume)) => format!("pvc://{}/{key}", volume.claim_name),
            (None, None) => key.to_owned(),
        }
    }

    /// The Secrets that a backup to this store needs.
    pub fn secret_names(&self) -> impl Iterator<Item = &String> {
        let s3 = self.s3.iter().flat_map(|s3| [&s3.credentials_secret_name, &s3.ca_secret_name]);
        let azure = self.azure.iter();
        let azure = azure.flat_map(|azure| [&azure.credentials_secret_name, &azure.ca_secret_name]);
        let gcs = self.gcs.iter();
        let gcs = gcs.flat_map(|gcs| [&gcs.credentials_secret_name, &gcs.ca_secret_name]);
        s3.chain(azure).chain(gcs).chain([&self.encryption_secret_name]).flatten()
    }
}

/// A bucket of Amazon S3 or of a compatible store.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Bucket {
    /// Name of the bucket, which must exist.
    #[schemars(length(max = 255))]
    #[x_kube(validation = forms::bucket())]
    pub bucket: String,

    /// URL of the store, without the bucket. Without a scheme, https is used. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = forms::endpoint())]
    pub endpoint: Option<String>,

    /// Region of the bucket. Default: the Pod's variable AWS_REGION, or us-east-1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    #[x_kube(validation = forms::region())]
    pub region: Option<String>,

    /// If true, the bucket is in the path of URLs, otherwise in the host name. Default: true if endpoint is set or the bucket's name has a dot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<bool>,

    /// Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and optionally AWS_SESSION_TOKEN. Default: the workload identity of the Pod's ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret_name: Option<String>,

    /// Secret whose ca.crt has the certificate authority of the store, if that is not a public one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
}

impl Bucket {
    /// The endpoint with a scheme.
    pub fn endpoint_url(&self) -> Option<String> {
        let endpoint = self.endpoint.as_ref()?;
        let scheme = if endpoint.contains("://") { "" } else { "https://" };
        Some(format!("{scheme}{endpoint}"))
    }
}

/// A container of Azure Blob Storage.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AzureContainer {
    /// Name of the storage account.
    #[schemars(length(max = 255))]
    #[x_kube(validation = forms::account())]
    pub account: String,

    /// Name of the container, which must exist.
    #[schemars(length(max = 63))]
    #[x_kube(validation = forms::container())]
    pub container: String,

    /// URL of the account, without the container. Default: `https://ACCOUNT.blob.core.windows.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = forms::cloud_endpoint())]
    pub endpoint: Option<String>,

    /// Secret with either AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN. Default: the workload identity of the Pod's ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret_name: Option<String>,

    /// Secret whose ca.crt has the certificate authority of the store, if that is not a public one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
}

/// A bucket of Google Cloud Storage.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GcsBucket {
    /// Name of the bucket, which must exist.
    #[schemars(length(max = 255))]
    #[x_kube(validation = forms::gcs_bucket())]
    pub bucket: String,

    /// URL of the store, without the bucket. Default: `https://storage.googleapis.com`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    #[x_kube(validation = forms::cloud_endpoint())]
    pub endpoint: Option<String>,

    /// Secret whose key.json has the key of a service account. Default: the workload identity of the Pod's ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub credentials_secret_name: Option<String>,

    /// Secret whose ca.crt has the certificate authority of the store, if that is not a public one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub ca_secret_name: Option<String>,
}

/// A volume for backups.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoreVolume {
    /// Name of a PersistentVolumeClaim. With an archive of revisions, several Pods mount it at the same time.
    #[schemars(length(min = 1, max = 253))]
    pub claim_name: String,
}

/// The data with which a new cluster starts.
#[derive(KubeSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.backupName) != has(self.store) && has(self.store) == has(self.key) && has(self.store) == has(self.sha256)")
        .message("restoreFrom needs either backupName, or store, key and sha256")
        .reason(Reason::FieldValueInvalid),
    validation = Rule::new("[has(self.revision), has(self.time), self.latest].filter(set, set).size() <= 1")
        .message("restoreFrom may have only one of revision, time and latest")
        .reason(Reason::FieldValueInvalid)
)]
pub struct RestoreFrom {
    /// Name of a QuorateBackup in this namespace. The cluster waits until it is completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub backup_name: Option<String>,

    /// The store with the snapshot, if there is no QuorateBackup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,

    /// Key of the snapshot below store.prefix: a backup, or a file of `etcdctl snapshot save`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 1024))]
    pub key: Option<String>,

    /// Checksum of that object, as printed by sha256sum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256))]
    #[x_kube(validation = forms::sha256())]
    pub sha256: Option<String>,

    /// Applies the archived revisions after the snapshot, up to and including this one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub revision: Option<i64>,

    /// Applies the archived revisions after the snapshot, up to this time, such as 2026-12-24T18:00:00Z.
    // Text, because a `Time` that cannot be parsed would stop the watch of all clusters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"), length(max = 40))]
    pub time: Option<String>,

    /// If true, applies all archived revisions after the snapshot.
    #[serde(default)]
    pub latest: bool,

    /// If true, applies archived revisions although users, roles or auth have changed since the snapshot. Access that was revoked since then returns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept_old_users: Option<bool>,

    /// ServiceAccount of the Pod that restores the data, for a workload identity. Default: that of the QuorateBackup, or else that of the members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub service_account_name: Option<String>,
}
