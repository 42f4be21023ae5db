//! The connection to a member.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use api::etcdserverpb::{
    AuthenticateRequest, AuthenticateResponse, RangeRequest, RangeResponse, ResponseHeader,
    SnapshotRequest, SnapshotResponse,
};
use clap::Args;
use client::{Connection, Security};
use jiff::Timestamp;
use parking_lot::Mutex;

use crate::snapshot_file::{SnapshotFile, Written};
use crate::state::State;
use crate::wait;

/// Time for a connection or a small request. Then the next member is tried.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Time for the next message of a stream that is known to have one.
pub const STREAM_TIMEOUT: Duration = Duration::from_secs(60);

/// During a long call, the member must answer a small one within this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// An older token is replaced before the next call. By default, tokens last five minutes.
const TOKEN_AGE_MAX: Duration = Duration::from_secs(60);

const RANGE: &str = "/etcdserverpb.KV/Range";

/// How a command reaches a cluster.
#[derive(Debug, Args)]
#[group(id = "member_flags")]
pub struct Flags {
    /// Client URLs, separated by commas; the first member that has a quorum is used
    #[arg(long, value_name = "LIST", value_delimiter = ',', required = true)]
    endpoints: Vec<String>,
    /// Use only members of the cluster with this ID: 16 hexadecimal digits
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// A user with the role root, if auth is enabled and the certificate has no such user; its password
    /// is in --password-file or in ETCDCTL_PASSWORD
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    user: Option<String>,
    /// A file with exactly the password, which is read again for each login
    #[arg(long, value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    #[command(flatten)]
    tls: cli::TlsFlags,
}

/// It has no `Debug`, so that no token is printed.
struct Login {
    user: String,
    password_file: Option<PathBuf>,
    /// The last token, and when it was issued; `None` while auth is not enabled.
    token: Mutex<Option<(String, Instant)>>,
}

/// The endpoints, in the order in which they are tried.
pub struct Endpoints<'a> {
    flags: &'a Flags,
    /// The one after the last connection, whose member may be the cause of an error.
    next: usize,
}

/// A member that had a quorum when the connection was opened.
#[derive(Clone)]
pub struct Member {
    connection: Connection,
    login: Option<Arc<Login>>,
    pub endpoint: String,
    pub cluster_id: String,
}

impl<'a> Endpoints<'a> {
    /// Begins with the first endpoint.
    pub fn new(flags: &'a Flags) -> Self {
        Self { flags, next: 0 }
    }

    /// Connects to a member that has applied all acknowledged writes.
    pub fn connect(&mut self) -> Result<Member> {
        let (flags, tls) = (self.flags, self.flags.tls.clone());
        let security = Security::new(tls.cacert, tls.cert, tls.key, tls.insecure_skip_tls_verify)?;
        let mut errors = Vec::new();
        for _ in &flags.endpoints {
            let endpoint = &flags.endpoints[self.next];
            self.next = (self.next + 1) % flags.endpoints.len();
            match Member::open(endpoint, &security, flags) {
                Ok(member) => return Ok(member),
                Err(error) => errors.push(format!("{endpoint}: {error:#}")),
            }
        }
        let errors = errors.join("; ");
        if errors.contains("permission denied") || errors.contains("user name is empty") {
            bail!(
                "access is denied: {errors}; use --user or a certificate of a user with the role root"
            );
        }
        bail!("no member with a quorum can be reached: {errors}")
    }
}

impl Member {
    fn open(endpoint: &str, security: &Security, flags: &Flags) -> Result<Self> {
        let endpoint = security.endpoint(endpoint);
        let connection = within(CALL_TIMEOUT, Connection::open_with(&endpoint, security))?;
        let login = flags.user.clone().map(|user| Login {
            user,
            password_file: flags.password_file.clone(),
            token: Mutex::default(),
        });
        if let Some(login) = &login {
            login.renew(connection.clone())?;
        }
        let mut member = Self {
            connection,
            login: login.map(Arc::new),
            endpoint,
            cluster_id: String::new(),
        };
        let header = linearizable_read(&mut member.connection())?;
        member.cluster_id = format!("{:016x}", header.cluster_id);
        let (found, expected) = (&member.cluster_id, flags.cluster_id.as_ref());
        let expected = expected.unwrap_or(found);
        ensure!(
            found == expected,
            "it is a member of cluster {found}, expected {expected}"
        );
        Ok(member)
    }

    /// The connection for the next calls, with a recent token. This may block for a login.
    pub fn connection(&self) -> Connection {
        let mut connection = self.connection.clone();
        let Some(login) = &self.login else {
            return connection;
        };
        let is_old = login
            .token
            .lock()
            .iter()
            .any(|(_, at)| at.elapsed() > TOKEN_AGE_MAX);
        // If one of these fails, so does the next call, whose error the caller handles.
        if is_old {
            let _ = login.renew(connection.clone());
        }
        if let Some((token, _)) = &*login.token.lock() {
            let _ = connection.authorize(token);
        }
        connection
    }

    /// The current revision of the cluster.
    pub fn revision(&self) -> Result<i64> {
        Ok(linearizable_read(&mut self.connection())?.revision)
    }

    /// Writes the database of a snapshot to a file, and returns when it was taken. `advance` gets
    /// the bytes that have arrived, and all bytes.
    pub fn save_snapshot(
        &self,
        file: &Path,
        mut advance: impl FnMut(u64, u64),
    ) -> Result<(Timestamp, Written)> {
        let full = || {
            let directory = file.parent().unwrap_or(file).display();
            format!(
                "cannot write to the directory {directory}, which needs the size of the database"
            )
        };
        let mut connection = self.connection();
        let call = connection.exchange("/etcdserverpb.Maintenance/Snapshot");
        let mut stream = within(CALL_TIMEOUT, call)?;
        stream.send_last(&SnapshotRequest::default())?;
        let mut output = SnapshotFile::create(file)?;
        let (mut done, mut time) = (0, None);
        while let Some(message) =
            self.while_alive(STREAM_TIMEOUT, stream.next::<SnapshotResponse>())?
        {
            time.get_or_insert_with(Timestamp::now);
            output.write_all(&message.blob).with_context(full)?;
            done += message.blob.len() as u64;
            advance(done, done.saturating_add(message.remaining_bytes));
        }
        output.flush().with_context(full)?;
        let time = time.context("the member sent no snapshot")?;
        Ok((time, output.finish()?))
    }

    /// Reads all keys at a revision that this member has applied; `None` if it is compacted.
    pub fn state_at(&self, revision: i64) -> Result<Option<State>> {
        State::read(|key, limit| {
            let mut connection = self.connection();
            let mut request = RangeRequest {
                key,
                range_end: "\0".into(),
                limit,
                revision,
                serializable: true,
                ..RangeRequest::default()
            };
            let call = async {
                loop {
                    match connection.unary::<RangeResponse>(RANGE, &request).await {
                        Err(client::Error::Status { text, .. }) if text.contains("compacted") => {
                            return Ok(None);
                        }
                        // Large values follow small ones, and the member limits its responses.
                        Err(client::Error::Status { code, .. })
                            if code == api::Code::ResourceExhausted as u32 && request.limit > 1 =>
                        {
                            request.limit /= 2;
                        }
                        result => return result.map(|response| Some(response.kvs)),
                    }
                }
            };
            self.while_alive(STREAM_TIMEOUT, call)
        })
    }

    /// Waits for a call that may take long, but not for a member that has stopped to answer.
    pub fn while_alive<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, client::Error>>,
    ) -> Result<T> {
        let silence = async {
            let (mut connection, request) = (self.connection.clone(), small_read(true));
            loop {
                tokio::time::sleep(CALL_TIMEOUT).await;
                let probe = connection.unary::<RangeResponse>(RANGE, &request);
                if tokio::time::timeout(PROBE_TIMEOUT, probe).await.is_err() {
                    return client::Error::Broken(format!("{} does not answer", self.endpoint));
                }
            }
        };
        within(timeout, async {
            tokio::select! {
                biased;
                result = call => result,
                error = silence => Err(error),
            }
        })
    }
}

impl Login {
    fn renew(&self, mut connection: Connection) -> Result<()> {
        let variable = std::env::var("ETCDCTL_PASSWORD").ok();
        let (name, password) = match (&self.password_file, variable, self.user.split_once(':')) {
            (Some(file), ..) => {
                let password = std::fs::read_to_string(file);
                let unread = || format!("cannot read the password from {}", file.display());
                (self.user.as_str(), password.with_context(unread)?)
            }
            (None, Some(password), _) => (self.user.as_str(), password),
            (None, None, Some((name, password))) => (name, password.to_owned()),
            (None, None, None) => {
                bail!("--user needs a password: set ETCDCTL_PASSWORD, or pass --password-file")
            }
        };
        let name = name.to_owned();
        let request = AuthenticateRequest { name, password };
        let call = async {
            let path = "/etcdserverpb.Auth/Authenticate";
            match connection
                .unary::<AuthenticateResponse>(path, &request)
                .await
            {
                Err(client::Error::Status { text, .. }) if text.contains("not enabled") => Ok(None),
                response => Ok(Some((response?.token, Instant::now()))),
            }
        };
        *self.token.lock() = within(PROBE_TIMEOUT, call).context("the login has failed")?;
        Ok(())
    }
}

fn small_read(serializable: bool) -> RangeRequest {
    RangeRequest {
        key: "\0".into(),
        count_only: true,
        serializable,
        ..RangeRequest::default()
    }
}

fn linearizable_read(connection: &mut Connection) -> Result<ResponseHeader> {
    let request = small_read(false);
    let call = connection.unary::<RangeResponse>(RANGE, &request);
    within(CALL_TIMEOUT, call)?
        .header
        .context("the response has no header")
}

/// Waits for a call to a member.
pub fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, client::Error>>,
) -> Result<T> {
    let result = wait(tokio::time::timeout(timeout, call));
    Ok(result.map_err(|_| anyhow!("no response within {timeout:?}"))??)
}
