"""Nodes that run the programs of an image as a container runtime does, on a network with DNS.

A node has its own network namespace, host name and root file system, so a test can use the ports and
the paths of a distribution unchanged. Each program is the first process of its own PID namespace.
"""

import itertools
import json
import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile
import threading
from contextlib import ExitStack
from pathlib import Path

from support import DEADLINE_S, WORKSPACE, eventually, image, run

ETCD = WORKSPACE / "target/tools/etcd"

# The search domain of the nodes: that of a Pod.
DOMAIN = "default.svc.cluster.local"

_NUMBERS = itertools.count(1)


class Lab(ExitStack):
    """A network, its name server and its certificate authority, for members of one program."""

    def __init__(self, program: str, image_name: str) -> None:
        super().__init__()
        number = next(_NUMBERS)
        self.program = program
        self.network = f"198.18.{number}"
        self.bridge = f"lab{number}"
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.nodes: list[Node] = []
        # Pairs of a name without DOMAIN and an address. The first name of an address is its reverse entry.
        self.records: list[tuple[str, str]] = []
        self.image = self.folder / "image"
        self.config = _unpack(image_name, self.image)
        shutil.copy(ETCD, self.image / "usr/local/bin/upstream")
        run("ip", "link", "add", self.bridge, "up", "type", "bridge")
        self.callback(run, "ip", "link", "delete", self.bridge)
        run("ip", "address", "add", f"{self.network}.254/24", "dev", self.bridge)
        self._start_name_server()
        self.certify("ca", "-addext", "basicConstraints=critical,CA:true")

    def node(self, name: str, user: int = 0, group: int | None = None) -> Node:
        """Adds a node whose programs run as this user."""
        node = Node(self, name, user, user if group is None else group)
        self.nodes.append(node)
        return node

    def certify(self, name: str, *options: str) -> None:
        """Writes NAME.crt and NAME.key."""
        files = ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
        key = ["-newkey", "rsa:2048", "-nodes", "-subj", f"/CN={name}"]
        run("openssl", "req", "-x509", *key, *files, *options, cwd=self.folder)

    def _start_name_server(self) -> None:
        server = self.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        server.bind((f"{self.network}.254", 53))
        server.settimeout(0.2)
        stop = threading.Event()

        def serve() -> None:
            while not stop.is_set():
                try:
                    query, client = server.recvfrom(512)
                except TimeoutError:
                    continue
                server.sendto(_answer(query, self.records), client)

        thread = threading.Thread(target=serve)
        thread.start()
        self.callback(thread.join)
        self.callback(stop.set)


class Node:
    """A machine or a Pod, with at most one member."""

    def __init__(self, lab: Lab, name: str, user: int, group: int) -> None:
        self.lab = lab
        self.name = name
        self.user = user
        self.group = group
        self.address = f"{lab.network}.{len(lab.nodes) + 1}"
        self.peer_url = f"https://{self.address}:2380"
        self.client_url = f"https://{self.address}:2379"
        self.environment = {"HOSTNAME": name}
        # Those of the next start, in the form that the distribution uses.
        self.settings: dict = {}
        self.member: subprocess.Popen[bytes] | None = None
        self.root = lab.folder / name
        self.log = lab.folder / f"{name}.log"
        self.log.touch()
        run("cp", "--archive", "--link", lab.image, self.root)
        (self.root / "proc").mkdir()
        (self.root / "dev").mkdir()
        run("cp", "--archive", "/dev/null", "/dev/urandom", self.root / "dev")
        self.write("/etc/hosts", "127.0.0.1 localhost\n")
        resolver = f"nameserver {lab.network}.254\nsearch {DOMAIN}\noptions ndots:5\n"
        self.write("/etc/resolv.conf", resolver)
        self.install(lab.program)
        self._connect()
        lab.callback(self.kill)

    def path(self, path: str) -> Path:
        """The place of one of the node's files."""
        return self.root / path.removeprefix("/")

    def directory(self, path: str) -> None:
        """Creates a directory for the node's user alone."""
        self.path(path).mkdir(mode=0o700, parents=True, exist_ok=True)
        os.chown(self.path(path), self.user, self.group)

    def write(self, path: str, text: str) -> None:
        """Writes a file that belongs to the node's user."""
        self.path(path).parent.mkdir(parents=True, exist_ok=True)
        self.path(path).write_text(text)
        os.chown(self.path(path), self.user, self.group)

    def certify(self, folder: str, name: str, *hosts: str) -> None:
        """Writes NAME.crt, NAME.key and ca.crt to the folder. A host is `IP:…` or `DNS:…`."""
        options = ["-CA", "ca.crt", "-CAkey", "ca.key"]
        options += ["-addext", "basicConstraints=CA:false"]
        options += ["-addext", "extendedKeyUsage=serverAuth,clientAuth"]
        if hosts:
            options += ["-addext", "subjectAltName=" + ",".join(hosts)]
        self.lab.certify(name, *options)
        for file in [f"{name}.crt", f"{name}.key", "ca.crt"]:
            self.write(f"{folder}/{file}", (self.lab.folder / file).read_text())

    def install(self, program: str) -> None:
        """Makes `etcd` the image's own program, or real etcd."""
        link = self.path("/usr/local/bin/etcd")
        link.unlink()
        link.symlink_to({"quorate": "quorate", "etcd": "upstream"}[program])
        self.program = program

    def run(self, *command: str) -> str:
        """Runs a program of the image that must succeed, and returns its output."""
        return run(*self._in_container(command))

    def attempt(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Runs a program of the image that may fail."""
        return subprocess.run(
            self._in_container(command),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=DEADLINE_S,
            check=False,
        )

    def probe(self, url: str, *options: str | Path) -> int:
        """The status of a GET from the node's network; 0 without a response."""
        curl = ["curl", "--silent", "--noproxy", "*", "--max-time", "5"]
        curl += ["--output", "/dev/null", "--write-out", "%{http_code}"]
        command = [*self._enter, *curl, *options, url]
        return int(subprocess.run(command, capture_output=True, check=False).stdout)

    def start(self, *command: str) -> None:
        """Starts the member without waiting for it."""
        with self.log.open("a") as log:
            self.member = subprocess.Popen(
                self._in_container(command),
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=log,
            )

    def check_running(self) -> None:
        """Fails with an error that `eventually` does not retry."""
        if self.member is None or self.member.poll() is not None:
            raise RuntimeError(f"the member of {self.name} does not run")

    def stop(self) -> None:
        """Sends SIGTERM to the member, and waits for its exit."""
        self.check_running()
        self._signal(signal.SIGTERM)
        self.wait_for_exit()

    def wait_for_exit(self) -> None:
        """Waits as long as Kubernetes and k0s do before they kill a member."""
        self.member.wait(30)
        self.member = None

    def kill(self) -> None:
        """Kills the member, if it runs."""
        if self.member is not None and self.member.poll() is None:
            self._signal(signal.SIGKILL)
            self.member.wait(DEADLINE_S)
        self.member = None

    def _signal(self, number: int) -> None:
        """The member is the child of `unshare`, which forwards no signals."""
        pid = self.member.pid
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        os.kill(int(children[0]) if children else pid, number)

    def _in_container(self, command: tuple[str, ...]) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        variables += self.lab.config["Env"]
        # Talos has the lowest limit of open files. A user other than root has no capabilities.
        limit = ["prlimit", "--nofile=10240", "env", "--ignore-environment", *variables]
        container = [shutil.which("unshare"), "--pid", "--fork", "--mount-proc"]
        container += [f"--root={self.root}", f"--wd={self.lab.config['WorkingDir']}"]
        container += [f"--setuid={self.user}", f"--setgid={self.group}"]
        return [*self._enter, *limit, *container, *command]

    def _connect(self) -> None:
        holder = subprocess.Popen(["unshare", "--net", "--uts", "sleep", "infinity"])
        self.lab.callback(holder.wait)
        self.lab.callback(holder.kill)

        def has_namespaces() -> None:
            assert Path(f"/proc/{holder.pid}/comm").read_text() == "sleep\n"

        eventually(has_namespaces)
        self._enter = ["nsenter", "--net", "--uts", f"--target={holder.pid}"]
        peer = ["type", "veth", "peer", "name", "eth0", "netns", str(holder.pid)]
        bridge = ["master", self.lab.bridge]
        run("ip", "link", "add", f"to{holder.pid}", "up", *bridge, *peer)
        script = f"""echo {self.name} >/proc/sys/kernel/hostname
            ip address add {self.address}/24 dev eth0
            ip link set eth0 up
            ip link set lo up"""
        run(*self._enter, "sh", "-ec", script)


def _unpack(name: str, root: Path) -> dict:
    """Extracts the layers of an image, and returns its runtime configuration."""
    folder, digest = image(name)

    def blob(descriptor: dict) -> Path:
        return folder / "blobs" / descriptor["digest"].replace(":", "/")

    manifest = json.loads(blob({"digest": f"sha256:{digest}"}).read_text())
    root.mkdir()
    for layer in manifest["layers"]:
        run("tar", "-xzf", blob(layer), "-C", root)
    return json.loads(blob(manifest["config"]).read_text())["config"]


def _answer(query: bytes, records: list[tuple[str, str]]) -> bytes:
    """The response to a DNS query (RFC 1035) for addresses, or for the name of an address."""
    a_record, pointer_record, name_error = 1, 12, 3
    labels = []
    at = 12
    while length := query[at]:
        labels.append(query[at + 1 : at + 1 + length].decode().lower())
        at += 1 + length
    (kind,) = struct.unpack_from("!H", query, at + 1)
    if kind == pointer_record:
        wanted = ".".join(reversed(labels[:4]))
        known = [name for name, address in records if address == wanted][:1]
        names = [f"{name}.{DOMAIN}.".encode().split(b".") for name in known]
        values = [
            b"".join(bytes([len(label)]) + label for label in name) for name in names
        ]
    else:
        wanted = ".".join(labels)
        known = [address for name, address in records if f"{name}.{DOMAIN}" == wanted]
        values = [socket.inet_aton(address) for address in known if kind == a_record]
    flags = 0x8580 if known else 0x8580 | name_error
    response = query[:2] + struct.pack("!5H", flags, 1, len(values), 0, 0)
    response += query[12 : at + 5]
    for value in values:
        # The name is a pointer to that of the question.
        response += struct.pack("!HHHIH", 0xC00C, kind, 1, 0, len(value)) + value
    return response
