//! Updates the schema of the database to the cluster version (etcd `monitorStorageVersion`).

use std::sync::Arc;

use crate::loops::lifecycle::Lifecycle;

/// The applier's part that migrates the database.
pub(crate) struct StorageVersion {
    pub lifecycle: Arc<Lifecycle>,
    /// The cluster version may have changed since the schema of the database was checked. True at
    /// the start.
    pub is_due: bool,
}

impl StorageVersion {
    /// Checks the schema if that is due, and migrates it.
    pub(super) fn step(&mut self, applier: &mut apply::Applier) -> Result<(), String> {
        if !std::mem::take(&mut self.is_due) {
            return Ok(());
        }
        let Some(version) = applier.cluster().get().version().cloned() else {
            return Ok(());
        };
        // The version of a cluster is 3.0.0 until the versions of all members are known. There is
        // no schema for it.
        if version < membership::Version::new(3, 5) {
            self.lifecycle.set_version_decided();
            return Ok(());
        }
        let view = applier.backend().view();
        let known = membership::store::schema_version(&view)
            .map_err(|error| format!("reading the storage version failed: {error}"))?;
        if known.is_none() {
            // A joining member has the cluster version before it has applied its first entry.
            self.is_due = true;
            return Ok(());
        }
        let writer = applier.writer();
        let now = match membership::store::migrate(&view, writer, &version, None) {
            Ok(now) => now,
            Err(error @ membership::Error::Migration(_)) => {
                tracing::error!(%version, %error, "failed to update storage version");
                self.lifecycle.set_version_decided();
                return Ok(());
            }
            Err(error) => {
                return Err(format!("migrating the database to version {version} failed: {error}"));
            }
        };
        writer.end_local();
        self.lifecycle.set_version_decided();
        tracing::info!(was = %now, storage_version = %version, "the storage version follows the cluster version");
        Ok(())
    }
}
