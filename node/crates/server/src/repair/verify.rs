//! The checks of a fetched database that do not depend on the log of this member.

use std::time::Instant;

use membership::Member as MemberInfo;

use crate::bootstrap;
use crate::loops::applier::replacement::Replacement;
use crate::loops::received_databases::Incoming;
use crate::repair::fetch::{Fetcher, blocking};

impl Fetcher {
    /// Verifies every page and record, and opens the stores. Where the file has no checksums, one of
    /// `peers` other than the sender must have the same hash: otherwise a repair could copy damage that
    /// the sender has not noticed, and make it the majority.
    pub(super) async fn verify(
        &self,
        incoming: Incoming,
        source: &MemberInfo,
        peers: &[MemberInfo],
    ) -> Result<Replacement, String> {
        let disk = self.disk.clone();
        let config = self.config.clone();
        let ids = self.ids;
        let open = move || {
            let (file, arrived) = incoming.complete();
            file.sync().map_err(|error| error.to_string())?;
            let opened = bootstrap::open_fetched(
                &disk,
                &config,
                file.path(),
                arrived,
                ids.cluster.0,
                ids.member,
            );
            let (applier, committer) =
                opened.map_err(|error| format!("the received file is invalid: {error}"))?;
            Ok(Replacement { applier, committer, file })
        };
        let replacement = blocking(open).await?;
        if replacement.applier.backend().uncovered_bytes() == Some(0) {
            return Ok(replacement);
        }
        let began = Instant::now();
        let mvcc = replacement.applier.mvcc().clone();
        let (hash, _) =
            blocking(move || mvcc.compute_hash(0).map_err(|error| error.to_string())).await?;
        let others: Vec<MemberInfo> =
            peers.iter().filter(|peer| peer.id != source.id).cloned().collect();
        let confirmed = self.ports.confirm(&others, hash, began.elapsed()).await;
        confirmed.map_err(|reason| format!("its database lacks checksums, and {reason}"))?;
        Ok(replacement)
    }
}
