//! RabbitMQ's peer discovery, and its Erlang client eetcd.

use testkit::ports;

use super::*;

const LOOPBACK: &str = "{127,0,0,1}";

#[test]
fn eetcd_gets_every_response_and_every_event() {
    let (Some(erl), Some(store)) = (installed("rabbitmq"), Store::plain(&[])) else {
        return;
    };
    let compile = format!(
        "{{ok, _, Code}} = compile:file({:?}, [binary, report]), code:load_binary(use_eetcd, \"\", Code), use_eetcd:main()",
        source("rabbitmq/use_eetcd.erl")
    );
    let mut erlang = erlang(&erl, store.cluster.dir());
    run(erlang.args(["-eval", &compile, "-extra"]).args(store.urls()));
}

#[test]
fn three_nodes_of_rabbitmq_form_a_cluster() {
    let (Some(erl), Some(store)) = (installed("rabbitmq"), Store::plain(&[])) else {
        return;
    };
    let dir = store.cluster.dir();
    let mut settings = vec![
        "listeners.tcp = none".to_owned(),
        "log.console = true".to_owned(),
        "distribution.listener.interface = 127.0.0.1".to_owned(),
        "cluster_formation.peer_discovery_backend = etcd".to_owned(),
    ];
    for (number, url) in store.urls().iter().enumerate() {
        let endpoint = url.trim_start_matches("http://");
        settings.push(format!("cluster_formation.etcd.endpoints.{number} = {endpoint}"));
    }
    let write = |name: &str, text: &str| {
        fs::write(dir.join(name), format!("{text}\n")).expect("the directory is writable");
    };
    write("rabbitmq.conf", &settings.join("\n"));
    write("enabled_plugins", "[rabbitmq_peer_discovery_etcd].");

    let epmd_port = ports::free().to_string();
    let distributed = || {
        let mut erlang = erlang(&erl, dir);
        erlang
            .env("ERL_EPMD_PORT", &epmd_port)
            .args(["-start_epmd", "false", "-setcookie", "cookie"])
            .args(["-kernel", "inet_dist_use_interface", LOOPBACK]);
        erlang
    };
    let mut epmd = Command::new(erl.canonicalize().expect("a link").with_file_name("epmd"));
    let _epmd = Process::start(epmd.args(["-address", "127.0.0.1", "-port", &epmd_port]));
    eventually("epmd", TIMEOUT, || {
        let connected = std::net::TcpStream::connect(format!("127.0.0.1:{epmd_port}"));
        connected.map_err(|error| error.to_string())
    });
    // They start together, so that they contend for the lock of the discovery.
    let nodes = ["a", "b", "c"].map(|name| {
        let mut node = distributed();
        node.args(["-boot", "start_sasl", "-s", "rabbit", "boot"])
            .env("RABBITMQ_NODENAME", format!("{name}@localhost"))
            .env("RABBITMQ_DIST_PORT", ports::free().to_string())
            .env("RABBITMQ_CONFIG_FILE", dir.join("rabbitmq.conf"))
            .env("RABBITMQ_CONF_ENV_FILE", dir.join("none"))
            .env("RABBITMQ_ENABLED_PLUGINS_FILE", dir.join("enabled_plugins"))
            .env("RABBITMQ_MNESIA_BASE", dir.join(name))
            .env("RABBITMQ_LOG_BASE", dir.join(name));
        Process::start(&mut node)
    });
    for node in &nodes {
        eventually("the start of RabbitMQ", TIMEOUT, || {
            let has_started = node.output().contains("Server startup complete");
            has_started.then_some(()).ok_or(String::new())
        });
    }
    let print =
        "io:write(lists:sort(rpc:call(a@localhost, rabbit_nodes, all_running, []))), halt()";
    let running = run(distributed().args(["-sname", "test@localhost", "-eval", print]));
    assert_eq!(running, "[a@localhost,b@localhost,c@localhost]");
}

fn erlang(erl: &Path, home: &Path) -> Command {
    let mut erlang = Command::new(erl);
    // Idle schedulers would spin, and take the cores from the members.
    erlang.args(["-noinput", "+S", "1", "+sbwt", "none", "+sbwtdcpu", "none", "+sbwtdio", "none"]);
    erlang.env("HOME", home).current_dir(home);
    erlang
}
