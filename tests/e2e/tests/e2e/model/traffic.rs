//! The generated changes alone, for tests that compare members with each other and not with the model.

use testkit::Kind;

use super::deviations::Deviations;
use super::generator::{Generator, Step};
use super::request::{Answer, Caller, Request};
use super::store::{Model, Revision};

pub(crate) struct Traffic {
    generator: Generator,
    /// Has only what the generator reads: the revisions, and the permissions of the roles.
    model: Model,
}

impl Traffic {
    pub(crate) fn new(seed: u64, has_auth: bool) -> Traffic {
        let mut model = Model::new(Deviations::of(Kind::Etcd));
        model.permissions.is_enabled = has_auth;
        Traffic { generator: Generator::new(seed), model }
    }

    /// The next request that can enter the log, and that does not crash etcd.
    pub(crate) fn request(&mut self) -> (Caller, Request) {
        loop {
            let (caller, Step::Call(request)) = self.generator.step(&self.model) else { continue };
            let only_reads = matches!(
                request,
                Request::Range(_)
                    | Request::RangeStream(_)
                    | Request::LeaseKeys(_)
                    | Request::RoleGet(_)
            );
            if !only_reads && !self.model.must_avoid(&request) {
                return (caller, request);
            }
        }
    }

    /// Records a request that has succeeded.
    pub(crate) fn record(&mut self, request: &Request, answer: &Answer) {
        let model = &mut self.model;
        match (request, answer) {
            (_, Answer::Kv(revision, _)) if *revision > model.revision() => {
                model.history.resize(*revision as usize + 1, Revision::default());
            }
            (Request::Compact(revision), _) => model.compacted = *revision,
            (Request::Grant(role, permission), _) => {
                model.permissions.grant(role, permission, &mut model.deviations);
            }
            (Request::Revoke(role, range), _) => _ = model.permissions.revoke(role, range),
            _ => {}
        }
    }
}
