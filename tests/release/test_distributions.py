"""The settings and the calls of Kubernetes distributions, on the images and on etcd.

The distributions themselves do not run. docs/machines/distributions.md names the versions whose
source these sequences follow.
"""

import json
import re
import socket
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import override

from distribution import (
    Distribution,
    add_learner,
    ask,
    assert_data,
    assert_voters,
    initial_cluster,
    leader,
    leave,
    member_id,
    promote,
    status,
    tls_flags,
    use_client,
    wait_until_added,
    write_data,
)
from lab import DOMAIN, Lab, Node
from support import DEADLINE_S, eventually, run

LOOPBACK = ["IP:127.0.0.1", "DNS:localhost"]
SNAPSHOT = "/tmp/snapshot.db"


class Distributions(unittest.TestCase):
    def test_rke2(self) -> None:
        self.compare(Rke2)

    def test_talos(self) -> None:
        self.compare(Talos)

    def test_k0s(self) -> None:
        self.compare(K0s)

    def test_k0smotron(self) -> None:
        self.compare(K0smotron)

    def test_kubespray(self) -> None:
        self.compare(Kubespray)

    def test_the_image_etcd_has_no_shell(self) -> None:
        with Lab("quorate", "etcd") as lab:
            self.assertEqual(list(lab.image.glob("**/bin/*sh")), [])

    def compare(self, distribution: type[Distribution]) -> None:
        """A sequence that fails with etcd is wrong. Both run at once, because they mostly wait."""

        def with_program(program: str) -> None:
            with Lab(program, distribution.IMAGE) as lab:
                try:
                    distribution(lab).run()
                except Exception as error:
                    for node in lab.nodes:
                        last = node.log.read_text().splitlines()[-8:]
                        last = [line[:300] for line in last]
                        error.add_note("\n".join([f"{node.name}:", *last]))
                    raise

        with ThreadPoolExecutor() as pool:
            runs = {
                name: pool.submit(with_program, name) for name in ["etcd", "quorate"]
            }
        for program, outcome in runs.items():
            with self.subTest(program):
                outcome.result()


class Rke2(Distribution):
    """A static Pod with a configuration file in the data directory, as the user of the CIS profile."""

    DATA = "/var/lib/rancher/rke2/server/db/etcd"
    TLS = "/var/lib/rancher/rke2/server/tls/etcd"

    @override
    def run(self) -> None:
        nodes = [self.server(number) for number in (1, 2, 3)]
        first, second, third = nodes
        self.configure(first, [first], "new")
        self.start(first)
        self.wait(first)
        assert "ready to serve client" in first.log.read_text(), "stderr has no log"
        write_data(first)

        # Two servers join at once.
        wait_until_added(second, first)
        assert not add_learner(third, first), "the cluster has two learners"
        self.join(second, [first])
        wait_until_added(third, first)
        self.join(third, [first, second])
        assert_voters(nodes)
        self.exchange(nodes)
        # Before 1.37, each start has a defragmentation.
        first.run("etcdctl", "defrag")
        first.run("etcdctl", "snapshot", "save", SNAPSHOT)
        self.read_a_copy_of_the_database(second)

        # The leader hands over before its node is deleted.
        eventually(lambda: self.hand_over(nodes, third))
        third.run("etcdctl", "move-leader", member_id(first, third))
        removed = member_id(third, first)
        eventually(lambda: first.run("etcdctl", "member", "remove", removed))
        third.wait_for_exit()
        assert_voters([first, second])

        second.stop()
        first.stop()
        self.reset(first)
        first.run("etcdctl", "put", "later", "than the snapshot")
        first.stop()
        self.restore(first, SNAPSHOT)
        self.reset(first)
        assert first.run("etcdctl", "get", "later") == ""
        self.wipe(second)
        wait_until_added(second, first)
        self.join(second, [first])
        assert_data(second)

    def server(self, number: int) -> Node:
        node = self.lab.node(f"server{number}-0a1b2c3d", user=998)
        node.directory(self.DATA)
        for name in ["server-client", "peer-server-client"]:
            node.certify(self.TLS, name, *LOOPBACK, f"IP:{node.address}")
        node.certify(self.TLS, "client")
        use_client(node, "https://127.0.0.1:2379", self.TLS, "client")
        return node

    def configure(self, node: Node, members: list[Node], state: str) -> None:
        def security(name: str) -> dict:
            return {
                "cert-file": f"{self.TLS}/{name}.crt",
                "key-file": f"{self.TLS}/{name}.key",
                "client-cert-auth": True,
                "trusted-ca-file": f"{self.TLS}/ca.crt",
            }

        node.settings = {
            "name": node.name,
            "data-dir": self.DATA,
            "initial-cluster": initial_cluster(members),
            "initial-cluster-state": state,
            "initial-advertise-peer-urls": node.peer_url,
            "advertise-client-urls": node.client_url,
            "listen-client-urls": f"https://127.0.0.1:2379,{node.client_url}",
            "listen-client-http-urls": "https://127.0.0.1:2382",
            "listen-metrics-urls": "http://127.0.0.1:2381",
            "listen-peer-urls": f"https://127.0.0.1:2380,{node.peer_url}",
            "client-transport-security": security("server-client"),
            "peer-transport-security": security("peer-server-client"),
            "socket-options": {"reuse-address": True, "reuse-port": True},
            "snapshot-count": 10000,
            "election-timeout": 5000,
            "heartbeat-interval": 500,
            "bootstrap-defrag-threshold-megabytes": 100,
            "experimental-initial-corrupt-check": True,
            "experimental-watch-progress-notify-interval": 5_000_000_000,
            "logger": "zap",
        }

    @override
    def start(self, node: Node) -> None:
        # Only RKE2's own build of etcd knows the prefix.
        output = "stderr" if node.program == "etcd" else "nonblock:stderr"
        settings = node.settings | {"log-outputs": [output]}
        node.write(f"{self.DATA}/name", node.name)
        node.write(f"{self.DATA}/config", json.dumps(settings))
        node.start("etcd", f"--config-file={self.DATA}/config")

    @override
    def check(self, node: Node) -> None:
        own = status(node)
        assert own.get("leader") and not own.get("isLearner"), own
        assert not own.get("errors"), own
        assert not ask(node, "alarm", "list").get("alarms")
        members = ask(node, "member", "list")["members"]
        names = {member.get("name"): member["peerURLs"] for member in members}
        assert names.get(node.name) == [node.peer_url], names
        for path in ["livez", "readyz"]:
            assert node.probe(f"http://127.0.0.1:2381/{path}") == 200, path

    def join(self, node: Node, members: list[Node]) -> None:
        """Starts a learner, which the server of the leader promotes."""
        self.configure(node, [*members, node], "existing")
        self.start(node)

        def is_learner() -> None:
            own = status(node)
            assert own.get("isLearner") and not own.get("errors"), own
            assert own.get("raftAppliedIndex"), own
            assert node.probe("http://127.0.0.1:2381/livez") == 200

        eventually(is_learner)
        assert node.probe("http://127.0.0.1:2381/readyz") == 503
        promote(node, eventually(lambda: leader(members)))
        self.wait(node)

    def hand_over(self, nodes: list[Node], to: Node) -> None:
        leader(nodes).run("etcdctl", "move-leader", member_id(to, to))

    def read_a_copy_of_the_database(self, node: Node) -> None:
        """While no member runs, RKE2 reads its certificates from such a copy with etcd's code."""
        expected = ask(node, "endpoint", "hashkv")[0]["HashKV"]
        node.stop()
        node.directory("/tmp/copy")
        run(
            "cp", "-p", node.path(f"{self.DATA}/member/snap/db"), node.path("/tmp/copy")
        )
        hashed = node.run("etcdutl", "hashkv", "/tmp/copy/db", "--write-out=json")
        assert json.loads(hashed)["hash"] == expected["hash"], (hashed, expected)
        self.start(node)
        self.wait(node)

    def reset(self, node: Node) -> None:
        """`--cluster-reset`: a new name, one start on loopback alone, and then a usual one."""
        node.name += "f"
        self.configure(node, [node], "new")
        node.settings |= {
            "force-new-cluster": True,
            "advertise-client-urls": "https://127.0.0.1:2379",
            "listen-client-urls": "https://127.0.0.1:2379",
            "listen-peer-urls": "https://127.0.0.1:2380",
        }
        self.start(node)
        self.wait(node)
        assert_voters([node])
        node.stop()
        self.configure(node, [node], "new")
        self.start(node)
        self.wait(node)
        assert_data(node)


class Talos(Distribution):
    """A container of the user 60, with TLS 1.3 and both checks for corruption."""

    DATA = "/var/lib/etcd"
    TLS = "/system/secrets/etcd"

    @override
    def run(self) -> None:
        nodes = [self.machine(number) for number in (1, 2, 3)]
        first, second, third = nodes
        self.launch(first, [first], "new")
        self.wait(first)
        write_data(first)
        for count, node in enumerate([second, third], start=2):
            wait_until_added(node, first)
            self.launch(node, nodes[:count], "existing")
            promote(node, first)
            self.wait(node)
        assert_voters(nodes)

        # An upgrade holds a lock, and the node first gives up the leadership.
        first.run("etcdctl", "lock", "upgrade", "etcdctl", "version")
        leading = eventually(lambda: leader(nodes))
        other = next(node for node in nodes if node is not leading)
        leading.run("etcdctl", "move-leader", member_id(other, leading))
        self.exchange(nodes)
        first.run("etcdctl", "defrag")
        first.run("etcdctl", "snapshot", "save", SNAPSHOT)
        leave(third)
        assert_voters([first, second])

        # Without a quorum, the manual of Talos copies the database in place of a snapshot.
        first.kill()
        second.kill()
        run("cp", "-p", second.path(f"{self.DATA}/member/snap/db"), second.path("/tmp"))
        self.restore(first, SNAPSHOT)
        self.restore(second, "/tmp/db", "--skip-hash-check")
        for node in [first, second]:
            self.launch(node, [node], "new")
        for node in [first, second]:
            self.wait(node)
            assert_voters([node])
            assert_data(node)

    def machine(self, number: int) -> Node:
        node = self.lab.node(f"talos-{number}", user=60)
        node.directory(self.DATA)
        node.certify(self.TLS, "server", *LOOPBACK, f"IP:{node.address}")
        node.certify(self.TLS, "peer", f"IP:{node.address}")
        node.certify(self.TLS, "admin")
        use_client(node, "https://localhost:2379", self.TLS, "admin")
        return node

    def launch(self, node: Node, members: list[Node], state: str) -> None:
        node.settings = {
            "initial-cluster": initial_cluster(members),
            "initial-cluster-state": state,
        }
        self.start(node)

    @override
    def start(self, node: Node) -> None:
        node.start(
            "/usr/local/bin/etcd",
            f"--name={node.name}",
            f"--data-dir={self.DATA}",
            f"--advertise-client-urls={node.client_url}",
            f"--initial-advertise-peer-urls={node.peer_url}",
            "--listen-client-urls=https://0.0.0.0:2379",
            "--listen-client-http-urls=https://0.0.0.0:2383",
            "--listen-peer-urls=https://0.0.0.0:2380",
            "--auto-tls=false",
            "--peer-auto-tls=false",
            "--tls-min-version=TLS1.3",
            "--feature-gates=InitialCorruptCheck=true",
            "--feature-gates=CompactHashCheck=true",
            "--watch-progress-notify-interval=5s",
            *tls_flags(self.TLS),
            *as_flags(node.settings),
        )

    @override
    def check(self, node: Node) -> None:
        node.run("etcdctl", "get", "health")
        # Talos takes the ID of its member from this response.
        own = ask(node, "alarm", "list")["header"]["member_id"]
        assert f"{own:x}" == member_id(node, node)


class K0s(Distribution):
    """A child process of k0s, whose clients use TLS on a Unix socket."""

    DATA = "/var/lib/k0s/etcd"
    TLS = "/var/lib/k0s/pki/etcd"
    SOCKET = "/run/k0s/etcd/localhost:2379"

    @override
    def run(self) -> None:
        nodes = [self.controller(number) for number in (1, 2, 3)]
        first, second, third = nodes
        # A single controller corrects its peer URL after a change of its address.
        peer_url = first.peer_url
        first.peer_url = "https://127.0.0.1:2380"
        self.start(first)
        self.wait(first)
        write_data(first)
        own = member_id(first, first)
        first.stop()
        first.peer_url = peer_url
        self.start(first)
        self.wait(first)
        first.run("etcdctl", "member", "update", own, f"--peer-urls={peer_url}")

        for count, node in enumerate([second, third], start=2):
            wait_until_added(node, first)
            node.settings = {
                "initial-cluster": initial_cluster(nodes[:count]),
                "initial-cluster-state": "existing",
            }
            self.start(node)
            promote(node, first)
            self.wait(node)
            # k0s gives these flags only to a member without a database.
            assert node.path(f"{self.DATA}/member/snap/db").exists()
            node.settings = {}
        assert_voters(nodes)
        self.exchange(nodes)
        first.run("etcdctl", "snapshot", "save", SNAPSHOT)
        leave(third)
        assert_voters([first, second])

        second.stop()
        first.stop()
        self.restore(first, SNAPSHOT)
        self.start(first)
        self.wait(first)
        assert_voters([first])
        assert_data(first)

    def controller(self, number: int) -> Node:
        node = self.lab.node(f"controller{number}", user=997, group=0)
        node.directory(self.DATA)
        node.directory("/run/k0s/etcd")
        node.certify(self.TLS, "server", *LOOPBACK)
        node.certify(self.TLS, "peer", f"IP:{node.address}")
        node.certify(self.TLS, "client", *LOOPBACK)
        private = run("openssl", "genrsa", "-traditional", "2048")
        node.write(f"{self.TLS}/jwt.key", private)
        public = run(
            "openssl", "rsa", "-pubout", "-in", node.path(f"{self.TLS}/jwt.key")
        )
        node.write(f"{self.TLS}/jwt.pub", public)
        use_client(node, f"unixs://{self.SOCKET}", self.TLS, "client")
        return node

    @override
    def start(self, node: Node) -> None:
        urls = f"unixs://{self.SOCKET},https://127.0.0.1:2379"
        keys = f"pub-key={self.TLS}/jwt.pub,priv-key={self.TLS}/jwt.key"
        ciphers = [
            "AES_128_GCM_SHA256",
            "AES_256_GCM_SHA384",
            "CHACHA20_POLY1305_SHA256",
        ]
        suites = [
            f"TLS_ECDHE_{key}_WITH_{cipher}"
            for key in ["ECDSA", "RSA"]
            for cipher in ciphers
        ]
        node.start(
            "etcd",
            f"--name={node.name}",
            f"--data-dir={self.DATA}",
            f"--listen-client-urls={urls}",
            f"--advertise-client-urls={urls}",
            f"--listen-peer-urls={node.peer_url}",
            f"--initial-advertise-peer-urls={node.peer_url}",
            f"--auth-token=jwt,{keys},sign-method=RS512,ttl=10m",
            f"--cipher-suites={','.join(suites)}",
            "--tls-min-version=TLS1.2",
            "--log-level=info",
            "--enable-pprof=false",
            *tls_flags(self.TLS),
            *as_flags(node.settings),
        )

    @override
    def check(self, node: Node) -> None:
        node.run("etcdctl", "get", "health")
        own = status(node)["header"]["member_id"]
        assert own in [
            member["ID"] for member in ask(node, "member", "list")["members"]
        ]
        # k0s opens the socket to other users, and expects this owner.
        assert node.path(self.SOCKET).is_socket()
        assert node.path(self.SOCKET).stat().st_uid == node.user


class K0smotron(Distribution):
    """A StatefulSet whose init container and entry point are scripts for bash."""

    IMAGE = "etcd-shell"
    DATA = "/var/lib/k0s/etcd"
    TLS = "/var/lib/k0s/pki/etcd"
    SERVICE = "kmc-tenant-etcd"

    # These scripts need the same programs as k0smotron's, and make the same calls.
    JOIN = f"""set -euo pipefail
        [[ $(cat /etcd-config/bootstrapping) == false ]] || exit 0
        [[ -e {DATA}/member/snap/db || -e {DATA}/existing ]] && exit 0
        export ETCDCTL_ENDPOINTS=https://$SVC_NAME:2379
        own=https://$HOSTNAME.$SVC_NAME:2380
        list=$(etcdctl member list)
        for old in $(grep -F "$own" <<<"$list" | awk -F, '{{ print $1 }}'); do
            etcdctl member remove "$old"
        done
        etcdctl member add "$HOSTNAME" --peer-urls "$own"
        touch {DATA}/existing"""
    ENTRY = f"""[[ -e {DATA}/existing ]] && state=existing
        ETCD_INITIAL_CLUSTER_STATE=${{state:-new}} exec etcd "$@\""""

    @override
    def run(self) -> None:
        self.is_bootstrapping = True
        nodes = [self.pod(number) for number in (0, 1, 2)]
        for node in nodes:
            self.start(node)
        self.wait(*nodes)
        self.is_bootstrapping = False
        write_data(nodes[0])
        self.exchange(nodes)

        # The StatefulSet grows by one.
        nodes.append(self.pod(3))
        self.start(nodes[3])
        self.wait(*nodes)
        assert_voters(nodes)

        # A Pod returns with a new volume, and replaces its member.
        lost = nodes[1]
        before = member_id(lost, lost)
        lost.kill()
        self.wipe(lost)
        self.start(lost)
        self.wait(*nodes)
        assert member_id(lost, lost) != before
        assert_voters(nodes)
        assert_data(lost)
        nodes[0].run("etcdctl", "defrag", "--cluster")

    def pod(self, number: int) -> Node:
        node = self.lab.node(f"{self.SERVICE}-{number}")
        host = f"{node.name}.{self.SERVICE}"
        node.peer_url = f"https://{host}:2380"
        node.client_url = f"https://{host}:2379"
        # The Service is headless, and has the Pods that are not ready.
        self.lab.records += [(host, node.address), (self.SERVICE, node.address)]
        node.directory(self.DATA)
        services = [self.SERVICE, f"{self.SERVICE}.{DOMAIN}"]
        hosts = [f"DNS:{pod}{name}" for name in services for pod in ["", "*."]]
        for name in ["server", "peer"]:
            node.certify(self.TLS, name, *LOOPBACK, *hosts)
        use_client(node, "https://127.0.0.1:2379", self.TLS, "server")
        node.environment["SVC_NAME"] = self.SERVICE
        return node

    @override
    def start(self, node: Node) -> None:
        node.write("/etcd-config/bootstrapping", json.dumps(self.is_bootstrapping))
        node.write("/etcd-config/join.sh", self.JOIN)
        node.write("/etcd-config/etcd.sh", self.ENTRY)
        # kubelet repeats an init container that fails.
        eventually(lambda: node.run("/bin/bash", "/etcd-config/join.sh"))
        node.start(
            "/bin/bash",
            "/etcd-config/etcd.sh",
            f"--name={node.name}",
            f"--data-dir={self.DATA}",
            f"--initial-cluster={initial_cluster(self.lab.nodes)}",
            f"--advertise-client-urls={node.client_url}",
            f"--initial-advertise-peer-urls={node.peer_url}",
            "--listen-client-urls=https://0.0.0.0:2379",
            "--listen-peer-urls=https://0.0.0.0:2380",
            "--listen-metrics-urls=http://0.0.0.0:2381",
            "--tls-min-version=TLS1.2",
            "--enable-pprof=false",
            "--auto-compaction-mode=periodic",
            "--auto-compaction-retention=5m",
            "--snapshot-count=10000",
            *tls_flags(self.TLS),
        )

    @override
    def check(self, node: Node) -> None:
        assert node.probe(f"http://{node.address}:2381/readyz") == 200
        # The probe of older versions.
        node.run("etcdctl", "endpoint", "health")


class Kubespray(Distribution):
    """A unit of the type `notify` with all settings in variables, and checks in pipelines."""

    IMAGE = "etcd-shell"
    DATA = "/var/lib/etcd"
    TLS = "/etc/ssl/etcd/ssl"

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        # The sockets of the members that have not notified systemd yet.
        self.starting: dict[Node, socket.socket] = {}

    @override
    def run(self) -> None:
        nodes = [self.host(number) for number in (1, 2, 3)]
        first = nodes[0]
        # Kubespray restarts the members in every run unless this is its `etcd_version`.
        version = re.search(
            r"etcd Version: (\d+\.\d+\.\d+)", first.run("etcd", "--version")
        )
        assert f"etcdctl version: {version[1]}" in first.run("etcdctl", "version")
        for node in nodes:
            self.configure(node, nodes, "new")
            self.start(node)
        self.wait(*nodes)
        write_data(first)
        first.run("etcdctl", "snapshot", "save", SNAPSHOT)
        for node in nodes:
            self.configure(node, nodes, "existing")
        self.exchange(nodes)

        added = self.host(4)
        add = ["etcdctl", "member", "add", added.name, f"--peer-urls={added.peer_url}"]
        eventually(lambda: first.run(*add))
        first.run("/bin/bash", "-c", f"etcdctl member list | grep -w {added.address}")
        self.configure(added, [*nodes, added], "existing")
        self.start(added)
        self.wait(added)

        # A repeated run of the playbook accepts only this error.
        def is_known() -> None:
            again = first.attempt(*add)
            assert "Peer URLs already exists" in again.stderr, again.stderr

        eventually(is_known)
        remove = ["etcdctl", "member", "remove", member_id(added, first)]
        assert "removed from cluster" in eventually(lambda: first.run(*remove))
        added.wait_for_exit()
        assert_voters(nodes)

        for node in nodes:
            node.kill()
        self.restore(first, SNAPSHOT, "--initial-cluster-token=k8s_etcd")
        self.start(first)
        self.wait(first)
        assert_voters([first])
        assert_data(first)

    def host(self, number: int) -> Node:
        node = self.lab.node(f"etcd{number}")
        node.directory(self.DATA)
        node.directory("/run")
        node.certify(self.TLS, "member", *LOOPBACK, f"IP:{node.address}")
        node.certify(self.TLS, "admin")
        use_client(node, "https://127.0.0.1:2379", self.TLS, "admin")
        return node

    def configure(self, node: Node, members: list[Node], state: str) -> None:
        variables = {
            "NAME": node.name,
            "DATA_DIR": self.DATA,
            "INITIAL_CLUSTER": initial_cluster(members),
            "INITIAL_CLUSTER_STATE": state,
            "INITIAL_CLUSTER_TOKEN": "k8s_etcd",
            "INITIAL_ADVERTISE_PEER_URLS": node.peer_url,
            "ADVERTISE_CLIENT_URLS": node.client_url,
            "LISTEN_CLIENT_URLS": f"{node.client_url},https://127.0.0.1:2379",
            "LISTEN_PEER_URLS": node.peer_url,
            "METRICS": "basic",
            "ELECTION_TIMEOUT": "5000",
            "HEARTBEAT_INTERVAL": "250",
            "AUTO_COMPACTION_RETENTION": "8",
            "SNAPSHOT_COUNT": "10000",
            "QUOTA_BACKEND_BYTES": "2147483648",
            "MAX_REQUEST_BYTES": "1572864",
            "LOG_LEVEL": "info",
            "MAX_SNAPSHOTS": "5",
            "MAX_WALS": "5",
            "FEATURE_GATES": "InitialCorruptCheck=True",
            "WATCH_PROGRESS_NOTIFY_INTERVAL": "5s",
            "CLIENT_CERT_AUTH": "true",
            "PEER_CLIENT_CERT_AUTH": "True",
        }
        for port in ["", "PEER_"]:
            variables[f"{port}TRUSTED_CA_FILE"] = f"{self.TLS}/ca.crt"
            variables[f"{port}CERT_FILE"] = f"{self.TLS}/member.crt"
            variables[f"{port}KEY_FILE"] = f"{self.TLS}/member.key"
        node.environment |= {f"ETCD_{name}": value for name, value in variables.items()}

    @override
    def start(self, node: Node) -> None:
        node.path("/run/notify").unlink(missing_ok=True)
        systemd = self.lab.enter_context(
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        )
        systemd.bind(str(node.path("/run/notify")))
        systemd.settimeout(DEADLINE_S)
        self.starting[node] = systemd
        node.environment["NOTIFY_SOCKET"] = "/run/notify"
        node.start("/usr/local/bin/etcd")

    @override
    def check(self, node: Node) -> None:
        if systemd := self.starting.pop(node, None):
            while b"READY=1" not in systemd.recv(4096):
                pass
        member = node.path(f"{self.TLS}/member")
        options = ["--insecure", "--cert", f"{member}.crt", "--key", f"{member}.key"]
        assert node.probe(f"{node.client_url}/health", *options) == 200
        for command in ["status", "health"]:
            node.run("etcdctl", "endpoint", "--cluster", command)


def as_flags(settings: dict) -> list[str]:
    """The settings as a command line."""
    return [f"--{name}={value}" for name, value in settings.items()]
