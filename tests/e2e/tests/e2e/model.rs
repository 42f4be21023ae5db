//! A model of the API judges the responses of a member to generated requests.
//!
//! A comparison with etcd cannot find a defect that etcd has too. The model is a naive map of
//! revisions that follows etcd's documentation: the comments of `rpc.proto` and `kv.proto`, and the
//! pages "etcd API" and "etcd API guarantees". A comment that begins with "Undocumented" marks a case
//! that these leave open; the model then expects what etcd's clients rely on.
//!
//! [`deviations`] lists where a program contradicts the model. Anything else fails the test.
//! There is one client, so the model does not judge concurrent requests; `tests/robustness` does.

mod client;
mod deviations;
mod generator;
mod permissions;
mod request;
mod store;
mod traffic;
mod txn;
mod watches;

use std::collections::BTreeSet;

use testkit::{Cluster, Kind, Spec, report_skipped_test};

pub(crate) use self::client::Client;
use self::deviations::{Deviation, Deviations};
use self::generator::{Generator, Step};
pub(crate) use self::request::{Answer, Caller, ROLES, Request};
use self::store::Model;
pub(crate) use self::traffic::Traffic;
use self::watches::Watch;

/// Requests for each seed. Authentication is enabled for the second half.
const STEPS: usize = 3000;

/// Watches that are open at the same time.
const WATCHES_MAX: usize = 4;

#[test]
fn quorate_follows_the_documentation_except_for_the_listed_deviations() {
    judge(&[Kind::Quorate], STEPS);
}

#[test]
fn etcd_follows_the_documentation_except_for_the_listed_deviations() {
    judge(&[Kind::Etcd], STEPS);
}

/// Quorate corrects requests before it proposes them, so etcd applies the same entries.
#[test]
fn an_etcd_member_stores_what_quorate_has_answered() {
    judge(&[Kind::Quorate, Kind::Etcd], STEPS / 4);
}

/// For each seed, starts a cluster and sends all requests to its first member.
fn judge(kinds: &[Kind], steps: usize) {
    let spec = Spec { kinds: kinds.to_vec(), flags: Vec::new() };
    let spec = spec.flag("--unsafe-no-fsync").flag("--bcrypt-cost=4");
    // A proposal that an election loses would have no certain result.
    let spec = match kinds {
        [_] => spec,
        _ => spec.flag("--election-timeout=2500"),
    };
    for seed in testplatform::seeds(0..1) {
        let Some(mut cluster) = Cluster::prepare(&spec) else {
            return report_skipped_test("model", "etcd or etcdctl is missing; run `make tools`");
        };
        if kinds.len() > 1 {
            // Below 3.7, Quorate encloses some transactions, which no response may show.
            cluster.members[0].set_flag("hold-cluster-version", "3.6");
        }
        cluster.start_all();
        let mut session = Session {
            client: Client::connect(&cluster.members[0].endpoint()),
            model: Model::new(Deviations::of(kinds[0])),
            watches: Vec::new(),
            has_watch_lost_permission: false,
        };
        session.run(seed, steps);
        for other in &cluster.members[1..] {
            session.compare_with(&other.endpoint());
        }
        let unseen = session.model.deviations.unseen();
        // Other seeds need not meet the rare ones.
        if seed == 0 && steps == STEPS {
            assert_eq!(unseen, BTreeSet::new(), "listed, but not met");
            assert!(session.has_watch_lost_permission, "no watch has met that case");
        }
    }
}

struct Session {
    client: Client,
    model: Model,
    watches: Vec<Watch>,
    has_watch_lost_permission: bool,
}

impl Session {
    fn run(&mut self, seed: u64, steps: usize) {
        self.client.add_users(&ROLES);
        let mut generator = Generator::new(seed);
        for number in 0..steps {
            if number == steps / 2 {
                self.receive_events();
                self.client.enable_auth();
                self.model.permissions.is_enabled = true;
                self.note_permissions();
            }
            match generator.step(&self.model) {
                (caller, Step::Call(request)) => self.call(caller, &request),
                (caller, Step::Watch(request)) => {
                    if self.watches.len() == WATCHES_MAX {
                        self.watches.remove(0).close(&self.model);
                    }
                    let watch = Watch::create(&self.client, &self.model, caller, request);
                    self.watches.extend(watch);
                }
            }
        }
        for watch in self.watches.drain(..) {
            watch.close(&self.model);
        }
    }

    fn receive_events(&mut self) {
        for watch in &mut self.watches {
            watch.receive_events(&self.model);
        }
    }

    /// Must follow each change of the permissions.
    fn note_permissions(&mut self) {
        self.watches.retain_mut(|watch| {
            if watch.is_permitted(&self.model) {
                return true;
            }
            self.has_watch_lost_permission = true;
            let continues = self.model.deviations.meets(Deviation::WatchOutlivesPermission);
            if !continues {
                watch.expect_denial();
            }
            continues
        });
    }

    fn call(&mut self, caller: Caller, request: &Request) {
        if self.model.must_avoid(request) {
            return;
        }
        if matches!(request, Request::Compact(_)) {
            // A compaction may cancel a watch that is behind, and removes previous values.
            for watch in self.watches.extract_if(.., |watch| watch.may_be_behind) {
                watch.close(&self.model);
            }
        }
        if let Request::Grant(role, new) = request {
            // With several permissions at its key, a grant may follow a revoke.
            let known = self.model.permissions.of_role(role).iter();
            if known.filter(|known| known.key == new.key).count() > 1 {
                for watch in self.watches.extract_if(.., |watch| !watch.is_of_root()) {
                    watch.close(&self.model);
                }
            }
        }
        if matches!(request, Request::Compact(_) | Request::Grant(..) | Request::Revoke(..)) {
            self.receive_events();
        }
        let revision = self.model.revision();
        let compacted = self.model.compacted;
        let seen = self.client.call(caller, request);
        let expected = self.model.answer(caller, request, seen.as_ref().ok());
        let agrees = match (&seen, &expected) {
            (Ok(seen), Ok(expected)) => seen == expected,
            // Undocumented: which error a request with several gets.
            (Err(text), Err(errors)) => errors.iter().any(|error| error.text() == text),
            _ => false,
        };
        assert!(
            agrees,
            "at revision {revision}, compacted to {compacted}, with {:?}\n{caller:?}: {request:?}\nthe member: {seen:?}\nthe model:  {expected:?}",
            self.model.permissions
        );
        self.note_permissions();
    }

    /// Checks that another member has the same history and the same roles.
    fn compare_with(&mut self, endpoint: &str) {
        // The hash at the revision of a compaction is the one that this compaction has stored.
        self.call(Caller::Root, &Request::Put(crate::api::calls::put("a", "")));
        let hash = self.client.hash(0);
        self.client = self.client.of_member(endpoint);
        let all = crate::api::calls::range("\0", "\0");
        self.call(Caller::Root, &Request::Range(all));
        for role in ROLES {
            self.call(Caller::Root, &Request::RoleGet(role));
        }
        assert_eq!(self.client.hash(0), hash);
    }
}
