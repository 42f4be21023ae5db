//! Handshakes between an acceptor and a connector, with generated certificates.

mod go;

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream as StdStream};
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use testkit::pki::{Authority, Files, Request};
use tls::{
    Aborted, Acceptor, Address, AllowedNames, Connector, Endpoint, KeyPairFiles, Port, Protocols,
    Settings, Socket, Version, Versions,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

fn pair(files: &Files) -> Option<KeyPairFiles> {
    Some(KeyPairFiles { cert: files.cert.clone(), key: files.key.clone() })
}

/// The server's view of a connection.
#[derive(Debug, PartialEq)]
enum Outcome {
    Opened(Option<String>),
    Rejected,
}

/// A server that echoes four bytes on each connection.
struct Server {
    address: SocketAddr,
    seen: mpsc::Receiver<Outcome>,
}

fn serve(port: Port) -> Server {
    let std = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    // With std's backlog of 128, the kernel drops connections of a burst, each for a second.
    let backlog = socket2::SockRef::from(&std).listen(i32::MAX);
    backlog.expect("a longer backlog");
    let address = std.local_addr().expect("a bound socket");
    let (report, seen) = mpsc::channel();
    std::thread::spawn(move || {
        runtime().block_on(async {
            let listener = tls::Listener::from_std(std).expect("a listener");
            let listener = listener.with_port(port).serve().expect("a listener");
            while let Ok((socket, remote)) = listener.accept().await {
                let port = listener.port.clone();
                let report = report.clone();
                tokio::spawn(async move {
                    let opened = port.open(socket, remote, |socket: Socket| socket).await;
                    let Some(mut opened) = opened else {
                        return report.send(Outcome::Rejected);
                    };
                    let name = opened.common_name.as_deref().map(str::to_owned);
                    let sent = report.send(Outcome::Opened(name));
                    let mut bytes = [0; 4];
                    if opened.stream.read_exact(&mut bytes).await.is_ok() {
                        let _ = opened.stream.write_all(&bytes).await;
                        let _ = opened.stream.flush().await;
                    }
                    sent
                });
            }
        });
    });
    Server { address, seen }
}

fn runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().expect("a runtime")
}

fn tls_port(settings: &Settings) -> Port {
    let acceptor = Acceptor::new(settings, Protocols::Both).expect("valid settings");
    Port::new(Endpoint::Client, false, Some(acceptor))
}

/// Connects, and sends four bytes that must return.
fn echo(address: SocketAddr, settings: &Settings) -> Result<(), String> {
    let connector = Connector::new(settings.clone(), Protocols::Both);
    runtime().block_on(async {
        let socket = TcpStream::connect(address).await.expect("it listens");
        let stream = connector.connect("127.0.0.1", socket).await;
        let mut stream = stream.map_err(|error| error.to_string())?;
        let exchange = async {
            stream.write_all(b"ping").await?;
            stream.flush().await?;
            let mut bytes = [0; 4];
            stream.read_exact(&mut bytes).await?;
            assert_eq!(&bytes, b"ping");
            std::io::Result::Ok(())
        };
        // With TLS 1.3 a client learns only now that its certificate was rejected.
        exchange.await.map_err(|error| error.to_string())
    })
}

struct Fixture {
    dir: tempfile::TempDir,
    ca: Authority,
    server: Files,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().expect("a directory");
    let ca = Authority::new(dir.path(), "ca");
    let server = ca.issue(&Request { file: "server", ..Request::default() });
    Fixture { dir, ca, server }
}

impl Fixture {
    /// Mutual TLS.
    fn server(&self) -> Settings {
        Settings {
            certificate: pair(&self.server),
            client_cert_auth: true,
            trusted_ca_file: Some(self.ca.cert.clone()),
            ..Settings::default()
        }
    }

    fn client(&self, files: &Files) -> Settings {
        Settings {
            certificate: pair(files),
            trusted_ca_file: Some(self.ca.cert.clone()),
            ..Settings::default()
        }
    }

    fn issue(&self, common_name: &str, serial: u64) -> Files {
        self.ca.issue(&Request { file: common_name, common_name, serial, ..Request::default() })
    }
}

#[test]
fn a_client_is_identified_by_its_verified_certificate() {
    let all = fixture();
    let server = serve(tls_port(&all.server()));
    let client = all.issue("alice", 2);
    assert_eq!(echo(server.address, &all.client(&client)), Ok(()));
    let seen = server.seen.recv().expect("a connection");
    assert_eq!(seen, Outcome::Opened(Some("alice".to_owned())));

    let without = Settings { certificate: None, ..all.client(&client) };
    let error = echo(server.address, &without).expect_err("no certificate");
    assert_eq!(error, "remote error: tls: certificate required");
    assert_eq!(server.seen.recv(), Ok(Outcome::Rejected));

    let other = tempfile::tempdir().expect("a directory");
    let other = Authority::new(other.path(), "other").issue(&Request::default());
    let error = echo(server.address, &all.client(&other)).expect_err("another authority");
    assert_eq!(error, "remote error: tls: unknown certificate authority");
    assert_eq!(server.seen.recv(), Ok(Outcome::Rejected));

    let expired = all.ca.issue(&Request { file: "expired", expired: true, ..Request::default() });
    let error = echo(server.address, &all.client(&expired)).expect_err("it has expired");
    assert_eq!(error, "remote error: tls: expired certificate");
}

#[test]
fn a_server_is_verified_with_the_words_of_go() {
    let all = fixture();
    let client = all.issue("alice", 2);
    let server = |request: Request<'_>| {
        let settings =
            Settings { certificate: pair(&all.ca.issue(&request)), ..Settings::default() };
        serve(tls_port(&settings)).address
    };
    let elsewhere = server(Request {
        file: "elsewhere",
        hosts: &["10.0.0.1", "a.example"],
        ..Request::default()
    });
    assert_eq!(
        echo(elsewhere, &all.client(&client)).expect_err("another host"),
        "tls: failed to verify certificate: x509: certificate is valid for 10.0.0.1, a.example, not 127.0.0.1"
    );
    let expired = server(Request { file: "old", expired: true, ..Request::default() });
    let error = echo(expired, &all.client(&client)).expect_err("it has expired");
    assert!(error.contains("x509: certificate has expired or is not yet valid"), "{error}");
    for (name, accepted) in [("a.example", true), ("b.example", false)] {
        let named = Settings { server_name: Some(name.to_owned()), ..all.client(&client) };
        assert_eq!(echo(elsewhere, &named).is_ok(), accepted, "{name}");
    }
    let skip = Settings { skip_server_verification: true, ..Settings::default() };
    assert_eq!(echo(elsewhere, &skip), Ok(()));
    let other = Settings { trusted_ca_file: Some(all.server.cert.clone()), ..Settings::default() };
    assert_eq!(
        echo(elsewhere, &other).expect_err("another authority"),
        "tls: failed to verify certificate: x509: certificate signed by unknown authority"
    );
    // A server's own certificate may be trusted directly.
    let settings = Settings { certificate: pair(&all.server), ..Settings::default() };
    assert_eq!(echo(serve(tls_port(&settings)).address, &other), Ok(()));
}

#[test]
fn names_and_the_revocation_list_restrict_clients() {
    let all = fixture();
    let alice = all.issue("alice", 2);
    let bob = all.issue("bob", 0xfe_dcba);
    let crl = all.dir.path().join("crl");
    all.ca.revoke(&crl, &[]);
    let revoking = serve(tls_port(&Settings { crl_file: Some(crl.clone()), ..all.server() }));
    assert_eq!(echo(revoking.address, &all.client(&bob)), Ok(()));
    all.ca.revoke(&crl, &[7, 0xfe_dcba]);
    assert!(echo(revoking.address, &all.client(&bob)).is_err());
    assert_eq!(echo(revoking.address, &all.client(&alice)), Ok(()));
    // An invalid replacement does not readmit it.
    std::fs::write(&crl, "half").expect("a file");
    assert!(echo(revoking.address, &all.client(&bob)).is_err());
    assert_eq!(echo(revoking.address, &all.client(&alice)), Ok(()));

    for allowed_names in [
        AllowedNames::CommonNames(vec!["x".to_owned(), "alice".to_owned()]),
        AllowedNames::Hostnames(vec!["alice.example".to_owned()]),
    ] {
        let named = all.ca.issue(&Request {
            file: "named",
            common_name: "alice",
            hosts: &["alice.example"],
            ..Request::default()
        });
        let server = serve(tls_port(&Settings { allowed_names, ..all.server() }));
        assert_eq!(echo(server.address, &all.client(&named)), Ok(()));
        let error = echo(server.address, &all.client(&bob)).expect_err("another name");
        assert_eq!(error, "remote error: tls: bad certificate");
    }
}

#[test]
fn the_address_of_a_peer_must_be_in_its_certificate() {
    let all = fixture();
    let server = serve(tls_port(&Settings { check_client_address: true, ..all.server() }));
    for (hosts, accepted) in [
        (&["127.0.0.1"][..], true),
        (&["localhost"], true),
        (&["10.0.0.1", "localhost"], true),
        (&[], true),
        (&["10.0.0.1"], false),
        (&["nowhere.invalid"], false),
    ] {
        let files = all.ca.issue(&Request { hosts, ..Request::default() });
        let result = echo(server.address, &all.client(&files));
        assert_eq!(result.is_ok(), accepted, "{hosts:?}: {result:?}");
    }
}

#[test]
fn replaced_files_are_used_for_new_connections() {
    let all = fixture();
    let server = serve(tls_port(&all.server()));
    let client = all.client(&all.issue("alice", 2));
    assert_eq!(echo(server.address, &client), Ok(()));
    // The key without its certificate: the previous pair stays in use.
    let new = all.ca.issue(&Request { file: "new", hosts: &["127.0.0.2"], ..Request::default() });
    std::fs::rename(&new.key, &all.server.key).expect("replaced");
    assert_eq!(echo(server.address, &client), Ok(()));
    std::fs::rename(&new.cert, &all.server.cert).expect("replaced");
    let error = echo(server.address, &client).expect_err("the new certificate");
    assert!(error.contains("valid for 127.0.0.2"), "{error}");
    // Another authority for clients.
    let other = tempfile::tempdir().expect("a directory");
    let other = Authority::new(other.path(), "other");
    std::fs::copy(&other.cert, &all.ca.cert).expect("replaced");
    let client = Settings {
        certificate: pair(&other.issue(&Request::default())),
        skip_server_verification: true,
        ..Settings::default()
    };
    assert_eq!(echo(server.address, &client), Ok(()));
}

#[test]
fn a_client_with_the_wrong_protocol_gets_an_answer() {
    let all = fixture();
    let secure = serve(tls_port(&all.server()));
    let plain = serve(Port::plain(Endpoint::Client));
    let answer = |request: &[u8]| {
        let mut socket = StdStream::connect(secure.address).expect("it listens");
        socket.write_all(request).expect("sent");
        let mut answer = Vec::new();
        socket.read_to_end(&mut answer).expect("an answer");
        String::from_utf8_lossy(&answer).into_owned()
    };
    for request in
        [&b"GET /health HTTP/1.1\r\nHost: a\r\n\r\n"[..], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"]
    {
        let answer = answer(request);
        assert!(answer.starts_with("HTTP/1.1 400 "), "{answer}");
        assert!(answer.ends_with("Client sent an HTTP request to an HTTPS server.\n"));
    }
    let error = echo(plain.address, &Settings::default()).expect_err("a plain port");
    assert_eq!(error, "tls: first record does not look like a TLS handshake");
    assert_eq!(plain.seen.recv(), Ok(Outcome::Rejected));
}

#[test]
fn one_port_can_serve_both_protocols() {
    let all = fixture();
    let acceptor = Acceptor::new(&all.server(), Protocols::Both).expect("valid settings");
    let server = serve(Port::new(Endpoint::Client, true, Some(acceptor)));
    let client = all.client(&all.issue("alice", 2));
    assert_eq!(echo(server.address, &client), Ok(()));
    let mut socket = StdStream::connect(server.address).expect("it listens");
    socket.write_all(b"ping").expect("sent");
    let mut bytes = [0; 4];
    socket.read_exact(&mut bytes).expect("an echo");
    assert_eq!(&bytes, b"ping");
}

/// Half handshakes beyond the limit displace the oldest ones, and a client is served meanwhile.
#[test]
fn unfinished_handshakes_do_not_keep_clients_out() {
    const MORE_THAN_THE_LIMIT: usize = 1500;
    let all = fixture();
    let server = serve(tls_port(&all.server()));
    let half = |_| {
        let mut socket = StdStream::connect(server.address).expect("it listens");
        // The beginning of a ClientHello.
        let sent = socket.write_all(&[0x16, 3, 1, 2, 0, 1, 0]);
        sent.expect("the bytes are sent");
        socket
    };
    let held: Vec<StdStream> = (0..MORE_THAN_THE_LIMIT).map(half).collect();
    let client = all.client(&all.issue("alice", 2));
    assert_eq!(echo(server.address, &client), Ok(()));
    // The first one was closed, and not for its timeout.
    let mut first = &held[0];
    let timeout = Duration::from_secs(5);
    first.set_read_timeout(Some(timeout)).expect("a timeout");
    let read = first.read(&mut [0]).map_err(|error| error.kind());
    assert!(matches!(read, Ok(0) | Err(ErrorKind::ConnectionReset)), "{read:?}");
    let displaced = tls::aborted_handshakes(Endpoint::Client, Aborted::Limit);
    assert!(displaced >= (MORE_THAN_THE_LIMIT - tls::sockets_max()) as u64, "{displaced}");
}

#[test]
fn a_generated_certificate_is_stored_and_used_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let folder = dir.path().join("fixtures/client");
    let hosts = ["127.0.0.1".to_owned(), "localhost".to_owned()];
    assert!(tls::self_signed(&folder, &hosts, 0).is_err());
    let files = tls::self_signed(&folder, &hosts, 1).expect("generated");
    let certificate = std::fs::read(&files.cert).expect("a file");
    assert_eq!(tls::self_signed(&folder, &hosts, 1), Ok(files.clone()));
    assert_eq!(std::fs::read(&files.cert).expect("a file"), certificate);
    let server =
        serve(tls_port(&Settings { certificate: Some(files.clone()), ..Settings::default() }));
    let client = Settings { trusted_ca_file: Some(files.cert), ..Settings::default() };
    assert_eq!(echo(server.address, &client), Ok(()));
}

/// etcd generates keys with the curve P-521, which ring lacks.
#[test]
fn the_certificates_that_etcd_generates_can_be_used() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/etcd-auto-tls");
    let files = KeyPairFiles { cert: folder.join("cert.pem"), key: folder.join("key.pem") };
    let settings = Settings {
        certificate: Some(files),
        skip_server_verification: true,
        ..Settings::default()
    };
    let server = serve(tls_port(&settings));
    assert_eq!(echo(server.address, &settings), Ok(()));
}

fn accepted_by_etcd(name: &str) -> Settings {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/accepted-by-etcd");
    let file = folder.join(name);
    Settings {
        certificate: Some(KeyPairFiles { cert: file.clone(), key: file }),
        trusted_ca_file: Some(folder.join("authorities.pem")),
        ..Settings::default()
    }
}

#[test]
fn a_certificate_may_be_signed_with_any_curve_and_hash() {
    for name in ["p256-sha512", "p384-sha512", "p521-sha256", "p521-sha384"] {
        let settings = accepted_by_etcd(&format!("{name}.pem"));
        let server = serve(tls_port(&settings));
        assert_eq!(echo(server.address, &settings), Ok(()), "{name}");
    }
}

#[test]
fn certificates_of_version_1_and_of_authorities_can_be_used() {
    let old = "version-1.pem";
    let authority = "ca-true.pem";
    let server = serve(tls_port(&accepted_by_etcd(authority)));
    for version in [Version::Tls12, Version::Tls13] {
        for client in [old, authority] {
            let client = Settings {
                versions: Versions { min: version, max: version },
                ..accepted_by_etcd(client)
            };
            assert_eq!(echo(server.address, &client), Ok(()), "{client:?}");
        }
    }
    // A certificate of version 1 has no names, so a server with it is never verified.
    let server = serve(tls_port(&accepted_by_etcd(old)));
    let client = accepted_by_etcd(authority);
    assert_eq!(
        echo(server.address, &client).expect_err("no names"),
        "tls: failed to verify certificate: x509: certificate is not valid for any names, but wanted to match 127.0.0.1"
    );
    let skip = Settings { skip_server_verification: true, ..client };
    assert_eq!(echo(server.address, &skip), Ok(()));
}

/// A forged certificate for the user root, from issuers that are in the trusted file or look like one.
#[test]
fn an_authority_with_the_same_name_or_without_the_right_to_sign_is_rejected() {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
    use rcgen::{ExtendedKeyUsagePurpose, KeyUsagePurpose};

    type Change = fn(&mut CertificateParams);
    let all = fixture();
    let pem = |label: &str, der: &[u8]| pem::encode(&pem::Pem::new(label, der));
    let authority = |change: Change| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "issuer");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        CertifiedIssuer::self_signed(params, key).expect("an authority")
    };
    let is_accepted = |issuer: &CertifiedIssuer<'_, KeyPair>, trusted: &[u8]| {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "root");
        let certificate = params.signed_by(&key, issuer).expect("a certificate");
        let [cert, trusted_file] =
            ["forged.pem", "trusted.pem"].map(|name| all.dir.path().join(name));
        let both =
            pem("CERTIFICATE", certificate.der()) + &pem("PRIVATE KEY", key.serialized_der());
        std::fs::write(&cert, both).expect("a file");
        std::fs::write(&trusted_file, pem("CERTIFICATE", trusted)).expect("a file");
        let server =
            serve(tls_port(&Settings { trusted_ca_file: Some(trusted_file), ..all.server() }));
        let key = cert.clone();
        echo(server.address, &all.client(&Files { cert, key })).is_ok()
    };
    let genuine = authority(|_| {});
    assert!(is_accepted(&genuine, genuine.der()));
    assert!(!is_accepted(&authority(|_| {}), genuine.der()));
    let changes: [(&str, Change); 5] = [
        ("CA:FALSE", |params| params.is_ca = IsCa::ExplicitNoCa),
        ("no basic constraints", |params| params.is_ca = IsCa::NoCa),
        ("expired", |params| params.not_after = rcgen::date_time_ymd(2020, 1, 1)),
        ("no keyCertSign", |params| params.key_usages = vec![KeyUsagePurpose::CrlSign]),
        ("only for servers", |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        }),
    ];
    for (name, change) in changes {
        let issuer = authority(change);
        assert!(!is_accepted(&issuer, issuer.der()), "{name}");
    }
}

#[test]
fn an_rsa_key_may_have_8192_bits() {
    let settings = accepted_by_etcd("rsa-8192.pem");
    let server = serve(tls_port(&settings));
    let client = accepted_by_etcd("ca-true.pem");
    assert_eq!(echo(server.address, &client), Ok(()));
}

#[test]
fn a_key_that_is_too_short_is_an_error_at_the_start() {
    let settings = accepted_by_etcd("rsa-1024.pem");
    let error = Acceptor::new(&settings, Protocols::Both).expect_err("too short");
    let part = "the RSA key has 1024 bits, and 2048 to 8192 are supported: create a certificate with such a key";
    assert!(error.to_string().contains(part), "{error}");
    // Also if it is only used for dialling.
    let dialling = Settings {
        client_certificate: settings.certificate,
        trusted_ca_file: None,
        ..accepted_by_etcd("ca-true.pem")
    };
    let error = Acceptor::new(&dialling, Protocols::Both).expect_err("too short");
    assert!(error.to_string().contains(part), "{error}");
    let connector = Connector::new(dialling, Protocols::Http1);
    let error = connector.check().expect_err("too short");
    assert!(error.to_string().contains(part), "{error}");
}

#[test]
fn invalid_files_are_named_without_their_content() {
    let all = fixture();
    let other = all.issue("other", 2);
    let text = |settings: &Settings| {
        let error = Acceptor::new(settings, Protocols::Both).expect_err("invalid");
        error.to_string()
    };
    let with = |cert: &Path, key: &Path| Settings {
        certificate: Some(KeyPairFiles { cert: cert.to_owned(), key: key.to_owned() }),
        ..Settings::default()
    };
    let mismatch = text(&with(&all.server.cert, &other.key));
    assert!(mismatch.starts_with("tls: private key does not match public key"), "{mismatch}");
    let missing = text(&with(Path::new("/none.pem"), &other.key));
    assert_eq!(missing, "open /none.pem: no such file or directory");
    let swapped = text(&with(&all.server.key, &all.server.key));
    assert!(swapped.contains("failed to find any PEM data in certificate input"));
    let swapped = text(&with(&all.server.cert, &all.server.cert));
    assert!(swapped.contains("failed to find any PEM data in key input"));
}

#[test]
fn the_error_for_a_pem_file_names_the_cause() {
    let all = fixture();
    let changed = all.dir.path().join("changed");
    let error = |original: &Path, content: &[u8]| {
        std::fs::write(&changed, content).expect("a file");
        let path = |path: &Path| if path == original { &changed } else { path }.to_owned();
        let settings = Settings {
            certificate: Some(KeyPairFiles {
                cert: path(&all.server.cert),
                key: path(&all.server.key),
            }),
            trusted_ca_file: Some(path(&all.ca.cert)),
            ..Settings::default()
        };
        let error = Acceptor::new(&settings, Protocols::Both).expect_err("an unusable file");
        error.to_string()
    };
    let read = |path: &Path| std::fs::read_to_string(path).expect("a file");
    for original in [&all.server.cert, &all.server.key, &all.ca.cert] {
        let text = read(original).replace('\r', "");
        let secret = text.lines().nth(1).expect("a line of base64");
        let marked = format!("\u{feff}{text}");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let der = pem::parse(&text).expect("PEM").into_contents();
        let wrapped = pem::encode(&pem::Pem::new("", text.as_bytes()));
        let cases: [(Vec<u8>, &str); 13] = [
            (marked.clone().into(), "byte order mark"),
            (utf16, "UTF-16"),
            (der, "is DER"),
            (vec![0x30, 0x82, 4, 0, 2, 1, 3, 0x30], "PKCS #12"),
            (wrapped.lines().nth(1).expect("a line").into(), "base64 -d"),
            ("\n".into(), "is empty"),
            (text[..100].into(), "cut off"),
            (text.replace('\n', "\\n").into(), "\\n in place of line breaks"),
            (text.replace('\n', " ").into(), "no line breaks"),
            (text.replace('\n', "\r").into(), "carriage returns"),
            (format!("  {text}").into(), "indented"),
            (text.replace(secret, &format!("{secret}!")).into(), "not valid base64"),
            (format!("{}{text}", text.trim_end()).into(), "no line break between"),
        ];
        for (content, cause) in cases {
            let error = error(original, &content);
            assert!(error.contains(cause), "{cause}: {error}");
            assert!(error.contains("/changed"), "{error}");
            assert!(!error.contains(secret), "{error}");
        }
    }
    let [cert, key, ca] = [&all.server.cert, &all.server.key, &all.ca.cert].map(|path| read(path));
    let encrypted = |label: &str, headers: &str| {
        format!("-----BEGIN {label}-----\n{headers}AAAA\n-----END {label}-----\n")
    };
    let pkcs8 = encrypted("ENCRYPTED PRIVATE KEY", "");
    let traditional = encrypted("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\n");
    for (original, content, cause) in [
        (&all.server.cert, key.clone(), "may have been switched"),
        (&all.server.key, cert.clone(), "may have been switched"),
        (&all.server.key, pkcs8, "encrypted with a password"),
        (&all.server.key, traditional, "encrypted with a password"),
        (&all.server.cert, format!("\u{feff}{cert}{ca}"), "byte order mark"),
        (&all.server.cert, format!("{ca}{cert}"), "must be the first"),
        (&all.ca.cert, format!("{ca}{key}"), "block 2 has the type \"PRIVATE KEY\""),
    ] {
        let error = error(original, content.as_bytes());
        assert!(error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn a_socket_file_that_a_killed_process_left_is_replaced() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("client.sock");
    let address = Address::Unix(path.clone());
    // Closing the socket leaves its file, as a killed process does.
    drop(std::os::unix::net::UnixListener::bind(&path).expect("a socket"));
    assert!(path.exists());
    let listener = tls::bind(&address, false).expect("the file is replaced");
    let error = tls::bind(&address, false).expect_err("a process listens");
    assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse);
    drop(listener);
    assert!(!path.exists());
    std::fs::write(&path, "data").expect("a file");
    let error = tls::bind(&address, false).expect_err("not a socket");
    assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
}

/// Go's clients always list the post-quantum group first, so rustls is the client here.
#[test]
fn a_server_selects_the_post_quantum_group_against_the_order_of_the_client() {
    let fixture = fixture();
    let settings = Settings { certificate: pair(&fixture.server), ..Settings::default() };
    let server = serve(tls_port(&settings));
    let mut roots = rustls::RootCertStore::empty();
    let authority = CertificateDer::from_pem_file(&fixture.ca.cert).expect("a certificate");
    roots.add(authority).expect("an authority");

    tls::install_for_libraries();
    let installed = CryptoProvider::get_default().expect("it is installed");
    let mut provider = CryptoProvider::clone(installed);
    assert_eq!(provider.kx_groups[0].name(), NamedGroup::X25519MLKEM768);
    provider.kx_groups.rotate_left(1);
    let negotiated = |version| {
        let config = rustls::ClientConfig::builder_with_provider(provider.clone().into())
            .with_protocol_versions(&[version])
            .expect("a supported version")
            .with_root_certificates(roots.clone())
            .with_no_client_auth();
        let name = "127.0.0.1".try_into().expect("an address");
        let mut client = rustls::ClientConnection::new(config.into(), name).expect("a client");
        let mut socket = StdStream::connect(server.address).expect("it listens");
        client.complete_io(&mut socket).expect("a handshake");
        client.negotiated_key_exchange_group().expect("a group").name()
    };
    assert_eq!(negotiated(&rustls::version::TLS13), NamedGroup::X25519MLKEM768);
    assert_eq!(negotiated(&rustls::version::TLS12), NamedGroup::secp384r1);
}
