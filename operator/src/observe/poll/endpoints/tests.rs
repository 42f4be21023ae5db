//! Pods with certificates and with auth, as servers on the loopback interface.

use std::future::ready;
use std::sync::Arc;
use std::time::SystemTime;

use api::etcdserverpb as pb;
use bytes::Bytes;
use certificates::{Content, KeyPair, Period, Subject};
use http_body_util::{BodyExt as _, Full};
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use planner::{ClusterId, MemberId, Unidentified};
use prost::Message as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::member_client::credentials::Credentials;
use crate::member_client::login::Login;

const IDS: Identity = Ok((ClusterId(1), MemberId(2)));

#[derive(Default)]
struct Process {
    /// With auth, the only token that it accepts.
    token: Option<String>,
    received_tokens: usize,
}

impl Process {
    /// The message and the trailers of the response.
    fn respond<B>(&mut self, request: &http::Request<B>) -> (Vec<u8>, http::HeaderMap) {
        let token = request.headers().get("token").map(|token| token.to_str().unwrap());
        self.received_tokens += usize::from(token.is_some());
        let header = Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, ..Default::default() });
        let mut status = tonic::Status::ok("");
        let message = if request.uri().path().ends_with("Authenticate") {
            pb::AuthenticateResponse { header, token: self.token.clone().unwrap() }.encode_to_vec()
        } else {
            if token != self.token.as_deref() {
                status = tonic::Status::unauthenticated("etcdserver: invalid auth token");
            }
            pb::StatusResponse { header, ..Default::default() }.encode_to_vec()
        };
        let mut trailers = http::HeaderMap::new();
        status.add_header(&mut trailers).unwrap();
        (message, trailers)
    }
}

async fn serve(ip: &str, tls: Option<TlsAcceptor>, process: Arc<Mutex<Process>>) -> SocketAddr {
    let listener = tokio::net::TcpListener::bind((ip, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let service =
        hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let (message, trailers) = process.lock().respond(&request);
            let length = u32::try_from(message.len()).unwrap().to_be_bytes();
            let body = Full::new(Bytes::from([&[0][..], &length, &message].concat()));
            let body = body.with_trailers(ready(Some(Ok(trailers))));
            ready(http::Response::builder().header("content-type", "application/grpc").body(body))
        });
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let server = http2::Builder::new(TokioExecutor::new());
            let service = service.clone();
            if let Some(tls) = &tls {
                let Ok(stream) = tls.accept(stream).await else { continue };
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            } else {
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        }
    });
    address
}

fn acceptor(pair: &KeyPair, authority_of_clients: &KeyPair) -> TlsAcceptor {
    let certificate = CertificateDer::from_pem_slice(pair.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    let root = CertificateDer::from_pem_slice(authority_of_clients.certificate.as_bytes());
    roots.add(root.unwrap()).unwrap();
    tls::install_for_libraries();
    let provider = rustls::crypto::CryptoProvider::get_default().unwrap();
    let verifier =
        rustls::server::WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
    let config = rustls::ServerConfig::builder_with_provider(provider.clone());
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_client_cert_verifier(verifier.build().unwrap());
    Arc::new(config.with_single_cert(vec![certificate], key).unwrap()).into()
}

async fn identity(members: &Members, etcd: &Etcd, pod: &str, address: SocketAddr) -> Identity {
    let endpoint = Endpoint { pod: pod.to_owned(), address, is_ready: true };
    identify(members, [&endpoint].into_iter(), etcd, &[]).await.remove(&address).unwrap()
}

#[tokio::test]
async fn the_certificate_of_a_pod_needs_a_host_of_the_source_or_its_ip_address() {
    let now_s = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let period = Period { now_s, lifetime_s: 3600 };
    let authority = certificates::new_authority("ca", period).unwrap();
    let issue = |name: &str| {
        let subject = Subject { common_name: "etcd".to_owned(), names: vec![name.to_owned()] };
        certificates::issue(&authority, &subject, period).unwrap()
    };
    let content = Content {
        authorities: authority.certificate.clone(),
        pair: issue("operator"),
        extended_s: 0,
        trusted_until_s: 0,
        former_authorities: String::new(),
    };
    let credentials = Credentials::new(&content, "q.n.svc").unwrap();
    let members = Members::default().with(Some(credentials), None);
    let urls = ["https://etcd-0.peers.n.svc:2379", "https://etcd.n.svc:2379"];
    let etcd = Etcd { urls: urls.map(str::to_owned).into(), ..Etcd::default() };
    let with_name = async |name| {
        let address =
            serve("127.0.0.1", Some(acceptor(&issue(name), &authority)), Arc::default()).await;
        identity(&members, &etcd, "etcd-0", address).await
    };
    for name in ["etcd-0.peers.n.svc", "*.peers.n.svc", "etcd.n.svc", "127.0.0.1", "q.n.svc"] {
        assert_eq!(with_name(name).await, IDS, "{name}");
    }
    let other = with_name("other.n.svc").await;
    assert!(
        matches!(&other, Err(Unidentified::Refused(why)) if why.contains("other.n.svc")),
        "{other:?}"
    );
    // With TLS 1.3 the alert arrives after the handshake, and so passes through HTTP/2.
    let foreign = certificates::new_authority("foreign", period).unwrap();
    let address =
        serve("127.0.0.1", Some(acceptor(&issue("q.n.svc"), &foreign)), Arc::default()).await;
    let rejected = identity(&members, &etcd, "etcd-0", address).await;
    assert!(matches!(rejected, Err(Unidentified::Refused(_))), "{rejected:?}");
}

#[tokio::test]
async fn only_the_pod_of_a_member_gets_a_token_and_an_expired_one_is_renewed() {
    let with_auth =
        || Arc::new(Mutex::new(Process { token: Some("a".to_owned()), received_tokens: 0 }));
    let member = with_auth();
    let other_cluster = with_auth();
    let address = serve("127.0.0.1", None, Arc::clone(&member)).await;
    let second_address = serve("127.0.0.2", None, Arc::clone(&member)).await;
    let other_address = serve("127.0.0.3", None, Arc::clone(&other_cluster)).await;
    let urls = vec![format!("http://{address}")];
    let login = Arc::new(Login::default());
    login.set_passwords(vec!["word".to_owned()]);
    login.set_urls(urls.clone());
    let members = Members::default().with(None, Some(login));
    let etcd = Etcd { members: vec![("etcd-0".to_owned(), urls.clone())], urls, ..Etcd::default() };

    assert_eq!(identity(&members, &etcd, "with-its-address", address).await, IDS);
    member.lock().token = Some("b".to_owned());
    assert_eq!(identity(&members, &etcd, "etcd-0", second_address).await, IDS);

    let denied = identity(&members, &etcd, "other", other_address).await;
    assert!(matches!(denied, Err(Unidentified::Refused(_))), "{denied:?}");
    assert_eq!(other_cluster.lock().received_tokens, 0);
    let closed = identity(&members, &etcd, "other", SocketAddr::new(other_address.ip(), 0)).await;
    assert!(matches!(closed, Err(Unidentified::Silent(_))), "{closed:?}");
}
