//! A client that runs in a Pod, writes all the time, and can verify its acknowledged writes.
//!
//! ```text
//! client write URL RUN    writes keys 1, 2, …, each until it is acknowledged; reports its progress every second
//! client check URL RUN N  reads the first N keys, and fails if one differs from what was written
//! client users URL        lists the users, which with auth only an administrator may
//! ```
//!
//! Any etcd client could write; this one also measures the longest time without an acknowledged
//! write.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use api::etcdserverpb::{
    AuthUserListRequest, AuthUserListResponse, AuthenticateRequest, AuthenticateResponse,
    PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use client::{Connection, Security};

/// Where the Pod has the Secret for clients, if the URL begins with `https`.
pub(crate) const TLS_PATH: &str = "/tls";

/// If this variable is set, the client logs in as root with its value.
pub(crate) const PASSWORD_VARIABLE: &str = "ROOT_PASSWORD";

/// Timeout of a call.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of all reads of `check`.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Pause between two writes. The load is small, so that it does not slow down the machine.
const PAUSE: Duration = Duration::from_millis(10);

/// Interval between two progress reports.
const REPORT: Duration = Duration::from_secs(1);

/// Keys per read of `check`.
const PAGE: i64 = 1000;

/// `kube-cluster client …`
pub(crate) fn command(words: &[&str]) -> Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match words {
        ["write", url, run] => runtime.block_on(write(url, run)),
        ["check", url, run, count] => runtime.block_on(async {
            tokio::time::timeout(CHECK_TIMEOUT, check(url, run, count.parse()?)).await?
        }),
        ["users", url] => runtime.block_on(users(url)),
        _ => bail!("expected: client write URL RUN, client users URL, or client check URL RUN N"),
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

/// Returns the connection, which is only used again after a success.
async fn put_on(open: Option<Connection>, url: &str, put: &PutRequest) -> Result<Connection> {
    let mut connection = match open {
        Some(connection) => connection,
        None => connect(url).await?,
    };
    let _: PutResponse = connection.unary("/etcdserverpb.KV/Put", put).await?;
    Ok(connection)
}

async fn users(url: &str) -> Result<()> {
    let mut connection = connect(url).await?;
    let list: AuthUserListResponse =
        connection.unary("/etcdserverpb.Auth/UserList", &AuthUserListRequest {}).await?;
    println!("{:?}", list.users);
    Ok(())
}

async fn write(url: &str, run: &str) -> Result<()> {
    let mut connection = None;
    let mut last_ok = Instant::now();
    let mut longest = Duration::ZERO;
    let mut reported = Instant::now();
    let mut number = 0;
    loop {
        let put = PutRequest {
            key: key(run, number + 1).into(),
            value: value(run, number + 1).into(),
            ..Default::default()
        };
        match tokio::time::timeout(TIMEOUT, put_on(connection.take(), url, &put)).await {
            Ok(Ok(open)) => {
                connection = Some(open);
                number += 1;
                longest = longest.max(last_ok.elapsed());
                last_ok = Instant::now();
            }
            // Write the same key again until it is acknowledged.
            Ok(Err(error)) => eprintln!("{error:#}"),
            Err(_) => eprintln!("no response within {TIMEOUT:?}"),
        }
        if reported.elapsed() >= REPORT {
            reported = Instant::now();
            let out = longest.max(last_ok.elapsed());
            println!("acknowledged {number} longest_gap_ms {}", out.as_millis());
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
