//! Calls to any member of a cluster, each with a time limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow};
use api::etcdserverpb as pb;
use client::{Connection, Error};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use prost::Message;

use crate::failure::{Cause, Failure, summarize};
use crate::link::Link;
use crate::login::has_tls;
use crate::target::{Target, within};

/// If a member has not returned the member list after this time, the next one is asked too. Other calls
/// may be expensive, and go to one member at a time, first to the one that has answered last.
const NEXT_MEMBER_AFTER: Duration = Duration::from_secs(1);

const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";

/// Limit for endpoints from member lists, which are data from the network.
const ENDPOINTS_MAX: usize = 64;

/// The endpoints of a cluster, and the connections to them. Clones share them.
#[derive(Clone)]
pub struct Session {
    pub target: Target,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    listed: Vec<String>,
    cluster_id: Option<u64>,
    links: BTreeMap<String, Link>,
    /// The endpoint that has answered last.
    preferred: Option<String>,
}

impl Session {
    /// Connects to nothing yet.
    pub fn new(target: Target) -> Session {
        Session { target, state: Arc::default() }
    }

    /// The given endpoints, then those of the last member list.
    pub fn endpoints(&self) -> Vec<String> {
        let mut all = self.target.endpoints.clone();
        for listed in &self.state.lock().listed {
            if !all.contains(listed) {
                all.push(listed.clone());
            }
        }
        all
    }

    /// Reads the member list, so that the session still works when the given endpoints are down.
    ///
    /// # Errors
    /// No endpoint returns it.
    pub async fn discover(&self) -> Result<()> {
        let request = pb::MemberListRequest::default();
        let (source, list): (_, pb::MemberListResponse) =
            self.call_any(MEMBER_LIST, &request).await?;
        self.target.add_members(&source, &list.members);
        self.state.lock().listed = self.listed(&list);
        let known = self.endpoints();
        let mut state = self.state.lock();
        state.cluster_id = list.header.map(|header| header.cluster_id);
        state.links.retain(|endpoint, _| known.contains(endpoint));
        Ok(())
    }

    /// Logs in at any given endpoint if a login is due, for a command that continues without it.
    /// [`Target::login_failure`] has the error. A failed login is not repeated here.
    pub async fn try_to_log_in(&self, limit: Duration) {
        let login = &self.target.login;
        if !login.is_due() {
            return;
        }
        // Members that hang must leave half of the time to the last one.
        let given = self.target.endpoints.clone();
        let head_start = limit / 2 / given.len().max(1) as u32;
        let log_in = |endpoint: String| async move {
            // An earlier connection may have ended, as when a restart has dropped the token.
            self.state.lock().links.remove(&endpoint);
            self.connect(&endpoint).await
        };
        let first = async { Ok(self.first(given, Some(head_start), log_in).await) };
        if let Err(late) = within(limit, first).await {
            login.fail(Failure::new("", &late));
        }
    }

    /// Calls the first endpoint that answers, and returns it too.
    ///
    /// # Errors
    /// All fail, or one with an error that all would return.
    pub async fn call_any<R: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<(String, R)> {
        let head_start = (path == MEMBER_LIST).then_some(NEXT_MEMBER_AFTER);
        let call = |endpoint: String| async move { self.call(&endpoint, path, request).await };
        let first = self.first(self.endpoints(), head_start, call).await;
        first.map_err(|failures| anyhow!(summarize(&failures).join("; ")))
    }

    /// A unary call. It is repeated once if the connection or the token was too old.
    ///
    /// # Errors
    /// The call fails or takes too long.
    pub async fn call<R: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Error> {
        self.on_link(endpoint, |link| async move { link.unary(path, request).await }).await
    }

    /// As [`Session::call`], for an endpoint that may be a learner, which serves no login: the token
    /// is renewed at any given endpoint.
    ///
    /// # Errors
    /// The call fails or takes too long.
    pub async fn call_with_token<R: Message + Default>(
        &self,
        endpoint: &str,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R, Error> {
        let target = &self.target;
        let call = |link: Link| async move { link.without_login()?.unary(path, request).await };
        match self.on_link(endpoint, call).await {
            Err(error) if target.expire_token(target.failure(endpoint, &error).cause) => {}
            result => return result,
        }
        self.try_to_log_in(target.command_timeout).await;
        self.on_link(endpoint, call).await
    }

    /// Limits the time of a call, and repeats it once if the connection was too old.
    async fn on_link<R, F: Future<Output = Result<R, Error>>>(
        &self,
        endpoint: &str,
        call: impl Fn(Link) -> F,
    ) -> Result<R, Error> {
        let mut is_old = self.state.lock().links.contains_key(endpoint);
        loop {
            let link = self.link(endpoint).await?;
            match within(self.target.command_timeout, call(link)).await {
                Err(error) if error.is_broken() => {
                    self.state.lock().links.remove(endpoint);
                    if !is_old || Cause::of(&error) == Cause::Timeout {
                        return Err(error);
                    }
                    is_old = false;
                }
                result => return result,
            }
        }
    }

    /// A connection on which the user is logged in, for a stream. The caller limits the time.
    ///
    /// # Errors
    /// The member is down, or rejects the password.
    pub async fn connect(&self, endpoint: &str) -> Result<Connection, Error> {
        self.link(endpoint).await?.authorized().await
    }

    /// Tries one endpoint after the other. With a head start, the next one is tried after that time
    /// even if there is no result yet.
    async fn first<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut endpoints: Vec<String>,
        head_start: Option<Duration>,
        call: impl Fn(String) -> F,
    ) -> Result<(String, T), Vec<Failure>> {
        let preferred = self.state.lock().preferred.clone();
        endpoints.sort_by_key(|endpoint| Some(endpoint) != preferred.as_ref());
        let mut untried = endpoints.into_iter();
        let mut calls = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            if let Some(endpoint) = untried.next() {
                let result = call(endpoint.clone());
                calls.push(async move { (endpoint, result.await) });
            }
            let next = match head_start {
                Some(time) if untried.len() > 0 => tokio::time::timeout(time, calls.next()).await,
                _ => Ok(calls.next().await),
            };
            match next {
                Ok(Some((endpoint, Ok(response)))) => {
                    self.state.lock().preferred = Some(endpoint.clone());
                    return Ok((endpoint, response));
                }
                Ok(Some((endpoint, Err(error)))) => {
                    let failure = self.target.failure(&endpoint, &error);
                    if failure.cause.is_final() {
                        return Err(vec![failure]);
                    }
                    failures.push(failure);
                }
                Ok(None) => return Err(failures),
                Err(_) => {}
            }
        }
    }

    async fn link(&self, endpoint: &str) -> Result<Link, Error> {
        let open = self.state.lock().links.get(endpoint).cloned();
        if let Some(link) = open {
            return Ok(link);
        }
        let link = self.target.open(endpoint).await?;
        within(self.target.command_timeout, self.check_cluster(&link)).await?;
        // The next call repeats a proof that has failed, since a member that starts has no metrics yet.
        if link.is_trusted || !self.target.login.is_needed() {
            self.state.lock().links.insert(endpoint.to_owned(), link.clone());
        }
        Ok(link)
    }

    /// Behind a tunnel, the address that a member advertises may be that of another cluster.
    async fn check_cluster(&self, link: &Link) -> Result<(), Error> {
        let endpoint = &link.endpoint;
        let expected = self.state.lock().cluster_id;
        let Some(expected) = expected.filter(|_| !self.target.endpoints.contains(endpoint)) else {
            return Ok(());
        };
        let request = pb::MemberListRequest::default();
        let list: pb::MemberListResponse = link.unary(MEMBER_LIST, &request).await?;
        match list.header.unwrap_or_default().cluster_id {
            seen if seen == expected => Ok(()),
            seen => Err(Error::Broken(format!(
                "a member advertises {endpoint}, but that is cluster {seen:x}, expected {expected:x}; name each member in --endpoints"
            ))),
        }
    }

    /// An endpoint of each member. If the user has asked for TLS, no credential is sent without it.
    fn listed(&self, list: &pb::MemberListResponse) -> Vec<String> {
        let target = &self.target;
        // The only member has answered at a given endpoint, and its URL may get no token.
        if list.members.len() == 1 && target.login.token().is_some() {
            return Vec::new();
        }
        let needs_tls = target.endpoints.iter().any(|given| has_tls(given));
        let endpoint = |member: &pb::Member| {
            let urls = member.client_urls.iter();
            let mut all = urls.map(|url| target.security.endpoint(url));
            all.find(|endpoint| !needs_tls || has_tls(endpoint))
        };
        list.members.iter().filter_map(endpoint).take(ENDPOINTS_MAX).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Defaults, Flags, Variables};

    #[test]
    fn after_an_endpoint_with_tls_none_without_it_is_used() {
        let member = |urls: &[&str]| pb::Member {
            client_urls: urls.iter().map(|url| (*url).to_owned()).collect(),
            ..Default::default()
        };
        let list = pb::MemberListResponse {
            members: vec![member(&["http://a:1"]), member(&["http://b:1", "https://b:2"])],
            ..Default::default()
        };
        let listed = |given: &str| {
            let flags = Flags { endpoints: vec![given.to_owned()], ..Flags::default() };
            let defaults = Defaults::with_timeout(Duration::MAX);
            Session::new(flags.resolve(&Variables::default(), defaults).unwrap()).listed(&list)
        };
        assert_eq!(listed("a:1"), ["a:1", "b:1"]);
        assert_eq!(listed("https://b:2"), ["https://b:2"]);
    }
}
