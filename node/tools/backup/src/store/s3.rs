//! The client of Amazon S3 and of compatible stores.

use anyhow::{Context as _, Result};
use object_store::aws::AmazonS3Builder;

use super::Flags;
use crate::advice::Provider;

pub(super) fn builder(flags: &Flags, bucket: &str) -> Result<AmazonS3Builder> {
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_virtual_hosted_style_request(!flags.s3_path_style)
        .with_client_options(flags.client_options(Provider::S3)?)
        // Google Cloud Storage and others cannot delete several objects with one request.
        .with_disable_bulk_delete(true)
        .with_retry(flags.retry());
    if let Some(region) = &flags.s3_region {
        builder = builder.with_region(region);
    }
    if let Some(endpoint) = flags.endpoint() {
        let endpoint = if flags.s3_path_style {
            endpoint
        } else {
            endpoint.replacen("://", &format!("://{bucket}."), 1)
        };
        // The library panics at its first request with an invalid URL.
        reqwest::Url::parse(&endpoint).with_context(|| {
            format!("{endpoint:?} is not a URL; check store.s3.endpoint and store.s3.pathStyle")
        })?;
        builder = builder.with_endpoint(endpoint);
    }
    // A Secret that was created from a file often ends with a line break, which no header may have.
    for name in ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"] {
        if let Ok(value) = std::env::var(name) {
            builder = builder.with_config(name.to_lowercase().parse()?, value.trim());
        }
    }
    Ok(builder)
}
