//! A client that runs in a Pod, writes all the time, and can verify its acknowledged writes.
//!
//! ```text
//! client write URL RUN     writes keys 1, 2, …, each until it is acknowledged; reports its progress every second
//! client check URL RUN N   reads the first N keys, and fails if one differs from what was written
//! client delete URL RUN N  deletes the first N keys, and prints the revision before that
//! client users URL         lists the users, which with auth only an administrator may
//! ```
//!
//! Any etcd client could write; this one also measures the longest time without an acknowledged
//! write, and counts the writes that fail. Like etcd's Go client, it waits for a connection until
//! the timeout of the write, and repeats a call that crossed the GOAWAY of a stopping member.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{
    AuthUserListRequest, AuthUserListResponse, AuthenticateRequest, AuthenticateResponse,
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use client::{Connection, Security};
use jiff::Timestamp;

/// Where the Pod has the Secret for clients, if the URL begins with `https`.
pub(crate) const TLS_PATH: &str = "/tls";

/// If this variable is set, the client logs in as root with its value.
pub(crate) const PASSWORD_VARIABLE: &str = "ROOT_PASSWORD";

/// Timeout of a write. One machine runs all nodes, so a healthy cluster can stall for a second.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout of one attempt to connect. The next attempt may lead to another member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of all reads of `check`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two writes. The load is small, so that it does not slow down the machine.
const PAUSE: Duration = Duration::from_millis(10);

/// Interval between two progress reports.
const REPORT: Duration = Duration::from_secs(1);

/// Keys per read of `check`.
const PAGE: i64 = 1000;

/// Marks the line of a failed write in the log.
pub(crate) const FAILED: &str = "failed:";

/// The results of all writes so far.
#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    acknowledged: u64,
    failed: u64,
    /// The failures between two acknowledged writes of different terms.
    failed_at_hand_over: u64,
    failed_since_acknowledged: u64,
    /// The term of the last acknowledged write.
    term: Option<u64>,
}

impl Counts {
    fn acknowledge(&mut self, term: u64) {
        self.acknowledged += 1;
        let failed = std::mem::take(&mut self.failed_since_acknowledged);
        if self.term.replace(term).is_some_and(|before| before != term) {
            self.failed_at_hand_over += failed;
        }
    }

    fn fail(&mut self) {
        self.failed += 1;
        self.failed_since_acknowledged += 1;
    }
}

/// `kube-cluster client …`
pub(crate) fn command(words: &[&str]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match words {
        ["write", url, run] => runtime.block_on(write(url, run)),
        ["check", url, run, count] => runtime.block_on(async {
            tokio::time::timeout(CHECK_TIMEOUT, check(url, run, count.parse()?)).await?
        }),
        ["delete", url, run, count] => runtime.block_on(delete(url, run, count.parse()?)),
        ["users", url] => runtime.block_on(users(url)),
        _ => bail!(
            "expected: client write URL RUN, client users URL, or client check|delete URL RUN N"
        ),
    }
}

fn key(run: &str, number: u64) -> String {
    format!("whole/{run}/{number:012}")
}

fn value(run: &str, number: u64) -> String {
    format!("{number} of {run} {}", "x".repeat(200))
}

/// Opens a new connection, which may lead to another member.
async fn connect(url: &str) -> Result<Connection> {
    let file = |name: &str| url.starts_with("https:").then(|| Path::new(TLS_PATH).join(name));
    let security = Security::new(file("ca.crt"), file("tls.crt"), file("tls.key"), false)?;
    let mut connection = Connection::open_with(&security.endpoint(url), &security).await?;
    if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
        let name = "root".to_owned();
        let request = AuthenticateRequest { name, password };
        let path = "/etcdserverpb.Auth/Authenticate";
        let login: AuthenticateResponse = connection.unary(path, &request).await?;
        connection.authorize(&login.token)?;
    }
    Ok(connection)
}

async fn until_connected(url: &str) -> Connection {
    loop {
        match tokio::time::timeout(CONNECT_TIMEOUT, connect(url)).await {
            Ok(Ok(connection)) => return connection,
            Ok(Err(error)) => eprintln!("{} connecting: {error:#}", Timestamp::now()),
            Err(_) => eprintln!("{} connecting: no response", Timestamp::now()),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns the connection, which is only used again after a success, and the raft term.
async fn put_on(
    open: Option<Connection>,
    url: &str,
    put: &PutRequest,
) -> Result<(Connection, u64)> {
    let mut open = open.filter(Connection::is_open);
    loop {
        let mut connection = match open.take() {
            Some(connection) => connection,
            None => until_connected(url).await,
        };
        let mut call = connection.exchange("/etcdserverpb.KV/Put").await?;
        call.send_last(put)?;
        let response = match call.next::<PutResponse>().await {
            // RFC 9113, 8.7: the member has not begun the call, so every gRPC client repeats it.
            Err(_) if call.is_refused() => continue,
            response => response?.context("the response has no message")?,
        };
        // The status of the call follows its message.
        call.next::<PutResponse>().await?;
        return Ok((connection, response.header.context("the response has no header")?.raft_term));
    }
}

async fn users(url: &str) -> Result<()> {
    let mut connection = connect(url).await?;
    let list: AuthUserListResponse =
        connection.unary("/etcdserverpb.Auth/UserList", &AuthUserListRequest {}).await?;
    println!("{:?}", list.users);
    Ok(())
}

async fn delete(url: &str, run: &str, count: u64) -> Result<()> {
    let request = DeleteRangeRequest {
        key: key(run, 1).into(),
        range_end: key(run, count + 1).into(),
        prev_kv: false,
    };
    let response: DeleteRangeResponse =
        connect(url).await?.unary("/etcdserverpb.KV/DeleteRange", &request).await?;
    ensure!(response.deleted.try_into() == Ok(count), "{} keys were deleted", response.deleted);
    println!("{}", response.header.context("the response has no header")?.revision - 1);
    Ok(())
}

async fn write(url: &str, run: &str) -> Result<()> {
    let mut connection = None;
    let mut last_ok = Instant::now();
    let mut longest = Duration::ZERO;
    let mut reported = Instant::now();
    let mut counts = Counts::default();
    loop {
        let number = counts.acknowledged;
        let put = PutRequest {
            key: key(run, number + 1).into(),
            value: value(run, number + 1).into(),
            ..Default::default()
        };
        let result = tokio::time::timeout(TIMEOUT, put_on(connection.take(), url, &put)).await;
        match result.unwrap_or_else(|_| bail!("no response within {TIMEOUT:?}")) {
            Ok((open, term)) => {
                connection = Some(open);
                counts.acknowledge(term);
                longest = longest.max(last_ok.elapsed());
                last_ok = Instant::now();
            }
            // Write the same key again until it is acknowledged.
            Err(error) => {
                counts.fail();
                eprintln!("{} {FAILED} {error:#}", Timestamp::now());
            }
        }
        if reported.elapsed() >= REPORT {
            reported = Instant::now();
            let out = longest.max(last_ok.elapsed());
            let Counts { acknowledged, failed, failed_at_hand_over, .. } = counts;
            println!(
                "acknowledged {acknowledged} failed {failed} at_hand_over {failed_at_hand_over} longest_gap_ms {}",
                out.as_millis()
            );
            longest = Duration::ZERO;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn check(url: &str, run: &str, count: u64) -> Result<()> {
    let mut connection = connect(url).await?;
    let mut seen = 0;
    while seen < count {
        let page: RangeResponse = connection
            .unary(
                "/etcdserverpb.KV/Range",
                &RangeRequest {
                    key: key(run, seen + 1).into(),
                    range_end: key(run, count + 1).into(),
                    limit: PAGE,
                    ..Default::default()
                },
            )
            .await
            .context("cannot read")?;
        ensure!(!page.kvs.is_empty(), "{} was acknowledged and does not exist", key(run, seen + 1));
        for pair in page.kvs {
            seen += 1;
            ensure!(
                pair.key == key(run, seen).as_bytes(),
                "{} was acknowledged and does not exist",
                key(run, seen)
            );
            ensure!(
                pair.value == value(run, seen).as_bytes(),
                "{} has another value than was written",
                key(run, seen)
            );
        }
    }
    println!("{seen} keys have the acknowledged values");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Counts;

    #[test]
    fn only_failures_between_two_terms_belong_to_a_hand_over() {
        let mut counts = Counts::default();
        for term in [None, Some(2), None, Some(2), None, None, Some(3), Some(4), None] {
            match term {
                Some(term) => counts.acknowledge(term),
                None => counts.fail(),
            }
        }
        assert_eq!((counts.acknowledged, counts.failed, counts.failed_at_hand_over), (4, 5, 2));
    }
}
