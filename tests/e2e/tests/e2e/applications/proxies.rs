//! nginx and HAProxy between etcd's Go client and three members, with TLS on both sides or on none.

use std::net::TcpStream;

use testkit::ports;

use super::*;

#[test]
fn nginx_passes_grpc() {
    through("nginx", &["-e", "stderr", "-p", ".", "-c"], |store, address| {
        let servers = addresses(store).map(|member| format!("server {member};"));
        let servers: String = servers.collect();
        let (listen, pass) = match &store.tls {
            None => (String::from(";"), String::from("grpc://members;")),
            Some((authority, files)) => (
                format!(
                    "ssl; ssl_certificate {}; ssl_certificate_key {};",
                    files.cert(),
                    files.key()
                ),
                format!(
                    "grpcs://members; grpc_ssl_verify on; grpc_ssl_name localhost;
                    grpc_ssl_trusted_certificate {};",
                    authority.cert()
                ),
            ),
        };
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let temporary = temporary.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        format!(
            "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
            http {{
                access_log off; {temporary}
                upstream members {{ {servers} keepalive 4; }}
                server {{
                    listen {address} http2 {listen}
                    location / {{ grpc_pass {pass} }}
                }}
            }}"
        )
    });
}

#[test]
fn haproxy_passes_grpc() {
    through("haproxy", &["-db", "-f"], |store, address| {
        let (front, back) = match &store.tls {
            None => ("proto h2".to_owned(), "proto h2".to_owned()),
            Some((authority, files)) => {
                let both = store.cluster.dir().join("haproxy.pem");
                let parts =
                    [&files.cert, &files.key].map(|file| fs::read(file).expect("it exists"));
                fs::write(&both, parts.concat()).expect("the directory is writable");
                (
                    format!("ssl alpn h2 crt {}", both.display()),
                    format!("ssl alpn h2 ca-file {}", authority.cert()),
                )
            }
        };
        let servers = addresses(store).enumerate();
        let servers = servers.map(|(index, member)| format!("server m{index} {member} {back}\n"));
        let servers: String = servers.collect();
        format!(
            "global
                maxconn 100
            listen members
                mode http
                timeout connect 60s
                timeout client 60s
                timeout server 60s
                balance roundrobin
                bind {address} {front}
                {servers}"
        )
    });
}

/// Starts a proxy, whose last argument is a file with its `configuration` for a store and an address,
/// and uses the store through it.
fn through(name: &str, arguments: &[&str], configuration: fn(&Store, &str) -> String) {
    for store in Store::with_and_without_tls() {
        let (Some(mut proxy), Some(clients)) = (http2_program(name), installed("go-clients"))
        else {
            return;
        };
        let address = format!("127.0.0.1:{}", ports::free());
        let file = store.cluster.dir().join("proxy.conf");
        fs::write(&file, configuration(&store, &address)).expect("the directory is writable");
        proxy.current_dir(store.cluster.dir());
        let _proxy = Process::start(proxy.args(arguments).arg(file));
        eventually("the start of the proxy", Duration::from_secs(30), || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        // nginx opens a connection for each keep-alive.
        run(store.client(clients.join("3.7")).args([&address, "500"]));
    }
}

fn addresses(store: &Store) -> impl Iterator<Item = &str> {
    let urls = store.urls().into_iter();
    urls.filter_map(|url| Some(url.split_once("://")?.1))
}
