//! Go is the judge of certificates, keys and their files.
//!
//! The program in `tests/tools/certificates` generates each case, and reports what crypto/tls does with
//! it under etcd's settings. Then it is the other side of real handshakes with an acceptor and a
//! connector that have loaded the same files.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tls::{
    Acceptor, AllowedNames, Connector, Endpoint, KeyPairFiles, Port, Protocols, Remote, Serving,
    Settings, Socket,
};
use tokio::io::AsyncReadExt as _;

/// The reasons for which a member refuses what Go accepts; `docs/machines/certificate-files.md` lists them.
const STRICTER: [&str; 5] = [
    "P-224",
    "RSA 1024",
    "RSA key that is not two primes with CRT values",
    "more than 100 candidates",
    "more than a million comparisons",
];

/// Go's search has ended at its limit. In the few certificates of a random case, that is no verdict:
/// Go does not notice a loop of authorities with one name and key if only some have alternative names.
const GAVE_UP: &str = "signature check attempts limit reached";

/// Go dials at once, unless it has crashed.
const DIAL_TIMEOUT: Duration = Duration::from_secs(120);

#[tokio::test]
async fn listed_certificates_and_keys_are_judged_as_by_go() {
    let Some(mut go) = Go::start("listed_certificates_and_keys_are_judged_as_by_go") else {
        return;
    };
    let mut number = 0;
    while go.compare(&format!("listed {number}")).await {
        number += 1;
    }
    go.assert_agreement();
    assert_eq!(go.stricter, STRICTER.map(str::to_owned).into());
}

#[tokio::test]
async fn random_certificates_and_keys_are_judged_as_by_go() {
    let Some(mut go) = Go::start("random_certificates_and_keys_are_judged_as_by_go") else {
        return;
    };
    for seed in testplatform::seeds(0..500) {
        assert!(go.compare(&format!("random {seed}")).await);
    }
    go.assert_agreement();
}

/// The issuer of the leaf has three certificates, two of which form the loop of [`GAVE_UP`] with those
/// of another authority. The third is signed by the trusted root.
#[tokio::test]
async fn a_valid_chain_is_found_behind_a_loop_of_authorities() {
    let Some(mut go) = Go::start("a_valid_chain_is_found_behind_a_loop_of_authorities") else {
        return;
    };
    const ID: &str = "random 16333463378";
    let case = go.generate(ID);
    assert!(text(&case["name"]).ends_with("cross-signed"), "the generator has changed: {case}");
    assert_eq!(go.verify(&case).await, [("client", Ok(())), ("server", Ok(()))]);
    assert!(go.compare(ID).await);
    go.assert_agreement();
}

/// Go has each subset of the groups, as a client and as a server. A member must negotiate what etcd does.
#[tokio::test]
async fn the_key_exchange_is_selected_as_by_go() {
    const X25519MLKEM768: u16 = 4588;
    const GROUPS: [u16; 4] = [X25519MLKEM768, 29, 23, 24];
    const TLS12: u16 = 0x303;
    const TLS13: u16 = 0x304;
    let Some(mut go) = Go::start("the_key_exchange_is_selected_as_by_go") else {
        return;
    };
    // Writes the files of the member.
    assert!(go.compare("listed 0").await);
    for role in ["client", "server"] {
        for version in [TLS12, TLS13] {
            // Without groups, Go uses its defaults.
            for subset in 0..1 << GROUPS.len() {
                let groups = (0..GROUPS.len()).filter(|index| subset >> index & 1 == 1);
                let groups: Vec<u16> = groups.map(|index| GROUPS[index]).collect();
                if version == TLS12 && groups == [X25519MLKEM768] {
                    continue;
                }
                let negotiated = go.negotiate(role, version, &groups).await;
                let case = format!("Go as {role}, version {version:x}, groups {groups:?}");
                assert_eq!(negotiated["with_address"], negotiated["with_go"], "{case}");
                let has_it = groups.is_empty() || groups.contains(&X25519MLKEM768);
                let is_post_quantum = negotiated["with_address"] == "X25519MLKEM768";
                assert_eq!(is_post_quantum, has_it && version == TLS13, "{case}");
                assert_ne!(negotiated["with_address"], "", "{case}");
            }
        }
    }
}

struct Go {
    process: Child,
    output: BufReader<ChildStdout>,
    dir: tempfile::TempDir,
    listener: Serving,
    differences: Vec<String>,
    /// The documented differences that were seen.
    stricter: BTreeSet<String>,
}

impl Go {
    fn start(test: &str) -> Option<Go> {
        let Some(program) = testkit::tool("certificates") else {
            testkit::report_skipped_test(test, "run `cargo xtask tools certificates`");
            return None;
        };
        let dir = tempfile::tempdir().expect("a directory");
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a bound socket");
        let listener = tls::Listener::from_std(listener).expect("a listener");
        let mut process = Command::new(program)
            .arg(dir.path())
            .arg(address.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");
        Some(Go {
            output: BufReader::new(process.stdout.take().expect("a pipe")),
            process,
            dir,
            listener: listener.serve().expect("a listener"),
            differences: Vec::new(),
            stricter: BTreeSet::new(),
        })
    }

    /// Writes the files of a case, and returns its description with Go's verdicts.
    fn generate(&mut self, id: &str) -> Value {
        self.command(id);
        let mut line = String::new();
        self.output.read_line(&mut line).expect("a line");
        serde_json::from_str(&line).expect("a case")
    }

    /// Compares the verdicts on a case. Returns false if there is no such case.
    async fn compare(&mut self, id: &str) -> bool {
        let case = self.generate(id);
        if case.is_null() {
            return false;
        }
        let mut verdicts = self.verify(&case).await;
        if case["checks_identity"] == true {
            verdicts.extend(self.present().await);
        }
        for (role, own) in verdicts {
            let go = text(&case[role]);
            let stricter = texts(&case["stricter"]);
            match (own, go.is_empty()) {
                (Ok(()), true) | (Err(_), false) => {}
                (Err(_), true) if !stricter.is_empty() => self.stricter.extend(stricter),
                // The listed cases test the limit itself.
                (Ok(()), false) if id.starts_with("random") && go.contains(GAVE_UP) => {}
                (own, _) => self.differences.push(format!(
                    "{id}, {role}: here {own:?}, in Go {go:?}: {}",
                    text(&case["name"])
                )),
            }
        }
        true
    }

    /// Go presents the chain, as a client and as a server, to a member with the trusted file.
    async fn verify(&mut self, case: &Value) -> Vec<(&'static str, Result<(), String>)> {
        let common_names = texts(&case["allowed_common_names"]);
        let hostnames = texts(&case["allowed_hostnames"]);
        let settings = Settings {
            certificate: self.pair("own.pem", "own.pem"),
            client_cert_auth: true,
            trusted_ca_file: Some(self.dir.path().join("trusted.pem")),
            crl_file: (case["has_crl"] == true).then(|| self.dir.path().join("crl.der")),
            check_client_address: case["checks_address"] == true,
            allowed_names: match (common_names.is_empty(), hostnames.is_empty()) {
                (true, true) => AllowedNames::All,
                (false, _) => AllowedNames::CommonNames(common_names),
                (_, false) => AllowedNames::Hostnames(hostnames),
            },
            ..Settings::default()
        };
        let client = match Acceptor::new(&settings, Protocols::Both) {
            Ok(acceptor) => self.accept("client", acceptor).await,
            Err(error) => Err(error.to_string()),
        };
        if let (Ok(user), "") = (&client, text(&case["client"])) {
            assert_eq!(user, text(&case["common_name"]), "{case}");
        }
        let server = self.connect("server", settings, text(&case["host"])).await;
        vec![("client", client.map(drop)), ("server", server)]
    }

    /// A member loads the certificate and the key, and presents them to Go.
    async fn present(&mut self) -> Vec<(&'static str, Result<(), String>)> {
        let settings = Settings {
            certificate: self.pair("cert.pem", "key.pem"),
            skip_server_verification: true,
            ..Settings::default()
        };
        match Acceptor::new(&settings, Protocols::Both) {
            Ok(acceptor) => vec![
                ("load", Ok(())),
                ("to-server", self.accept("to-server", acceptor).await.map(drop)),
                ("to-client", self.connect("to-client", settings, "go").await),
            ],
            Err(error) => vec![("load", Err(error.to_string()))],
        }
    }

    /// Returns the groups that Go negotiates with a member, and with itself.
    async fn negotiate(&mut self, role: &str, version: u16, groups: &[u16]) -> Value {
        let settings = Settings {
            certificate: self.pair("own.pem", "own.pem"),
            skip_server_verification: true,
            ..Settings::default()
        };
        let groups: Vec<String> = groups.iter().map(u16::to_string).collect();
        let command = format!("groups {role} {version} {}", groups.join(" "));
        // Go sends no greeting here, so only its report counts.
        if role == "client" {
            let acceptor = Acceptor::new(&settings, Protocols::Both).expect("valid settings");
            let _ = self.accept(&command, acceptor).await;
        } else {
            let _ = self.connect(&command, settings, "go").await;
        }
        let mut line = String::new();
        self.output.read_line(&mut line).expect("a line");
        serde_json::from_str(&line).expect("the groups")
    }

    /// Returns the user of the client.
    async fn accept(&mut self, command: &str, acceptor: Acceptor) -> Result<String, String> {
        let (socket, remote) = self.dialled(command).await;
        let port = Port::new(Endpoint::Peer, false, Some(acceptor));
        let opened = port.open(socket, remote, |socket| socket).await;
        let mut opened = opened.ok_or("rejected")?;
        let greeting = opened.stream.read_u8().await;
        greeting.map_err(|error| error.to_string())?;
        Ok(opened.common_name.as_deref().unwrap_or("").to_owned())
    }

    async fn connect(&mut self, command: &str, own: Settings, host: &str) -> Result<(), String> {
        let (socket, _) = self.dialled(command).await;
        let connector = Connector::new(own, Protocols::Http1);
        let greeting = async { connector.connect(host, socket).await?.read_u8().await };
        greeting.await.map(drop).map_err(|error| error.to_string())
    }

    async fn dialled(&mut self, command: &str) -> (Socket, Remote) {
        self.command(command);
        let accepted = tokio::time::timeout(DIAL_TIMEOUT, self.listener.accept()).await;
        accepted.expect("Go dials").expect("a connection")
    }

    fn command(&mut self, command: &str) {
        let input = self.process.stdin.as_mut().expect("a pipe");
        writeln!(input, "{command}").expect("the program runs");
    }

    fn pair(&self, cert: &str, key: &str) -> Option<KeyPairFiles> {
        Some(KeyPairFiles { cert: self.dir.path().join(cert), key: self.dir.path().join(key) })
    }

    fn assert_agreement(&self) {
        assert!(
            self.differences.is_empty(),
            "{}\n{} differences; QUORATE_SEED_FIRST=N QUORATE_SEEDS=1 repeats the case `random N`",
            self.differences.join("\n"),
            self.differences.len()
        );
    }
}

impl Drop for Go {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn texts(value: &Value) -> Vec<String> {
    let values = value.as_array().into_iter().flatten();
    values.map(|value| text(value).to_owned()).collect()
}
