//! Creates the watchers of one stream: permission, audit log and limit.

use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use bytes::Bytes;
use mvcc::watch::{Permitted, WatchStream};

use super::supply::Supply;
use crate::call::audited::AuditedCall;
use crate::call::context::{CallInfo, Context};
use crate::call::{relay, withdrawal};
use crate::handlers::reader::Reader;
use crate::handlers::unconfirmed::Unconfirmed;
use crate::limits::Limit;
use crate::observation::spans;
use crate::status::Status;

/// What the creation of a watcher needs of its stream.
pub(super) struct Creator<'a> {
    pub context: &'a Arc<Context>,
    pub call: &'a CallInfo,
    pub reader: &'a Reader,
    pub unconfirmed: &'a Unconfirmed,
    pub stream: &'a WatchStream,
    pub supply: &'a Supply<'a>,
}

impl Creator<'_> {
    /// Creates a watcher or refuses it. An error ends the whole stream.
    pub(super) async fn create(&self, create: &pb::WatchCreateRequest) -> Result<(), Status> {
        let Self { context, call, .. } = self;
        let began = Instant::now();
        let _span = call.span.child(|| spans::watch(create));
        let mut audited =
            AuditedCall::begin(context, call, "Watch", || audit::subjects::watch(create));
        let permitted = self.permit(create).await;
        if let (Some(audited), Err(status)) = (&mut audited, &permitted) {
            audited.end(Err(status));
        }
        match permitted {
            Ok(None) => self.create_audited(create, audited).await,
            Ok(Some(permitted)) => {
                // The peer writes the line when it gets the copy. This member's disk may hang.
                if let Some(audited) = audited {
                    audited.leave_to_peer();
                }
                if let Err(status) = self.create_within_limit(create, Some(permitted)) {
                    self.stream.refuse(&status.message);
                }
            }
            // Clients retry a stream that ends, but not a watch that is cancelled.
            Err(status) if status.code == api::Code::Unavailable => return Err(status),
            Err(status) => {
                self.stream.refuse(&api::Error::from_text(&status.message).status_text())
            }
        }
        if let Some(chosen) = context.choose_for_usage(call, began) {
            let bytes = prost::Message::encoded_len(create);
            chosen.count("WatchCreate", Some(&create.key), bytes, began.elapsed());
        }
        Ok(())
    }

    /// Checks the token, and the permission to read the keys of a watch. If a peer has done that, it
    /// returns the state of that peer.
    async fn permit(&self, create: &pb::WatchCreateRequest) -> Result<Option<Permitted>, Status> {
        if create.start_revision < 0 {
            return Ok(None); // rejected for this reason
        }
        let range = pb::RangeRequest {
            key: if create.key.is_empty() { Bytes::from_static(&[0]) } else { create.key.clone() },
            range_end: create.range_end.clone(),
            ..Default::default()
        };
        loop {
            if let Some(permitted) = self.supply.permit(&range).await {
                return permitted.map(Some);
            }
            match self.permit_here(&range).await.map_err(Status::from) {
                Err(status) if withdrawal::is_interruption(&status) => {}
                permitted => return permitted.map(|()| None),
            }
        }
    }

    async fn permit_here(&self, range: &pb::RangeRequest) -> Result<(), api::Error> {
        let member = &self.context.member;
        let raft_client = &self.context.raft_client;
        relay::catch_up(self.context, self.call).await?;
        let version = member.state.get().auth.version();
        let identity = member
            .permit_read(raft_client, &self.call.credentials, |check| check.range(range))
            .await?;
        self.reader.set_user(identity.user);
        self.unconfirmed.add(range, version);
        Ok(())
    }

    /// A watch without its line is cancelled, and the others of its stream continue.
    async fn create_audited(
        &self,
        create: &pb::WatchCreateRequest,
        mut audited: Option<Box<AuditedCall>>,
    ) {
        let started = match &mut audited {
            Some(audited) => audited.start().await,
            None => Ok(()),
        };
        let created = started.and_then(|()| self.create_within_limit(create, None));
        if let Some(audited) = &mut audited {
            match &created {
                Ok(true) => {
                    let revision = self.context.member.state.get().mvcc.revision();
                    audited.end(Ok(audit::Outcome { revision, ..Default::default() }));
                }
                Ok(false) => audited.end(Err(&Status::new(api::Code::InvalidArgument, ""))),
                Err(status) => audited.end(Err(status)),
            }
        }
        if let Err(status) = created {
            self.stream.refuse(&status.message);
        }
    }

    /// Returns whether the request was valid; the stream answers one that is not.
    fn create_within_limit(
        &self,
        create: &pb::WatchCreateRequest,
        permitted: Option<Permitted>,
    ) -> Result<bool, Status> {
        let shared = &self.context.shared;
        let bytes = self.stream.all_watchers_bytes();
        let max = shared.memory.watchers_bytes_max();
        if bytes > max {
            shared.limits.count(Limit::Watchers);
            let text = format!(
                "quorate: the watchers of this member use {bytes} bytes, at most {max} are allowed: cancel unused watches, or give the member more memory"
            );
            return Err(Status::new(api::Code::ResourceExhausted, text));
        }
        let is_valid = match permitted {
            Some(permitted) => self.stream.create_permitted(create, permitted),
            None => self.stream.create(create),
        };
        self.supply.note_created();
        Ok(is_valid)
    }
}
