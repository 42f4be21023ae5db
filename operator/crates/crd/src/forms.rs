//! The forms of the texts in backups, schedules and stores, as validation rules.
//!
//! For a `pattern`, the API server would show the regular expression. A rule has a sentence.

use kube::core::{Reason, Rule};
use schemars::{Schema, SchemaGenerator, json_schema};

use crate::DurationText;

const ENDPOINT: &str = r"https?://[\]\[a-zA-Z0-9._:/-]+|([a-zA-Z0-9][a-zA-Z0-9._-]*|\[[a-fA-F0-9:.]+\])(:[0-9]+)?(/[a-zA-Z0-9._/-]*)?";

fn rule(pattern: &str, message: &str) -> Rule {
    Rule::new(format!("self.matches(r'^({pattern})$')"))
        .message(message)
        .reason(Reason::FieldValueInvalid)
}

pub(crate) fn cluster_name() -> Rule {
    rule(
        "[a-z]([a-z0-9-]*[a-z0-9])?",
        "expected the name of a QuorateCluster in this namespace, such as orders",
    )
}

/// Six fields are ambiguous: some programs begin with the second, and others end with the year.
pub(crate) fn schedule() -> Rule {
    rule(
        r"\s*(@(?i:hourly|daily|midnight|weekly|monthly|yearly|annually)|[!-~]+(\s+[!-~]+){4})\s*",
        "expected the five fields minute, hour, day, month and weekday, such as \"0 3 * * *\", or @hourly, @daily, @weekly, @monthly or @yearly; leave out seconds and years, and put a zone into timeZone",
    )
}

pub(crate) fn time_zone() -> Rule {
    rule(
        "[a-zA-Z0-9/_:+-]+",
        "expected a name from the time zone database, such as Europe/Berlin or America/New_York",
    )
}

pub(crate) fn prefix() -> Rule {
    rule(
        "/?([a-zA-Z0-9_][a-zA-Z0-9_.=-]*(/[a-zA-Z0-9_][a-zA-Z0-9_.=-]*)*/?)?",
        "expected names that are separated by single slashes, such as production/etcd; a name begins with a letter, a digit or _, and may also contain . = and -",
    )
}

pub(crate) fn bucket() -> Rule {
    rule(
        "[a-zA-Z0-9][a-zA-Z0-9._-]*",
        "expected only the name of the bucket, such as backups; leave out s3://, and put a path into prefix",
    )
}

pub(crate) fn endpoint() -> Rule {
    rule(
        ENDPOINT,
        "expected the URL of the store without the bucket, such as https://s3.example.com or http://minio:9000",
    )
}

pub(crate) fn cloud_endpoint() -> Rule {
    rule(
        ENDPOINT,
        "expected a URL without a container, a bucket or a token, such as https://storage.example.com",
    )
}

pub(crate) fn account() -> Rule {
    rule(
        "[a-z0-9]{3,24}",
        "expected only the name of the storage account: 3 to 24 lower-case letters and digits",
    )
}

pub(crate) fn container() -> Rule {
    rule(
        "[a-z0-9][a-z0-9-]+[a-z0-9]",
        "expected only the name of the container, in lower case, such as backups; put a path into prefix",
    )
}

pub(crate) fn gcs_bucket() -> Rule {
    rule(
        "[a-z0-9][a-z0-9._-]*",
        "expected the name of a bucket in lower case, such as backups; leave out gs://, and put a path into prefix",
    )
}

pub(crate) fn region() -> Rule {
    rule("[a-zA-Z0-9_-]+", "expected the name of a region, such as eu-central-1")
}

pub(crate) fn sha256() -> Rule {
    rule(
        "[0-9a-fA-F]{64}",
        "expected the 64 hexadecimal digits that sha256sum prints, without the name of the file",
    )
}

/// The schema of a [`DurationText`] that may have days and weeks.
pub(crate) fn long_duration(_: &mut SchemaGenerator) -> Schema {
    let form = rule(
        "([0-9]{1,9}(ms|s|m|h|d|w))+",
        "expected whole numbers with the units s, m (minutes), h, d or w, such as 30d or 1h30m",
    );
    json_schema!({"type": "string", "maxLength": DurationText::LENGTH_MAX, "x-kubernetes-validations": [form]})
}
