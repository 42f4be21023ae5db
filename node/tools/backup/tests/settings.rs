//! The settings as the program gets them: from its file, from variables and from flags.
//!
//! Stores, proxies and metadata services are mocks on loopback that record their requests.

#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};

const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "key")];

/// Responds with 403.
struct Mock {
    url: String,
    requests: Receiver<String>,
}

impl Mock {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (sender, requests) = channel();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let lines = BufReader::new(&stream).lines().map_while(Result::ok);
                let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                sender.send(request.join(" ")).unwrap();
                stream.write_all(b"HTTP/1.0 403 Forbidden\r\n\r\n").unwrap();
            }
        });
        Self { url, requests }
    }

    /// The requests since the last call.
    fn take(&self) -> String {
        self.requests.try_iter().collect()
    }
}

/// Returns what the command prints, on both streams.
fn run(line: &str, variables: &[(&str, &str)]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-backup"));
    command.env_clear().envs(variables.iter().copied()).args(line.split_whitespace());
    let output = command.output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn every_command_reads_the_file() {
    let store = Mock::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.conf");
    let text = format!(
        "export QUORATE_BACKUP_STORE=s3://backups\r\nQUORATE_BACKUP_DIRECTORY='orders'\r\n\
         QUORATE_BACKUP_RETENTION_COUNT=3\r\nAWS_ENDPOINT_URL={0}\r\nETCDCTL_ENDPOINTS={0}\r\n\
         AWS_ACCESS_KEY_ID=of-the-file\r\nAWS_SECRET_ACCESS_KEY=key\r\n",
        store.url
    );
    std::fs::write(&file, &text).unwrap();
    let config = format!("--config-file {}", file.display());
    let restore = format!(
        "restore --name=a --data-dir={}/data --initial-advertise-peer-urls=http://127.0.0.1:1",
        dir.path().display()
    );
    for (command, directory) in [
        ("list", "orders"),
        ("list --directory=other", "other"),
        (&restore, "orders"),
        ("save --directory=other --name=a", "other"),
        ("archive --directory=other", "other"),
        ("delete --directory=other --name=a", "other"),
        ("check --snapshot=1:other/a", "other"),
    ] {
        for line in [format!("{command} {config}"), format!("{config} {command}")] {
            let output = run(&line, &CREDENTIALS);
            let request = store.take();
            assert!(request.contains(&format!("prefix={directory}")), "{line}: {output}");
            assert!(request.contains("Credential=of-the-file/"), "{request}");
        }
    }
    // The directory of `delete` is that of one cluster.
    assert!(run(&format!("delete --name=a {config}"), &[]).contains("--directory"));
    let list = format!("list {config}");
    let output = run(&list, &[("QUORATE_BACKUP_DIRECTORY", "other")]);
    assert!(output.contains("has another value in the environment"), "{output}");
    std::fs::write(&file, text + "QUORATE_BACKUP_DIRECTORY=${HOSTNAME}").unwrap();
    assert!(run(&list, &[]).contains("backup.conf: line 8: the value of QUORATE_BACKUP_DIRECTORY"));
    assert!(run("list --config-file=/nonexistent", &[]).contains("No such file"));
    let output = run("list --store=/nonexistent", &[("QUORATE_BACKUP_DIRECTORY", "a # b")]);
    assert!(output.contains("contains a comment"), "{output}");
    assert_eq!(store.take(), "");
}

#[test]
fn the_environment_neither_adds_to_the_file_nor_is_overridden_unnoticed() {
    let store = Mock::start();
    let proxy = Mock::start();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup.conf");
    let text = format!(
        "QUORATE_BACKUP_STORE=\nQUORATE_BACKUP_DIRECTORY=\nQUORATE_BACKUP_RETENTION_COUNT=\n\
         QUORATE_BACKUP_SCHEDULE=invalid\nETCDCTL_ENDPOINTS={0}\nAWS_ENDPOINT_URL={0}\nhttp_proxy=\n\
         AWS_ACCESS_KEY_ID=of-the-file\nAWS_SECRET_ACCESS_KEY=key\nTMPDIR={1}/missing\n",
        store.url,
        dir.path().display()
    );
    std::fs::write(&file, text).unwrap();
    let run_with = |command: &str, variable| {
        let place = [("QUORATE_BACKUP_STORE", "s3://backups"), ("QUORATE_BACKUP_DIRECTORY", "d")];
        run(&format!("{command} --config-file={}", file.display()), &[place[0], place[1], variable])
    };
    for variable in [("http_proxy", &proxy.url[..]), ("AWS_SESSION_TOKEN", "of-the-shell")] {
        let output = run_with("list", variable);
        let request = store.take();
        assert!(request.contains("Credential=of-the-file/"), "{output}");
        assert!(!request.contains("of-the-shell"), "{request}");
    }
    // The schedule is checked after the file, and before any connection.
    let contradiction = "has another value in the environment";
    let accepted = "correct --schedule";
    let endpoints = ("ETCDCTL_ENDPOINTS", &proxy.url[..]);
    let count = ("QUORATE_BACKUP_RETENTION_COUNT", "1");
    for (flag, variable, expected) in [
        ("", endpoints, contradiction),
        (&format!("--endpoints={}", store.url)[..], endpoints, accepted),
        ("", ("AWS_ACCESS_KEY_ID", "other"), contradiction),
        ("", count, contradiction),
        ("--retention-count=2", count, accepted),
        ("", ("QUORATE_BACKUP_SCHEDULE", "@daily"), contradiction),
        // As the unit sets it.
        ("", ("TMPDIR", "/var/tmp"), accepted),
    ] {
        let output = run_with(&format!("schedule --now {flag}"), variable);
        assert!(output.contains(expected), "{flag} {variable:?}: {output}");
    }
    let save = format!("save --store={} --directory=d --name=a", dir.path().display());
    let output = run_with(&save, ("TMPDIR", "/var/tmp"));
    assert!(output.contains("scratch directory") && output.contains("/missing"), "{output}");
    assert_eq!(store.take() + &proxy.take(), "");
}

#[test]
fn each_request_goes_to_the_endpoint_and_names_the_bucket() {
    let store = Mock::start();
    let other = Mock::start();
    let flag = format!("--store-endpoint={}", store.url);
    let all = "AWS_ENDPOINT_URL";
    let s3 = "AWS_ENDPOINT_URL_S3";
    for (flags, variables) in [
        (&flag[..], [(all, &other.url[..]), (s3, &other.url)]),
        ("", [(all, &other.url), (s3, &store.url)]),
        ("", [(all, &store.url), (s3, "")]),
    ] {
        let line = format!("list --store=s3://backups/ --directory=d {flags}");
        let output = run(&line, &[&CREDENTIALS[..], &variables].concat());
        assert!(store.take().starts_with("GET /backups?"), "{output}");
    }
    // The name has no address, so the mock is the proxy.
    let variables = [
        (all, "http://s3.invalid"),
        ("HTTP_PROXY", &store.url),
        ("QUORATE_BACKUP_S3_PATH_STYLE", "false"),
    ];
    let variables = [&CREDENTIALS[..], &variables].concat();
    for (flag, url) in [("", "backups.s3.invalid/?"), ("--s3-path-style", "s3.invalid/backups?")] {
        let output =
            run(&format!("delete {flag} --store=s3://backups/ --directory=d --name=a"), &variables);
        assert!(store.take().starts_with(&format!("GET http://{url}")), "{output}");
    }
    for (flags, expected) in [
        ("--store=s3://backups/etcd/prod", "belongs in --directory"),
        ("--store=s3://backups#", "expected s3://BUCKET"),
        ("--store=s3://tenant:backups", "cannot be a part of a host name"),
        (
            "--store=s3://backups --store-endpoint=http://a:hidden@s3.invalid",
            "expected an HTTP URL",
        ),
        ("--store=s3://backups --s3-region=ü", "is no region"),
    ] {
        let output = run(&format!("list --directory=d {flags}"), &variables);
        assert!(output.contains(expected) && !output.contains("hidden"), "{output}");
    }
    assert_eq!(store.take() + &other.take(), "");
}

#[test]
fn the_request_for_an_identity_does_not_go_to_the_proxy() {
    let proxy = Mock::start();
    let metadata = Mock::start();
    let host = metadata.url.trim_start_matches("http://");
    let variables = [
        ("HTTP_PROXY", &proxy.url[..]),
        ("AWS_METADATA_ENDPOINT", &metadata.url),
        ("AZURE_MSI_ENDPOINT", &metadata.url),
        ("GCE_METADATA_HOST", host),
        ("GCE_METADATA_IP", host),
    ];
    for store in ["s3://backups", "az://shop/backups", "gs://backups"] {
        let flags = format!("--store={store} --store-endpoint={} --store-retries=0", proxy.url);
        let output = run(&format!("list --directory=d {flags}"), &variables);
        assert_eq!(proxy.take(), "", "{store}");
        assert_ne!(metadata.take(), "", "{output}");
    }
}
