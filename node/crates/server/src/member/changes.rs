//! Membership changes: a request goes to the leader, which checks the change and appends it in one
//! turn of raft.
//!
//! The procedure depends on the leader:
//!
//! - This member: it proposes the change, and raft calls [`crate::reconfig_check::Leader`] in the
//!   turn that appends it.
//! - Another Quorate member: it sends `POST /quorate/membership` there and returns the response.
//! - An etcd member: it makes a linearizable read, checks the change with its own view, and forwards
//!   the proposal as etcd does.
//! - None: it checks etcd's part of the rule with its own view, then waits for a leader.
//!
//! The rule of the member that the client has called applies, as in etcd, and travels with the
//! request. If the check needs a test of the members, [`Member::with_test`] makes it.
//!
//! Raft never forwards a change that this member proposes as the leader, because the condition of
//! the change would be lost. The reply is `not leader` instead, and this member looks for the
//! leader again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use marks::mark;
use membership::{Member as MemberInfo, json};
use quorum::Rule;
use raftnode::{MemberStatus, Replication, Status};
use raftpb::conf::Change;
use raftpb::{ConfChange, MemberId};
use serde_json::{Value, json};

use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::member::access::Credentials;
use crate::peers::Program;
use crate::reconfig_check::digest::Digest;
use crate::reconfig_check::terms::Terms;
use crate::reconfig_check::untested;

/// A learner can be promoted when it has this part of the leader's log (etcd
/// `readyPercentThreshold`).
const LEARNER_READY: f64 = 0.9;

/// The pause between two attempts to reach the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The pause between two attempts to promote a learner that must be promoted when it is ready.
const PROMOTE_PAUSE: Duration = Duration::from_secs(1);

/// How long to wait until this member has applied a change that another leader decided. If the
/// change removes this member, it may never receive it.
const APPLIED_HERE_WITHIN: Duration = Duration::from_secs(1);

/// How long to wait for a new status of a busy raft loop.
const STATUS_TICKS_MAX: u32 = 3;

/// The pause between two checks for a new status or cluster version.
const STATUS_PAUSE: Duration = Duration::from_millis(10);

impl Member {
    /// Adds a member with these peer URLs. Returns it and all members.
    ///
    /// # Errors
    ///
    /// This function and the following ones return etcd's errors, and [`api::Error::Refused`] if
    /// the strict rule rejects the change or the membership is not the expected one.
    pub async fn member_add(
        &self,
        raft_client: &RaftClient,
        peer_urls: Vec<String>,
        is_learner: bool,
        expected: Option<Digest>,
        caller: &Credentials,
    ) -> Result<(MemberInfo, Vec<MemberInfo>), api::Error> {
        let unix_seconds = self.clock.unix().as_secs() as i64;
        let member = membership::new_member(peer_urls, is_learner, unix_seconds);
        let change = if is_learner {
            Change::AddLearner(member.clone())
        } else {
            Change::Add(member.clone())
        };
        let members = self.change(raft_client, &change, expected, Some(caller)).await?;
        Ok((member, members))
    }

    /// Removes a member. Returns the remaining members.
    pub async fn member_remove(
        &self,
        raft_client: &RaftClient,
        id: u64,
        expected: Option<Digest>,
        caller: &Credentials,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let change = Change::Remove(MemberId(id));
        self.change(raft_client, &change, expected, Some(caller)).await
    }

    /// Changes the peer URLs of a member.
    pub async fn member_update(
        &self,
        raft_client: &RaftClient,
        id: u64,
        peer_urls: Vec<String>,
        expected: Option<Digest>,
        caller: &Credentials,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let id = MemberId(id);
        let change = Change::Update { id, peer_urls };
        self.change(raft_client, &change, expected, Some(caller)).await
    }

    /// Makes a learner a voter. Returns all members. Without a `caller`, the permission was
    /// checked when the learner was added.
    pub async fn member_promote(
        &self,
        raft_client: &RaftClient,
        id: u64,
        expected: Option<Digest>,
        caller: Option<&Credentials>,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let change = Change::Promote(MemberId(id));
        self.change(raft_client, &change, expected, caller).await
    }

    /// Promotes a learner as soon as that is possible. This member does not store the request:
    /// after a restart it does not continue.
    pub fn promote_when_ready(self: &Arc<Self>, raft_client: &Arc<RaftClient>, id: MemberId) {
        let member = self.clone();
        let raft_client = raft_client.clone();
        tokio::spawn(async move {
            let mut stopping = member.lifecycle.stopping();
            tokio::select! {
                () = member.keep_promoting(&raft_client, id) => {}
                _ = stopping.wait_for(Option::is_some) => {}
            }
        });
    }

    async fn keep_promoting(&self, raft_client: &RaftClient, id: MemberId) {
        let mut logged = String::new();
        loop {
            tokio::time::sleep(PROMOTE_PAUSE).await;
            let cluster = self.state.get().cluster.get();
            let Some(learner) = cluster.member(id).filter(|member| member.is_learner) else {
                return;
            };
            // A learner that has never started has no log, and each attempt would cause a line in
            // the leader's log.
            if !membership::is_started(learner) {
                continue;
            }
            match self.member_promote(raft_client, id.0, None, None).await {
                Ok(_) => {
                    return tracing::info!(member = %id, "promoted a learner, as requested when it was added");
                }
                Err(error) if error.to_lines() != logged => {
                    tracing::info!(member = %id, %error, reason = error.reason(), "a learner cannot be promoted yet");
                    logged = error.to_lines();
                }
                Err(_) => {}
            }
        }
    }

    /// Answers `/members/promote/`, which followers send to their leader.
    pub(crate) async fn member_promote_here(
        &self,
        raft_client: &RaftClient,
        id: MemberId,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let rule = self.reconfig_checker.rule();
        self.change_here(raft_client, &Change::Promote(id), None, rule).await
    }

    /// Answers `/quorate/membership`, which Quorate followers send to their leader. Returns the
    /// body of the response; `None` if the request cannot be read.
    pub(crate) async fn answer_membership(
        &self,
        raft_client: &RaftClient,
        request: &[u8],
    ) -> Option<String> {
        let (change, expected, rule) = read_request(request)?;
        let rule = rule.unwrap_or(self.reconfig_checker.rule());
        let result = self.change_here(raft_client, &change, expected, rule).await;
        Some(write_response(result))
    }

    /// Tries the way that fits the current leader, until the change is decided or the request times
    /// out.
    async fn change(
        &self,
        raft_client: &RaftClient,
        change: &Change,
        expected: Option<Digest>,
        caller: Option<&Credentials>,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        if change.id() == MemberId(0) {
            return Err(api::Error::MemberNotFound);
        }
        if self.progress.leader() == 0 {
            self.reconfig_checker.etcd_would_refuse(change)?;
        }
        let began = Instant::now();
        let deadline = began + self.config.raft.request_timeout();
        let mut asked_etcd = false;
        // An etcd leader checks the permission for a promotion itself.
        let token = caller.and_then(Credentials::token);
        loop {
            let leader =
                self.wait_leader(deadline).await.map_err(|_| self.timeout_reason(began))?;
            if let Some(caller) = caller {
                self.require_root_at(raft_client, leader, caller).await?;
            }
            let result = if leader == self.id {
                let rule = self.reconfig_checker.rule();
                self.change_here(raft_client, change, expected, rule).await
            } else {
                match self.peers.program(leader, deadline).await {
                    Some(Program::Quorate) => {
                        self.change_at(raft_client, leader, change, expected, deadline).await
                    }
                    Some(Program::Etcd) => {
                        let result = self
                            .change_at_etcd(raft_client, leader, change, expected, token, deadline)
                            .await;
                        if is_done_already(change, &result, asked_etcd) {
                            return Ok(self.members_now());
                        }
                        asked_etcd = true;
                        result
                    }
                    None => Err(api::Error::NotLeader),
                }
            };
            match result {
                // Nothing was appended, so the change can be sent to the new leader.
                Err(api::Error::NotLeader) if Instant::now() + RETRY_PAUSE < deadline => {
                    mark!("membership change is retried at another leader");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(api::Error::NotLeader) => return Err(self.timeout_reason(began)),
                result => return result,
            }
        }
    }

    /// Decides the change if this member is the leader.
    async fn change_here(
        &self,
        raft_client: &RaftClient,
        change: &Change,
        expected: Option<Digest>,
        rule: Rule,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        if !self.progress.is_leader() {
            return Err(api::Error::NotLeader);
        }
        let result = self.check_and_append(raft_client, change, expected, rule).await;
        if matches!(change, Change::Promote(_)) {
            let stats = &self.stats;
            stats.count_promotion(result.as_ref().err());
        }
        result
    }

    async fn check_and_append(
        &self,
        raft_client: &RaftClient,
        change: &Change,
        expected: Option<Digest>,
        rule: Rule,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        self.wait_version().await?;
        if let Change::Promote(id) = change {
            self.wait_applied(raft_client).await?;
            self.learner_is_ready(*id, rule).await?;
            let deadline = Instant::now() + self.config.raft.request_timeout();
            self.reconfig_checker.wait_until_trusted(*id, rule, deadline).await;
        }
        let of_etcd = self.state.get().cluster.get().learners_max_of_etcd();
        let learners_max = of_etcd.min(self.config.cluster.max_learners);
        let propose = |terms| async move {
            let id = raft_client.next_id();
            let mut conf_change = change.to_conf_change_limited(0, learners_max);
            conf_change.id = id;
            let proposed = &self.reconfig_checker.proposed;
            proposed.insert((None, id), terms);
            let reply =
                raft_client.propose_conf_change_here(conf_change, expected.map(u64::from)).await;
            // Raft may have dropped the change before the check.
            proposed.take((None, id));
            reply.map(drop)
        };
        self.with_test(raft_client, change, rule, propose).await?;
        Ok(self.members_now())
    }

    /// Runs a check, and repeats it after a test of the members as long as it needs one.
    async fn with_test<Checked: Future<Output = Result<(), api::Error>>>(
        &self,
        raft_client: &RaftClient,
        change: &Change,
        rule: Rule,
        check: impl Fn(Terms) -> Checked,
    ) -> Result<(), api::Error> {
        let deadline = Instant::now() + self.config.raft.request_timeout();
        let mut tested = None;
        loop {
            let result = check(Terms { rule, tested }).await;
            if result != Err(untested()) {
                return result;
            }
            if Instant::now() >= deadline {
                return Err(api::Error::Timeout);
            }
            // Boxed, because the tasks of all client requests are as large as the largest.
            tested = Some(Box::pin(self.test_members(raft_client, change)).await?);
        }
    }

    /// Waits for the cluster version, which the first leader decides soon after its election. A
    /// joining member needs it. If a change came first and the cluster had no quorum until the new
    /// member starts, the version could never be decided.
    async fn wait_version(&self) -> Result<(), api::Error> {
        let deadline = Instant::now() + self.config.raft.request_timeout();
        while self.state.get().cluster.get().version().is_none() {
            if Instant::now() > deadline {
                return Err(api::Error::Timeout);
            }
            tokio::time::sleep(STATUS_PAUSE).await;
        }
        Ok(())
    }

    /// Sends the change to a leader that runs Quorate.
    async fn change_at(
        &self,
        raft_client: &RaftClient,
        leader: MemberId,
        change: &Change,
        expected: Option<Digest>,
        deadline: Instant,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let request = write_request(change, expected, self.reconfig_checker.rule());
        let response = self.peers.membership(leader, request, deadline).await?;
        let members = read_response(&response).unwrap_or_else(|| {
            tracing::warn!(%leader, "the leader's response to a membership request cannot be read");
            Err(api::Error::Timeout)
        })?;
        // The next request of the client may reach this member, and must find the change.
        let read = raft_client.linearizable_read();
        let _ = tokio::time::timeout(APPLIED_HERE_WITHIN, read).await;
        Ok(members)
    }

    /// Checks the change here and forwards it to an etcd leader, which appends every proposal of a
    /// follower.
    async fn change_at_etcd(
        &self,
        raft_client: &RaftClient,
        leader: MemberId,
        change: &Change,
        expected: Option<Digest>,
        token: Option<&str>,
        deadline: Instant,
    ) -> Result<Vec<MemberInfo>, api::Error> {
        let rule = self.reconfig_checker.rule();
        if rule != Rule::Off || expected.is_some() {
            raft_client.linearizable_read().await?;
            if let Change::Promote(id) = change {
                self.reconfig_checker.wait_until_trusted(*id, rule, deadline).await;
            }
            let check = |terms| {
                let checker = &self.reconfig_checker;
                std::future::ready(checker.check_as_follower(change, expected, &terms))
            };
            self.with_test(raft_client, change, rule, check).await?;
        }
        if let Change::Promote(id) = change {
            return match self.peers.promote(leader, *id, token, deadline).await {
                Err(
                    error @ (api::Error::LearnerNotReady
                    | api::Error::MemberNotFound
                    | api::Error::MemberNotLearner),
                ) => Err(error),
                Err(error) => {
                    tracing::debug!(%error, "requesting a promotion from the leader failed");
                    Err(api::Error::NotLeader)
                }
                Ok(members) => Ok(members),
            };
        }
        raft_client.propose_conf_change(change.to_conf_change(0)).await?;
        Ok(self.members_now())
    }

    /// As in etcd, a learner must be ready even if the strict check is disabled.
    async fn learner_is_ready(&self, id: MemberId, rule: Rule) -> Result<(), api::Error> {
        if self.state.get().cluster.get().member(id).is_none() {
            return Err(api::Error::MemberNotFound);
        }
        let mut status = self.progress.status();
        if ready_part(&status, self.id, id) < LEARNER_READY {
            // A learner that has just started is not in a status from the last tick.
            status = self.status_after(&status).await;
        }
        let ready = ready_part(&status, self.id, id);
        if ready < LEARNER_READY {
            let may_log = self.reconfig_checker.learner_not_ready();
            if let Some(suppressed) = may_log {
                tracing::error!(
                    member = %id, learner_ready_percent = ready,
                    ready_percent_threshold = LEARNER_READY,
                    replication = ?known(&status, id).map(|member| member.replication),
                    suppressed,
                    "rejecting promote learner: learner is not ready"
                );
            }
            if known(&status, id)
                .is_some_and(|learner| learner.replication == Replication::Replicate)
            {
                // It receives entries again, possibly after a snapshot from another leader.
                self.peer_diagnostics.catches_up(id);
            }
            let matched = |id| known(&status, id).map_or(0, |member| member.matched);
            let ours = matched(self.id);
            let matched = matched(id);
            return Err(self.why_not_ready(id, matched, ours, rule, may_log.is_some()));
        }
        Ok(())
    }

    /// Returns etcd's error, because clients stop retrying after any other. If something prevents
    /// the learner from catching up, the error contains it as the reason.
    fn why_not_ready(
        &self,
        id: MemberId,
        matched: u64,
        ours: u64,
        rule: Rule,
        may_log: bool,
    ) -> api::Error {
        let cluster = self.state.get().cluster.get();
        let started = cluster.member(id).is_some_and(membership::is_started);
        if rule != Rule::Strict || !(started || matched > 0) {
            return api::Error::LearnerNotReady;
        }
        let obstacle = self.peer_diagnostics.obstacle(id);
        let Some(why) = obstacle.or_else(|| self.peers.why_not_connected(id)) else {
            return api::Error::LearnerNotReady;
        };
        if may_log {
            tracing::warn!(member = %id, matched, ours, why, "a learner cannot catch up");
        }
        api::Error::LearnerNotReady.with_reason(format_args!(
            "the learner has entries up to {matched} of {ours} and cannot catch up: {why}"
        ))
    }

    /// Waits for the next status after `seen`, usually for at most one tick.
    async fn status_after(&self, seen: &Arc<Status>) -> Arc<Status> {
        let deadline = Instant::now() + STATUS_TICKS_MAX * self.config.raft.tick;
        loop {
            let status = self.progress.status();
            if !Arc::ptr_eq(&status, seen) || Instant::now() >= deadline {
                return status;
            }
            tokio::time::sleep(STATUS_PAUSE).await;
        }
    }

    fn members_now(&self) -> Vec<MemberInfo> {
        let cluster = self.state.get().cluster.get();
        cluster.members().cloned().collect()
    }
}

/// Whether an earlier attempt has promoted the learner. An etcd leader may do so without a
/// response, and replies to the next attempt that the member is not a learner.
fn is_done_already<T>(change: &Change, result: &Result<T, api::Error>, asked_before: bool) -> bool {
    asked_before
        && matches!(change, Change::Promote(_))
        && matches!(result, Err(error) if *error.without_reason() == api::Error::MemberNotLearner)
}

fn known(status: &Status, id: MemberId) -> Option<&MemberStatus> {
    status.members.iter().find(|member| member.id == id)
}

/// The part of the leader's log that the learner has, from 0 to 1.
fn ready_part(status: &Status, leader: MemberId, learner: MemberId) -> f64 {
    let matched = |id| known(status, id).map_or(0, |member| member.matched);
    matched(learner) as f64 / matched(leader).max(1) as f64
}

// The body of `POST /quorate/membership` is a conf change with the same fields as in the log, its
// condition, and the rule of the sender. The response has a gRPC status code: 0 with all members, or
// another one with the error's text.

fn write_request(change: &Change, expected: Option<Digest>, rule: Rule) -> String {
    let change = change.to_conf_change(0);
    let rule = match rule {
        Rule::Off => "off",
        Rule::Etcd => "etcd",
        Rule::Strict => "strict",
    };
    json!({
        "type": change.change_type,
        "member": change.node_id,
        "context": String::from_utf8_lossy(&change.context),
        "expected": expected.map(|digest| digest.to_string()),
        "rule": rule,
    })
    .to_string()
}

fn read_request(request: &[u8]) -> Option<(Change, Option<Digest>, Option<Rule>)> {
    let request: Value = serde_json::from_slice(request).ok()?;
    let change = ConfChange {
        id: 0,
        change_type: request["type"].as_i64()?.try_into().ok()?,
        node_id: request["member"].as_u64()?,
        context: request["context"].as_str()?.to_owned().into(),
    };
    let expected = match &request["expected"] {
        Value::Null => None,
        expected => Some(Digest::parse(expected.as_str()?)?),
    };
    // A later version may have more rules.
    let rule = match request["rule"].as_str()? {
        "off" => Some(Rule::Off),
        "etcd" => Some(Rule::Etcd),
        "strict" => Some(Rule::Strict),
        _ => None,
    };
    Some((Change::from_conf_change(&change).ok()?, expected, rule))
}

fn write_response(result: Result<Vec<MemberInfo>, api::Error>) -> String {
    match result {
        Ok(members) => {
            let members = json::encode_member_list(&members);
            format!("{{\"code\":0,\"members\":{members}}}")
        }
        Err(error) => {
            let code = error.code() as i32;
            let message = error.text();
            match error.reason() {
                Some(reason) => json!({ "code": code, "message": message, "reason": reason }),
                None => json!({ "code": code, "message": message }),
            }
            .to_string()
        }
    }
}

fn read_response(response: &[u8]) -> Option<Result<Vec<MemberInfo>, api::Error>> {
    let response: Value = serde_json::from_slice(response).ok()?;
    let code = response["code"].as_i64()?;
    if code == 0 {
        let members = response["members"].to_string();
        return Some(Ok(json::decode_member_list(members.as_bytes()).ok()?));
    }
    let error = match api::Error::from_text(response["message"].as_str()?) {
        // An error text of another version of Quorate. The client must see that the change was
        // rejected.
        api::Error::Other(text) if code == api::Code::FailedPrecondition as i64 => {
            api::Error::Refused(text)
        }
        error => error,
    };
    Some(Err(match response["reason"].as_str() {
        Some(reason) => error.with_reason(reason),
        None => error,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes() -> Vec<Change> {
        let urls = vec!["http://10.0.0.1:2380".to_owned()];
        let member = membership::new_member(urls.clone(), false, 1);
        let learner = membership::new_member(urls.clone(), true, 2);
        let id = MemberId(u64::MAX);
        vec![
            Change::Add(member),
            Change::AddLearner(learner),
            Change::Promote(id),
            Change::Remove(id),
            Change::Update { id, peer_urls: urls },
        ]
    }

    #[test]
    fn a_retried_promotion_may_already_be_done() {
        let voter = Err::<(), _>(api::Error::MemberNotLearner);
        for change in changes() {
            let promotes = matches!(change, Change::Promote(_));
            assert_eq!(is_done_already(&change, &voter, true), promotes);
            assert!(!is_done_already(&change, &voter, false));
            let refused = Err::<(), _>(api::Error::LearnerNotReady);
            assert!(!is_done_already(&change, &refused, true));
        }
    }

    #[test]
    fn requests_are_read_as_they_were_written() {
        let expected = Digest::parse("00ff00ff00ff00ff");
        for change in changes() {
            for expected in [None, expected] {
                for rule in [Rule::Off, Rule::Etcd, Rule::Strict] {
                    let request = write_request(&change, expected, rule);
                    let read = read_request(request.as_bytes());
                    assert_eq!(read, Some((change.clone(), expected, Some(rule))), "{request}");
                }
            }
        }
    }

    #[test]
    fn a_request_of_a_later_version_may_have_an_unknown_rule() {
        let request = br#"{"context":"","expected":null,"member":7,"rule":"new","type":1}"#;
        let read = read_request(request);
        assert_eq!(read, Some((Change::Remove(MemberId(7)), None, None)));
    }

    #[test]
    fn invalid_requests_are_rejected() {
        let whole = write_request(&changes()[0], Digest::parse("00ff00ff00ff00ff"), Rule::Strict);
        for end in 0..whole.len() {
            assert_eq!(read_request(&whole.as_bytes()[..end]), None);
        }
        for (from, to) in [
            ("\"type\":0", "\"type\":9"),
            ("\"type\":0", "\"type\":-1"),
            ("\"member\":", "\"member\":1"),
            ("00ff00ff00ff00ff", "00ff"),
            ("\"strict\"", "null"),
        ] {
            let bad = whole.replace(from, to);
            assert_ne!(bad, whole);
            assert_eq!(read_request(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn responses_keep_their_code_and_text() {
        let member = membership::new_member(vec!["http://a:1".to_owned()], true, 1);
        for result in [
            Ok(vec![member]),
            Err(api::Error::Unhealthy),
            Err(api::Error::LearnerNotReady.with_reason("it is down")),
            Err(api::Error::NotLeader),
            Err(api::Error::refused("no")),
            Err(api::Error::Other("something".into())),
        ] {
            let body = write_response(result.clone());
            assert_eq!(read_response(body.as_bytes()), Some(result), "{body}");
        }
        assert_eq!(read_response(b"404 page not found"), None);
        // A rejection with a text that this version does not know.
        let newer = br#"{"code":9,"message":"etcdserver: something new"}"#;
        let read = read_response(newer).and_then(Result::err).expect("an error");
        assert_eq!(read.code(), api::Code::FailedPrecondition);
        assert_eq!(read.text(), "etcdserver: something new");
    }
}
