//! TLS and auth of the compared clusters, set up as they are commonly used.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};
use api::authpb::{Permission, permission};
use api::etcdserverpb::{
    AuthEnableRequest, AuthEnableResponse, AuthRoleAddRequest, AuthRoleAddResponse,
    AuthRoleGrantPermissionRequest, AuthRoleGrantPermissionResponse, AuthStatusRequest,
    AuthStatusResponse, AuthUserAddRequest, AuthUserAddResponse, AuthUserGrantRoleRequest,
    AuthUserGrantRoleResponse,
};
use bench::load::{self, Access};
use client::Security;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose,
};

use super::control_plane::{API_SERVER, CONTROLLER_MANAGER};

/// Each mode has its own cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Plain,
    /// As `Plain`, for the gateway, the Lock service and many watchers.
    Services,
    /// TLS on both ports. Members have client certificates, clients have none.
    Tls,
    /// TLS on both ports, with client certificates.
    MutualTls,
    /// The clients log in as a user with a simple token and a role with one key range.
    Auth,
    /// As `Plain`, for the traffic of Kubernetes.
    Kubernetes,
    /// Each sync of a file is delayed.
    SlowDisk,
    /// As `Plain`, for a real API server.
    ControlPlane,
    /// As `Plain`, for etcd's `benchmark` tool.
    Benchmark,
    /// As `Kubernetes`, from etcd's Go client.
    GoKubernetes,
    /// As `GoKubernetes`, with a cluster for each load of a search.
    Capacity,
}

pub(super) const BENCHMARK: &str = "benchmark";
pub(super) const KUBE_TRAFFIC: &str = "kubetraffic";

/// The flags and the clients of a cluster.
pub(crate) struct Setup {
    mode: Mode,
    pub(crate) member_flags: Vec<String>,
    /// Flags for `quorate bench`.
    pub(crate) client_flags: Vec<String>,
    pub(crate) access: Access,
}

/// The certificates are used for one round.
const VALIDITY: Duration = Duration::from_secs(24 * 3600);

/// The user of the clients, and the name of its role.
const USER: &str = "bench";
/// The keys of all rows: the puts write keys that begin with a zero byte.
const KEYS: (&[u8], &[u8]) = (&[0], b"1");

impl Mode {
    pub(crate) const ALL: [Mode; 11] = [
        Mode::Plain,
        Mode::Services,
        Mode::Tls,
        Mode::MutualTls,
        Mode::Auth,
        Mode::Kubernetes,
        Mode::SlowDisk,
        Mode::ControlPlane,
        Mode::Benchmark,
        Mode::GoKubernetes,
        Mode::Capacity,
    ];

    /// The programs of `make tools` that its rows need, besides etcd.
    pub(super) fn tools(self) -> &'static [&'static str] {
        match self {
            Mode::ControlPlane => &[API_SERVER, CONTROLLER_MANAGER],
            Mode::Benchmark => &[BENCHMARK],
            Mode::GoKubernetes | Mode::Capacity => &[KUBE_TRAFFIC],
            _ => &[],
        }
    }

    pub(crate) fn has_tls(self) -> bool {
        matches!(self, Mode::Tls | Mode::MutualTls)
    }

    /// Writes the certificates to `dir`.
    pub(crate) fn set_up(self, dir: &Path) -> Result<Setup> {
        let mut setup = Setup {
            mode: self,
            member_flags: Vec::new(),
            client_flags: Vec::new(),
            access: Access::default(),
        };
        if self == Mode::Auth {
            // A login must not be a visible part of the load.
            setup.member_flags.push("--bcrypt-cost=4".to_owned());
        }
        if self.has_tls() {
            setup.use_certificates(dir)?;
        }
        Ok(setup)
    }
}

impl Setup {
    fn use_certificates(&mut self, dir: &Path) -> Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(dir)
            .with_context(|| format!("cannot create the directory {}", dir.display()))?;
        let authority = authority()?;
        let ca = dir.join("ca.pem");
        write(&ca, "CERTIFICATE", authority.der())?;
        let (cert, key) = issue(&authority, dir, "member")?;
        let flag = |name: &str, path: &Path| format!("--{name}={}", path.display());
        self.member_flags.extend([
            flag("cert-file", &cert),
            flag("key-file", &key),
            flag("peer-cert-file", &cert),
            flag("peer-key-file", &key),
            flag("peer-trusted-ca-file", &ca),
            "--peer-client-cert-auth".to_owned(),
        ]);
        self.client_flags.push(flag("cacert", &ca));
        let mut certificate = None;
        if self.mode == Mode::MutualTls {
            let (cert, key) = issue(&authority, dir, "client")?;
            self.member_flags
                .extend([flag("trusted-ca-file", &ca), "--client-cert-auth".to_owned()]);
            self.client_flags.extend([flag("cert", &cert), flag("key", &key)]);
            certificate = Some((cert, key));
        }
        let (cert, key) = certificate.unzip();
        self.access.target.security = Security::new(Some(ca), cert, key, false)?;
        Ok(())
    }

    /// Creates the user and enables auth, if this is [`Mode::Auth`].
    pub(crate) fn enable_auth(&mut self, endpoints: &[String]) -> Result<()> {
        if self.mode != Mode::Auth {
            return Ok(());
        }
        load::runtime()?.block_on(async {
            let mut members = load::connect(endpoints, &self.access, endpoints.len()).await?;
            let member = &mut members[0];
            for name in ["root", USER] {
                let add = AuthUserAddRequest {
                    name: name.to_owned(),
                    password: USER.to_owned(),
                    ..Default::default()
                };
                let _: AuthUserAddResponse =
                    member.unary("/etcdserverpb.Auth/UserAdd", &add).await?;
            }
            let role = AuthRoleAddRequest { name: USER.to_owned() };
            let _: AuthRoleAddResponse = member.unary("/etcdserverpb.Auth/RoleAdd", &role).await?;
            let grant = AuthRoleGrantPermissionRequest {
                name: USER.to_owned(),
                perm: Some(Permission {
                    perm_type: permission::Type::Readwrite.into(),
                    key: KEYS.0.into(),
                    range_end: KEYS.1.into(),
                }),
            };
            let _: AuthRoleGrantPermissionResponse =
                member.unary("/etcdserverpb.Auth/RoleGrantPermission", &grant).await?;
            for name in ["root", USER] {
                let grant =
                    AuthUserGrantRoleRequest { user: name.to_owned(), role: name.to_owned() };
                let _: AuthUserGrantRoleResponse =
                    member.unary("/etcdserverpb.Auth/UserGrantRole", &grant).await?;
            }
            let _: AuthEnableResponse =
                member.unary("/etcdserverpb.Auth/AuthEnable", &AuthEnableRequest {}).await?;
            for member in &mut members {
                // The response shows that this member has applied the request above.
                let _: AuthStatusResponse =
                    member.unary("/etcdserverpb.Auth/AuthStatus", &AuthStatusRequest {}).await?;
            }
            anyhow::Ok(())
        })?;
        let user = format!("{USER}:{USER}");
        self.client_flags.push(format!("--user={user}"));
        let flags = connect::Flags { user: Some(user), ..connect::Flags::default() };
        self.access = Access::of(&flags, &connect::Variables::default())?;
        Ok(())
    }
}

fn params(name: &str) -> Result<CertificateParams> {
    let hosts = vec!["127.0.0.1".to_owned(), "localhost".to_owned()];
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = SystemTime::now().into();
    params.not_after = (SystemTime::now() + VALIDITY).into();
    Ok(params)
}

fn authority() -> Result<CertifiedIssuer<'static, KeyPair>> {
    let mut params = params("quorate bench")?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(CertifiedIssuer::self_signed(params, KeyPair::generate()?)?)
}

/// Creates a certificate for servers and clients. Returns its file and that of its key.
fn issue(
    authority: &CertifiedIssuer<'static, KeyPair>,
    dir: &Path,
    name: &str,
) -> Result<(PathBuf, PathBuf)> {
    let mut params = params(name)?;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, authority)?;
    let cert_file = dir.join(format!("{name}.pem"));
    let key_file = dir.join(format!("{name}.key"));
    write(&cert_file, "CERTIFICATE", certificate.der())?;
    write(&key_file, "PRIVATE KEY", key.serialized_der())?;
    Ok((cert_file, key_file))
}

fn write(path: &Path, tag: &str, der: &[u8]) -> Result<()> {
    let text = pem::encode(&pem::Pem::new(tag, der));
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}
