//! The client of Google Cloud Storage, and its credentials.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use object_store::gcp::{GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::{Value, json};

use super::location::check_url;
use super::proxy::Connector;
use super::{Flags, variable};
use crate::advice::{Provider, read_secret};

const SECRET_FIELD: &str = "store.gcs.credentialsSecretName";

/// Without a key, the library uses the login of gcloud if there is one, and else the metadata server.
pub(super) fn open(flags: &Flags, bucket: &str) -> Result<GoogleCloudStorage> {
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_client_options(flags.client_options(Provider::Gcs)?)
        .with_http_connector(Connector::new(flags.endpoint().as_deref()))
        // Batches need the JSON API, which a proxy or a private endpoint may not admit.
        .with_disable_bulk_delete(true)
        .with_retry(flags.retry());
    if let Some(endpoint) = flags.endpoint() {
        check_url(&endpoint, "store.gcs.endpoint")?;
        builder = builder.with_base_url(&endpoint);
    }
    let default_file = variable("GOOGLE_APPLICATION_CREDENTIALS").map(PathBuf::from);
    let Some(file) = flags.gcs_key_file.clone().or(default_file) else {
        for name in ["GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"] {
            if let Ok(host) = std::env::var(name) {
                check_url(&format!("http://{host}/"), name)?;
            }
        }
        return Ok(builder.build()?);
    };
    let store = builder.with_service_account_key(read_key(&file)?).build();
    store.with_context(|| format!("cannot use the key in {}; create a new one", file.display()))
}

/// Returns only the fields of the key: others could change the library's endpoint. The errors of a
/// parser are not shown, because they may quote the file.
fn read_key(file: &Path) -> Result<String> {
    let bytes = read_secret(file, "the key of the service account", SECRET_FIELD)?;
    let key: Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let file = file.display();
    ensure!(
        key["type"] != "external_account",
        "{file} configures an external account, which is not supported; use the key of a service account, or the identity of GKE"
    );
    let field = |name: &str| {
        key[name].as_str().with_context(|| {
            format!(
                "{file} has no {name}; expected the JSON key of a service account in {SECRET_FIELD}"
            )
        })
    };
    let fields = json!({
        "private_key": field("private_key")?,
        "private_key_id": field("private_key_id")?,
        "client_email": field("client_email")?,
    });
    Ok(fields.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_file_than_a_key_is_rejected_and_not_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (content, expected) in [
            (r#""hidden""#, "has no private_key;"),
            ("hidden", "has no private_key;"),
            (r#"{"private_key": "hidden", "private_key_id": "1"}"#, "has no client_email"),
            (r#"{"type": "external_account"}"#, "not supported"),
        ] {
            std::fs::write(&file, content).unwrap();
            let error = format!("{:#}", read_key(file.path()).unwrap_err());
            assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }
}
