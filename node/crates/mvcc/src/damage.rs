//! Names the keys in the damaged pages of a database.

use backend::{Bucket, DamagedPage, Report};
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::RecordKey;

/// Further keys of a page are only counted.
const KEYS_PER_PAGE_MAX: usize = 100;

/// One line for each damaged page in the report: where it is, what is wrong, and what it holds.
/// The lines contain keys, so they must not reach a client without the permission to read all.
pub fn describe_damage(report: &Report) -> Vec<String> {
    let describe = |page: &DamagedPage| {
        let DamagedPage { page: id, offset, what, .. } = page;
        format!("page {id} (offset {offset}): {what}; it holds {}", content(page))
    };
    let mut lines: Vec<String> = report.damaged.iter().map(describe).collect();
    let unlisted = report.damaged_count - report.damaged.len() as u64;
    lines.extend((unlisted > 0).then(|| format!("{unlisted} more damaged pages")));
    lines
}

fn content(page: &DamagedPage) -> String {
    let bucket = &page.place.bucket;
    if bucket.is_empty() {
        return "the list of buckets, through which all data is reached".to_owned();
    }
    let is_key_bucket = bucket == Bucket::Key.name();
    let name = |(key, value): &(Vec<u8>, Vec<u8>)| {
        if is_key_bucket { record(key, value) } else { format!("\"{}\"", key.escape_ascii()) }
    };
    let mut names: Vec<String> = page.records.iter().take(KEYS_PER_PAGE_MAX).map(name).collect();
    let unlisted = page.records.len() - names.len();
    names.extend((unlisted > 0).then(|| format!("{unlisted} more")));
    match (is_key_bucket, names.is_empty()) {
        (true, false) => names.join(", "),
        (true, true) => {
            let from = page.place.from.as_deref().and_then(revision);
            let to = page.place.to.as_deref().and_then(revision);
            let from = from.map_or("the first one".to_owned(), |main| main.to_string());
            let to = to.map_or("the last one".to_owned(), |main| main.to_string());
            format!("the revisions from {from} to {to}, whose keys cannot be read")
        }
        (false, false) => format!("{} of the bucket {}", names.join(", "), bucket.escape_ascii()),
        (false, true) => format!("a part of the bucket {}", bucket.escape_ascii()),
    }
}

fn record(record_key: &[u8], value: &[u8]) -> String {
    let key = key_in(value)
        .map_or("an unreadable key".to_owned(), |key| format!("key \"{}\"", key.escape_ascii()));
    match revision(record_key) {
        Some(main) => format!("{key} at revision {main}"),
        None => key,
    }
}

fn revision(record_key: &[u8]) -> Option<i64> {
    Some(RecordKey::from_bytes(record_key).ok()?.revision.main)
}

/// The first field of a record, whose other fields may be damaged or cut off.
fn key_in(mut value: &[u8]) -> Option<&[u8]> {
    let field = decode_key(&mut value).ok()?;
    let len = usize::try_from(decode_varint(&mut value).ok()?).ok()?;
    // A length that is wrong would show the value.
    let (key, rest) = value.split_at_checked(len)?;
    let ends_at_field = rest.first().is_none_or(|byte| *byte == CREATE_REVISION_TAG);
    (field == (1, WireType::LengthDelimited) && ends_at_field).then_some(key)
}

/// The byte after the key in the record of a put.
const CREATE_REVISION_TAG: u8 = 2 << 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;
    use crate::{RangeOptions, ReadView as _};

    #[test]
    fn the_description_names_the_key_and_not_its_value() {
        let mut store = Fixture::new();
        store.put_damaged("account\n");
        let report = store.committer.backend().snapshot().check().unwrap();
        let [line] = &describe_damage(&report)[..] else { panic!("{report:?}") };
        assert!(line.ends_with(r#"it holds key "account\n" at revision 2"#), "{line}");
    }

    #[test]
    fn a_transaction_that_cannot_read_a_record_publishes_none_of_its_changes() {
        let mut store = Fixture::new();
        store.put_damaged("account");
        let revision = store.mvcc.revision();
        let mut txn = store.mvcc_writer.txn(&mut store.writer);
        txn.put("half".into(), "done".into(), 0).unwrap();
        assert!(txn.range(&RangeOptions::key(b"account")).unwrap_err().is_damage());
        drop(txn);
        assert_eq!(store.mvcc.get(b"half", 0).unwrap(), (None, revision));
    }
}
