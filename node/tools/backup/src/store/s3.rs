//! The client of Amazon S3 and of compatible stores.

use anyhow::{Result, ensure};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

use super::location::{check_url, is_name};
use super::proxy::Connector;
use super::{Flags, variable};
use crate::advice::Provider;

/// The endpoint in the variables of AWS's tools, by their precedence.
pub(super) fn default_endpoint() -> Option<String> {
    let ignore = variable("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS");
    if ignore.is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return None;
    }
    ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"].into_iter().find_map(variable)
}

pub(super) fn builder(flags: &Flags, bucket: &str) -> Result<AmazonS3Builder> {
    let mut endpoint = flags.endpoint();
    // The operator's rule. The certificate of Amazon S3 does not cover a host name with more dots.
    let fits_host = bucket.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let is_in_path = flags.s3_path_style.unwrap_or(endpoint.is_some() || !fits_host);
    ensure!(
        is_in_path || is_name(bucket),
        "the bucket {bucket:?} cannot be a part of a host name; set store.s3.pathStyle to true"
    );
    if let Some(url) = &mut endpoint {
        check_url(url, "store.s3.endpoint")?;
        if !is_in_path {
            *url = url.replacen("://", &format!("://{bucket}."), 1);
            ensure!(
                reqwest::Url::parse(url).is_ok(),
                "{url:?} is not a URL; check store.s3.endpoint and store.s3.pathStyle"
            );
        }
    }
    let mut builder = from_variables()
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(!is_in_path)
        .with_client_options(flags.client_options(Provider::S3)?)
        .with_http_connector(Connector::new(endpoint.as_deref()))
        // Google Cloud Storage and others cannot delete several objects with one request.
        .with_disable_bulk_delete(true)
        .with_retry(flags.retry());
    if let Some(region) = &flags.s3_region {
        builder = builder.with_region(region);
    }
    // It becomes a part of a header, and without an endpoint of the host name.
    let region = builder.get_config_value(&Key::Region).unwrap_or_default();
    let fits_header = region.bytes().all(|byte| byte.is_ascii_graphic());
    ensure!(
        region.is_empty() || is_name(&region) || endpoint.is_some() && fits_header,
        "{region:?} is no region; expected a name such as eu-central-1 in store.s3.region or AWS_REGION"
    );
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    Ok(builder)
}

/// The `AWS_*` variables, except for the endpoints: the library would prefer them to the flag, and
/// would not add the bucket.
fn from_variables() -> AmazonS3Builder {
    let mut builder = AmazonS3Builder::new();
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("AWS_")) {
        builder = match (name.to_lowercase().parse(), variable(&name)) {
            (Ok(Key::Endpoint | Key::S3Endpoint), _) => builder,
            (Ok(key), Some(value)) => builder.with_config(key, value),
            // An empty Secret must not select the identity of the machine.
            (Ok(key @ (Key::AccessKeyId | Key::SecretAccessKey)), None) => {
                builder.with_config(key, "")
            }
            _ => builder,
        };
    }
    builder
}
