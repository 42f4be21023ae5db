"""The steps that the distributions have in common. Each step must pass with etcd and with Quorate."""

import json
import shutil
from abc import ABC, abstractmethod

from lab import Lab, Node
from support import eventually

# The errors after which RKE2 repeats `MemberAdd`. It compares the whole text, and exits on any other.
ADD_LATER = [
    "etcdserver: unhealthy cluster",
    "etcdserver: too many learner members in cluster",
]

# It is in every snapshot, and must survive every step.
KEY = "/registry/namespaces/default"


class Distribution(ABC):
    """The members of one cluster, as a distribution configures and checks them."""

    IMAGE = "etcd"
    DATA: str

    def __init__(self, lab: Lab) -> None:
        self.lab = lab

    @abstractmethod
    def run(self) -> None:
        """The life of a cluster."""

    @abstractmethod
    def start(self, node: Node) -> None:
        """Starts the member with the settings that it had last."""

    @abstractmethod
    def check(self, node: Node) -> None:
        """Asserts what the distribution requires of a member that has started."""

    def wait(self, *nodes: Node) -> None:
        """Waits until the members pass the check."""
        for node in nodes:
            eventually(lambda node=node: (node.check_running(), self.check(node)))

    def exchange(self, nodes: list[Node]) -> None:
        """Changes the program to etcd and back, on one member after the other."""
        for program in ["etcd", self.lab.program]:
            for node in nodes:
                node.stop()
                node.install(program)
                self.start(node)
                self.wait(*nodes)
                assert_data(node)

    def restore(self, node: Node, snapshot: str, *options: str) -> None:
        """Replaces the data with a cluster of one. The distributions link the code of etcdutl."""
        node.run("etcdutl", "snapshot", "status", snapshot)
        self.wipe(node)
        member = [f"--name={node.name}", f"--data-dir={self.DATA}"]
        member += [f"--initial-advertise-peer-urls={node.peer_url}"]
        member += [f"--initial-cluster={node.name}={node.peer_url}"]
        node.run("etcdutl", "snapshot", "restore", snapshot, *member, *options)

    def wipe(self, node: Node) -> None:
        """Leaves an empty data directory."""
        shutil.rmtree(node.path(self.DATA))
        node.directory(self.DATA)


def use_client(node: Node, endpoints: str, folder: str, name: str) -> None:
    """Sets the endpoints and the certificate of etcdctl on this node."""
    node.environment |= {
        "ETCDCTL_ENDPOINTS": endpoints,
        "ETCDCTL_CACERT": f"{folder}/ca.crt",
        "ETCDCTL_CERT": f"{folder}/{name}.crt",
        "ETCDCTL_KEY": f"{folder}/{name}.key",
    }


def tls_flags(folder: str) -> list[str]:
    """Mutual TLS on both ports, with the certificates `server` and `peer`."""
    flags = []
    for port, name in [("", "server"), ("peer-", "peer")]:
        flags += [f"--{port}client-cert-auth=true"]
        flags += [f"--{port}trusted-ca-file={folder}/ca.crt"]
        flags += [f"--{port}cert-file={folder}/{name}.crt"]
        flags += [f"--{port}key-file={folder}/{name}.key"]
    return flags


def initial_cluster(nodes: list[Node]) -> str:
    """The value of `--initial-cluster`."""
    return ",".join(f"{node.name}={node.peer_url}" for node in nodes)


def ask(node: Node, *command: str) -> dict:
    """The response to a command of etcdctl."""
    return json.loads(node.run("etcdctl", *command, "--write-out=json"))


def status(node: Node) -> dict:
    """The status of the node's first endpoint."""
    return ask(node, "endpoint", "status")[0]["Status"]


def member_id(node: Node, at: Node) -> str:
    """The ID of the node's member, from the list of another one."""
    members = ask(at, "member", "list")["members"]
    (member,) = [member for member in members if member["peerURLs"] == [node.peer_url]]
    return f"{member['ID']:x}"


def leader(nodes: list[Node]) -> Node:
    """The node whose member leads."""
    for node in nodes:
        own = status(node)
        if own.get("leader") == own["header"]["member_id"]:
            return node
    raise AssertionError("the cluster has no leader")


def add_learner(node: Node, at: Node) -> bool:
    """Returns false if the cluster has refused it for now."""
    urls = f"--peer-urls={node.peer_url}"
    added = at.attempt("etcdctl", "member", "add", node.name, urls, "--learner")
    if added.returncode == 0:
        return True
    if added.stderr.splitlines()[-1].removeprefix("Error: ") not in ADD_LATER:
        raise RuntimeError(f"the join of {node.name} has failed: {added.stderr}")
    return False


def wait_until_added(node: Node, at: Node) -> None:
    """Adds a learner as soon as the cluster accepts it."""

    def attempt() -> None:
        assert add_learner(node, at), f"the cluster does not accept {node.name}"

    eventually(attempt)


def promote(node: Node, at: Node) -> None:
    """Promotes a learner as soon as it has caught up."""
    learner = member_id(node, at)
    eventually(lambda: at.run("etcdctl", "member", "promote", learner))


def leave(node: Node) -> None:
    """The member removes itself, and must then exit without a signal."""
    own = member_id(node, node)

    def attempt() -> None:
        removed = node.attempt("etcdctl", "member", "remove", own)
        has_stopped = "etcdserver: server stopped" in removed.stderr
        assert removed.returncode == 0 or has_stopped, removed.stderr

    eventually(attempt)
    node.wait_for_exit()


def write_data(node: Node) -> None:
    """Writes the key that `assert_data` expects."""
    node.run("etcdctl", "put", KEY, "kept")


def assert_data(node: Node) -> None:
    """The member serves the key."""
    value = eventually(lambda: node.run("etcdctl", "get", KEY, "--print-value-only"))
    assert value == "kept", f"{node.name} has {value!r}"


def assert_voters(nodes: list[Node]) -> None:
    """The cluster has exactly these members, and no learner."""
    members = eventually(lambda: ask(nodes[0], "member", "list"))["members"]
    seen = [
        (each.get("name"), each["peerURLs"], "isLearner" in each) for each in members
    ]
    expected = [(node.name, [node.peer_url], False) for node in nodes]
    assert sorted(seen) == sorted(expected), f"the members are {seen}"
