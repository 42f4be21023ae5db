//! The client of Azure Blob Storage, and its credentials.
//!
//! This module selects the credentials. The library would prefer a workload identity to a SAS token,
//! and would use the identity of the machine if a setting of another kind were missing.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use object_store::Error;
use object_store::azure::{AzureAccessKey, MicrosoftAzure, MicrosoftAzureBuilder, split_sas};

use super::location::{check_url, is_name};
use super::proxy::Connector;
use super::{Flags, variable};
use crate::advice::{Provider, SAS_TOKEN, entries_of_secret, read_secret};

const ACCOUNT_KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
const SECRET_FIELD: &str = "store.azure.credentialsSecretName";

/// The credentials of Azure's own tools, which must not select the identity of the machine.
const UNSUPPORTED: [&str; 3] =
    ["AZURE_STORAGE_KEY", "AZURE_STORAGE_CONNECTION_STRING", "AZURE_CLIENT_SECRET"];

/// It has no `Debug`, because it holds secrets.
pub(super) enum Credentials {
    AccountKey(String),
    /// The parameters of the token.
    Sas(Vec<(String, String)>),
    /// The Pod's token is exchanged at Microsoft Entra ID.
    Workload {
        client_id: String,
        tenant_id: String,
        token_file: String,
    },
    /// The identity of the machine, from its metadata service.
    Managed {
        client_id: Option<String>,
    },
}

impl Credentials {
    pub(super) fn find(flags: &Flags) -> Result<Self> {
        if let Some(directory) = &flags.azure_credentials_dir {
            return Self::read(directory);
        }
        let key = variable("AZURE_STORAGE_ACCOUNT_KEY");
        match Self::parse(key, variable("AZURE_STORAGE_SAS_TOKEN"))? {
            Some(credentials) => Ok(credentials),
            None => Self::identity(),
        }
    }

    /// The end of a SAS token, unless a stored access policy has it.
    pub(super) fn expiry(&self) -> Option<Timestamp> {
        let Self::Sas(parameters) = self else { return None };
        let (_, text) = parameters.iter().find(|(name, _)| name == "se")?;
        let midnight = || text.parse::<Date>().ok()?.to_zoned_datetime(TimeZone::UTC).ok();
        text.parse().ok().or_else(|| Some(midnight()?.timestamp()))
    }

    fn read(directory: &Path) -> Result<Self> {
        let entry = |name: &str| -> Result<Option<String>> {
            let file = directory.join(name);
            if matches!(file.try_exists(), Ok(false)) {
                return Ok(None);
            }
            let bytes = read_secret(&file, "the credentials", SECRET_FIELD)?;
            let text = String::from_utf8_lossy(&bytes).trim().to_owned();
            Ok(Some(text).filter(|text| !text.is_empty()))
        };
        Self::parse(entry(ACCOUNT_KEY)?, entry(SAS_TOKEN)?)?.with_context(|| {
            format!(
                "{} has no credentials; the Secret in {SECRET_FIELD} needs a value for {ACCOUNT_KEY} or {SAS_TOKEN}, found the entries {:?}",
                directory.display(),
                entries_of_secret(directory)
            )
        })
    }

    fn parse(key: Option<String>, token: Option<String>) -> Result<Option<Self>> {
        match (key, token) {
            (Some(_), Some(_)) => bail!("found both {ACCOUNT_KEY} and {SAS_TOKEN}; remove one"),
            (Some(key), None) => {
                ensure!(
                    AzureAccessKey::try_new(&key).is_ok(),
                    "{ACCOUNT_KEY} is not in base64; expected only the key, not a connection string"
                );
                Ok(Some(Self::AccountKey(key)))
            }
            (None, Some(token)) => {
                // The command `az` prints it in quotes.
                let token = token.trim_matches('"');
                // The portal also offers the token as a part of a URL.
                let query = token.split_once('?').map_or(token, |(_, query)| query);
                let parameters = split_sas(query).unwrap_or_default();
                let has = |wanted| parameters.iter().any(|(name, _)| name == wanted);
                ensure!(
                    has("sv") && has("sig"),
                    "{SAS_TOKEN} lacks sv= or sig=; expected the whole token, in quotes in a shell, and not a connection string"
                );
                Ok(Some(Self::Sas(parameters)))
            }
            (None, None) => Ok(None),
        }
    }

    /// The webhook of AKS sets these variables.
    fn identity() -> Result<Self> {
        let client_id = variable("AZURE_CLIENT_ID");
        let Some(token_file) = variable("AZURE_FEDERATED_TOKEN_FILE") else {
            if let Some(name) = UNSUPPORTED.into_iter().find(|name| variable(name).is_some()) {
                bail!(
                    "{name} is not supported; set {ACCOUNT_KEY} or {SAS_TOKEN}, or remove it for the identity of the machine"
                );
            }
            return Ok(Self::Managed { client_id });
        };
        let client_id = client_id.with_context(|| {
            format!(
                "the workload identity has no AZURE_CLIENT_ID; set podTemplate.serviceAccountName to a ServiceAccount with the annotation azure.workload.identity/client-id, or set {SECRET_FIELD}"
            )
        })?;
        let tenant_id = variable("AZURE_TENANT_ID").filter(|id| is_name(id));
        let tenant_id = tenant_id.context(
            "the workload identity has no valid AZURE_TENANT_ID; check the ServiceAccount's annotation azure.workload.identity/tenant-id",
        )?;
        std::fs::read(&token_file).with_context(|| {
            format!("cannot read {token_file}, which AZURE_FEDERATED_TOKEN_FILE names")
        })?;
        Ok(Self::Workload { client_id, tenant_id, token_file })
    }
}

pub(super) fn open(
    flags: &Flags,
    account: &str,
    container: &str,
    credentials: Credentials,
) -> Result<MicrosoftAzure> {
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(account)
        .with_container_name(container)
        .with_client_options(flags.client_options(Provider::Azure)?)
        .with_http_connector(Connector::new(flags.endpoint().as_deref()))
        .with_retry(flags.retry());
    if let Some(endpoint) = flags.endpoint() {
        check_url(&endpoint, "store.azure.endpoint")?;
        builder = builder.with_endpoint(endpoint);
    }
    match credentials {
        Credentials::AccountKey(key) => builder = builder.with_access_key(key),
        Credentials::Sas(parameters) => builder = builder.with_sas_authorization(parameters),
        Credentials::Workload { client_id, tenant_id, token_file } => {
            builder = builder
                .with_client_id(client_id)
                .with_tenant_id(tenant_id)
                .with_federated_token_file(token_file);
            if let Some(url) = variable("AZURE_AUTHORITY_HOST") {
                check_url(&url, "AZURE_AUTHORITY_HOST")?;
                if url.starts_with("http://") {
                    builder = builder.with_allow_http(true);
                }
                // The webhook ends it with a slash, and the library adds another.
                builder = builder.with_authority_host(url.trim_end_matches('/'));
            }
        }
        Credentials::Managed { client_id } => {
            if let Some(client_id) = client_id {
                builder = builder.with_client_id(client_id);
            }
            if let Some(url) = variable("AZURE_MSI_ENDPOINT") {
                check_url(&url, "AZURE_MSI_ENDPOINT")?;
                builder = builder.with_msi_endpoint(url);
            }
        }
    }
    Ok(builder.build()?)
}

/// Whether one deletion in a batch has failed with a status after which a request is repeated.
pub(super) fn is_transient_in_batch(error: &Error) -> bool {
    let text = error.to_string();
    text.contains("Bulk delete request failed for key")
        && ["(code: 429)", "(code: 500)", "(code: 503)"].iter().any(|code| text.ends_with(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(text: &str) -> Result<Option<Credentials>> {
        Credentials::parse(None, Some(text.to_owned()))
    }

    #[test]
    fn a_sas_token_is_read_in_the_forms_that_azure_prints() {
        for (text, expiry) in [
            ("sv=1&se=2027-01-02T03%3A04%3A05Z&sig=a%2B%3D", Some("2027-01-02T03:04:05Z")),
            ("?se=2027-01-02T03:04Z&sv=1&sig=a", Some("2027-01-02T03:04:00Z")),
            ("https://a.example/c?sv=1&sig=a&se=2027-01-02", Some("2027-01-02T00:00:00Z")),
            ("\"sv=1&sig=a&se=2027-01-02\"", Some("2027-01-02T00:00:00Z")),
            ("sv=1&si=policy&sig=a", None),
        ] {
            let found = token(text).unwrap().unwrap().expiry().map(|time| time.to_string());
            assert_eq!(found.as_deref(), expiry, "{text}");
        }
    }

    #[test]
    fn wrong_credentials_are_rejected_and_not_shown() {
        let key = |text: &str| Some(text.to_owned());
        for (result, expected) in [
            (token("sp=hidden"), "in quotes"),
            (token("hidden"), "lacks sv="),
            (token("BlobEndpoint=x;SharedAccessSignature=sv=1&sig=hidden"), "connection string"),
            (Credentials::parse(key("AccountName=a;AccountKey=hidden"), None), "only the key"),
            (Credentials::parse(key("hidden=="), key("sv=1&sig=hidden")), "remove one"),
        ] {
            let error = format!("{:#}", result.err().unwrap());
            assert!(error.contains(expected) && !error.contains("hidden"), "{error}");
        }
    }

    #[test]
    fn a_secret_without_credentials_does_not_select_the_identity_of_the_machine() {
        let secret = tempfile::tempdir().unwrap();
        std::fs::write(secret.path().join("key"), "a2V5").unwrap();
        let error = Credentials::read(secret.path()).err().unwrap().to_string();
        assert!(error.ends_with(r#"found the entries ["key"]"#), "{error}");
        std::fs::write(secret.path().join(ACCOUNT_KEY), "a2V5\n").unwrap();
        let found = Credentials::read(secret.path()).unwrap();
        assert!(matches!(found, Credentials::AccountKey(key) if key == "a2V5"));
    }
}
