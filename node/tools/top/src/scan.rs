//! Scans the keys of a store that does not report its usage: etcd, or a file.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb as pb;
use backend::Backend;
use connect::{Failure, Session};
use mvcc::{Mvcc, Revision};
use platform::RealDisk;
use usage::{Scan, Space};

use crate::pages::Pages;

const RANGE: &str = "/etcdserverpb.KV/Range";

/// Reads all live keys in pages, from one member and without a quorum. `progress` gets percentages.
///
/// # Errors
/// A range fails.
pub async fn ranges(session: &Session, progress: &mut (dyn FnMut(u32) + Send)) -> Result<Space> {
    let mut pages = Pages::default();
    let mut request = Pages::first();
    let (endpoint, mut page): (_, pb::RangeResponse) = session.call_any(RANGE, &request).await?;
    let mut scan = Scan::default();
    let mut seen = 0;
    let all = page.count.max(1) as usize;
    // The pages are not read at one revision: a compaction would end the scan of a large store.
    let revision = page.header.as_ref().map_or(0, |header| header.revision);
    loop {
        ensure!(
            page.kvs.last().is_none_or(|last| last.key >= request.key),
            "{endpoint} has returned a key before the requested range; check that it is etcd"
        );
        for pair in &page.kvs {
            scan.add(&pair.key, pair.value.len(), true);
        }
        seen += page.kvs.len();
        progress((100 * seen / all).min(100) as u32);
        let Some(next) = pages.next(request, &page) else { break };
        request = next;
        page = match session.call(&endpoint, RANGE, &request).await {
            Ok(page) => page,
            Err(error) => bail!(Failure::new(&endpoint, &error)),
        };
    }
    Ok(scan.finish(revision, false))
}

/// Reads all records of a database, which is never committed and so stays as it is.
pub(crate) fn file(path: &Path, progress: &mut dyn FnMut(u32)) -> Result<Space> {
    let failed = || {
        let path = path.display();
        format!(
            "cannot read {path}, expected a file of `etcdctl snapshot save` that is writable and not in use"
        )
    };
    // The backend would create a database in a missing or empty file.
    let bytes = std::fs::metadata(path).with_context(failed)?.len();
    ensure!(bytes > 0, "{}: it is empty", failed());
    progress(0);
    let (backend, mut writer, _committer) =
        Backend::open(Arc::new(RealDisk), path, backend::Options::default())
            .with_context(failed)?;
    let (mvcc, _, _) = Mvcc::open(backend, &mut writer).with_context(failed)?;
    let at = mvcc.revision();
    let mut after = Revision::default();
    let mut scan = Scan::default();
    let keys = mvcc.keys().max(1);
    let mut seen = 0;
    loop {
        let records = mvcc.record_sizes(after, at).with_context(failed)?;
        if records.is_empty() {
            return Ok(scan.finish(at, true));
        }
        for record in records {
            scan.add(&record.key, record.value_bytes, record.is_live);
            seen += usize::from(record.is_live);
            after = record.revision;
        }
        progress((100 * seen / keys) as u32);
    }
}
