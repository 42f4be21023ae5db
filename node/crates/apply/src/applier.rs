//! The applier: applies committed entries in order.

use std::sync::Arc;
use std::time::Duration;

use api::etcdserverpb::InternalRaftRequest;
use auth::Auth;
use backend::{Applied, Backend, Writer};
use bytes::Bytes;
use lease::{KeyMove, LeaseId, Lessor};
use membership::{Cluster, MemberId, Membership, Version};
use mvcc::{Indexed, Mvcc, MvccWriter};
use prost::Message as _;
use raftpb::{Entry, EntryType};

use crate::quota::Quota;
use crate::{Alarms, Fatal, Hints, Outcome, conf};

/// Configuration of the applier.
#[derive(Debug, Clone)]
pub struct Config {
    /// The space quota, which is checked again when an entry is applied.
    pub quota: Quota,
    pub lease: lease::Config,
    pub auth: auth::Config,
    /// Whether checkpoints of leases are also saved in clusters older than 3.6 (etcd's feature gate
    /// `LeaseCheckpointPersist`).
    pub persist_checkpoints: bool,
    /// The memory for the pairs that one entry returns. It changes only the response.
    pub results_bytes_max: usize,
    /// The version of this program. It must not continue in a cluster with a newer version.
    pub server_version: Version,
}

/// The only component that changes the database. It belongs to one thread; other threads read
/// through [`mvcc`](Applier::mvcc), [`lessor`](Applier::lessor) and the other handles.
#[derive(Debug)]
pub struct Applier {
    pub(crate) config: Config,
    pub(crate) backend: Backend,
    pub(crate) writer: Writer,
    pub(crate) mvcc: MvccWriter,
    pub(crate) lessor: Arc<Lessor>,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) alarms: Arc<Alarms>,
    pub(crate) auth: Arc<Auth>,
    /// Whether v2 requests were applied for which no snapshot was forced yet.
    pub(crate) has_v2_entries: bool,
}

impl Applier {
    /// Opens the state in a database. Before that, the caller reads this member's ID from the WAL,
    /// and creates or loads the membership for `cluster` ([`Membership::seed`],
    /// [`Membership::load`]).
    ///
    /// # Errors
    /// Invalid data in the database.
    pub fn open(
        backend: Backend,
        writer: Writer,
        cluster: Arc<Cluster>,
        config: Config,
    ) -> Result<Applier, Fatal> {
        let indexed = Indexed::read(backend).map_err(at_start)?;
        Applier::open_indexed(indexed, writer, cluster, config)
    }

    /// [`Applier::open`] for a database whose index the caller has built.
    ///
    /// # Errors
    /// Invalid data in the database.
    pub fn open_indexed(
        indexed: Indexed,
        mut writer: Writer,
        cluster: Arc<Cluster>,
        config: Config,
    ) -> Result<Applier, Fatal> {
        let backend = indexed.backend().clone();
        let view = writer.view();
        let lessor = Lessor::load(&view, config.lease.clone())?;
        let alarms = Alarms::load(&view)?;
        let auth = Auth::load(&view, config.auth.clone())?;
        drop(view);
        let (_, mvcc, restored) = Mvcc::open_indexed(indexed, &mut writer).map_err(at_start)?;
        lessor.move_keys(leased_keys(restored));
        writer.end_local();
        Ok(Applier {
            config,
            backend,
            writer,
            mvcc,
            lessor: Arc::new(lessor),
            cluster,
            alarms: Arc::new(alarms),
            auth: Arc::new(auth),
            has_v2_entries: false,
        })
    }

    /// Replaces the database by that of a received snapshot. Readers and watchers are kept; leases
    /// do not expire until this member is leader.
    ///
    /// # Errors
    /// Invalid data in the new database. Part of the old state may be replaced by then, so the
    /// member must stop.
    pub fn replace(&mut self, indexed: Indexed, mut writer: Writer) -> Result<(), Fatal> {
        let backend = indexed.backend().clone();
        let view = writer.view();
        let old = self.cluster.get();
        let membership =
            Membership::load(&view, old.cluster_id(), old.local_id(), old.learners_max())?;
        // Users and roles come first, so that the old ones permit no read of anything newer.
        self.auth.reload(&view)?;
        self.mvcc().watch_hub().cancel_denied();
        self.alarms.reload(&view)?;
        drop(view);
        let restored = self.mvcc.replace(indexed, &mut writer).map_err(at_start)?;
        self.lessor.reload(&writer.view(), leased_keys(restored))?;
        writer.end_local();
        self.cluster.replace(membership);
        self.backend = backend;
        self.writer = writer;
        Ok(())
    }

    /// [`Applier::replace`] with the database and the index of another applier, which has no readers.
    ///
    /// # Errors
    /// As [`Applier::replace`].
    pub fn continue_as(&mut self, other: Applier) -> Result<(), Fatal> {
        let Ok(ids) = other.lessor.leases(|_| Ok::<(), std::convert::Infallible>(()));
        let mut leases = Vec::new();
        for id in ids {
            other.lessor.with_keys(id, |keys| {
                leases.extend(keys.map(|key| (Bytes::copy_from_slice(key), id.0)));
            });
        }
        let indexed = other.mvcc.into_indexed(leases).expect("the other store has no readers");
        self.replace(indexed, other.writer)
    }

    /// For a member that cannot apply entries any more: follows a change of the membership in memory, and
    /// fails any other request. It ends no entry, so nothing more is committed.
    ///
    /// # Errors
    /// This member must stop.
    pub fn pass_over(&mut self, entry: &Entry) -> Result<Outcome, Fatal> {
        let mut outcome = Outcome { index: entry.index, term: entry.term, ..Outcome::default() };
        if entry.entry_type() != EntryType::EntryNormal {
            self.apply_conf_change(entry, &mut outcome)?;
        } else if let Ok(request) = InternalRaftRequest::decode(entry.data.clone()) {
            outcome.request_id = request.header.map_or(request.id, |header| header.id);
            outcome.result = Some(Err(api::Error::Damaged));
        }
        Ok(outcome)
    }

    /// Applies one committed entry. Entries must come in the order of their index, without gaps;
    /// those that the database has already applied are skipped.
    ///
    /// `has_waiter` returns whether a client waits for the response to a request ID: responses that
    /// no client reads are not computed. `now` is used for the expiry of leases on the leader.
    ///
    /// # Errors
    /// This member must give up this state, and must not commit any part of the entry.
    pub fn apply_entry(
        &mut self,
        entry: &Entry,
        has_waiter: &dyn Fn(u64) -> bool,
        now: Duration,
    ) -> Result<Outcome, Fatal> {
        let mut outcome = Outcome { index: entry.index, term: entry.term, ..Outcome::default() };
        let is_conf_change = match EntryType::try_from(entry.entry_type) {
            Ok(EntryType::EntryNormal) => false,
            Ok(EntryType::EntryConfChange) => true,
            // Joint consensus, and unknown types. etcd stops at both.
            Ok(EntryType::EntryConfChangeV2) | Err(_) => {
                return Err(Fatal::Unsupported {
                    index: entry.index,
                    what: "an entry type that etcd does not use",
                });
            }
        };
        if entry.index <= self.applied().index {
            outcome.replayed = true;
            if is_conf_change {
                let (request_id, result) = conf::replay(&self.cluster.get(), entry);
                outcome.request_id = request_id;
                outcome.conf_change = Some(Box::new(result));
            }
            return Ok(outcome);
        }
        if is_conf_change {
            self.apply_conf_change(entry, &mut outcome)?;
        } else if entry.data.is_empty() {
            outcome.hints = Hints { first_in_term: true, ..Hints::default() };
        } else {
            self.apply_request(entry, has_waiter, now, &mut outcome)?;
        }
        // Also for an entry that changed nothing: it must not be applied again.
        self.writer.end_entry(entry.index, entry.term);
        Ok(outcome)
    }

    fn apply_conf_change(&mut self, entry: &Entry, outcome: &mut Outcome) -> Result<(), Fatal> {
        let writer = &mut self.writer;
        let (request_id, result) =
            self.cluster.update(|membership| conf::apply(membership, entry, writer))?;
        outcome.request_id = request_id;
        outcome.conf_change = Some(Box::new(result));
        Ok(())
    }

    /// The last applied entry.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.writer.applied()
    }

    #[must_use]
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// The writer, for changes outside the log (the storage version). The caller ends them with
    /// [`Writer::end_local`].
    pub fn writer(&mut self) -> &mut Writer {
        &mut self.writer
    }

    /// The writers of the key-value store and of the database, for the steps of a compaction.
    pub fn mvcc_writer(&mut self) -> (&mut MvccWriter, &mut Writer) {
        (&mut self.mvcc, &mut self.writer)
    }

    #[must_use]
    pub fn mvcc(&self) -> &Arc<Mvcc> {
        self.mvcc.mvcc()
    }

    #[must_use]
    pub fn lessor(&self) -> &Arc<Lessor> {
        &self.lessor
    }

    #[must_use]
    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    #[must_use]
    pub fn alarms(&self) -> &Arc<Alarms> {
        &self.alarms
    }

    #[must_use]
    pub fn auth(&self) -> &Arc<Auth> {
        &self.auth
    }

    #[must_use]
    pub fn local_id(&self) -> MemberId {
        self.cluster.get().local_id()
    }
}

fn leased_keys(restored: mvcc::Restored) -> impl Iterator<Item = KeyMove> {
    restored.leases.into_iter().map(|(key, lease)| KeyMove {
        key,
        from: LeaseId::NONE,
        to: LeaseId(lease),
    })
}

fn at_start(error: mvcc::Error) -> Fatal {
    Fatal::Mvcc { index: 0, error }
}
