"""Containers with Debian 12 and systemd, on one bridge in the network namespace of the tests."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import CACHED_TOOLS, HOSTS, eventually, released, run

BRIDGE = "machines"


class Machine:
    """The machine nodeN with the address 192.0.2.N, until the end of the test."""

    def __init__(self, test: unittest.TestCase, number: int = 1) -> None:
        self.name = f"node{number}"
        cgroup = tempfile.mkdtemp(dir=os.environ["QUORATE_CGROUP"])
        enter = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
        namespaces = ["--pid", "--mount", "--uts", "--ipc", "--net", "--cgroup"]
        self.process = subprocess.Popen(
            ["sh", "-ec", enter, cgroup, "unshare", *namespaces]
            + ["--fork", "--kill-child", Path(__file__).with_name("boot.sh")]
            + [self.name, CACHED_TOOLS / "debian-12-root-2", tempfile.mkdtemp()],
            stdin=subprocess.DEVNULL,
        )
        test.addCleanup(self.power_off)
        self.pid = eventually(self._systemd)
        self.root = Path(f"/proc/{self.pid}/root")
        eventually(lambda: self.run("systemctl is-active multi-user.target"))
        self._connect(number)
        (self.root / "etc/hosts").write_text(HOSTS)
        self.upload(released("*_amd64.deb"))

    def run(self, script: str) -> str:
        """Runs commands as root in /root; all must succeed."""
        path = "PATH=/usr/sbin:/usr/bin"
        shell = ["env", "-i", path, "sh", "-ec", f"cd /root\n{script}"]
        return run("nsenter", "--all", "--target", self.pid, *shell)

    def upload(self, *files: Path) -> None:
        """Copies files to /root."""
        for file in files:
            shutil.copy(file, self.root / "root")

    def unit(self) -> str:
        """The state of etcd.service, such as `enabled active`."""
        states = self.run(
            "systemctl is-enabled etcd || :; systemctl is-active etcd || :"
        )
        return " ".join(states.split())

    def program(self) -> str:
        """The name of the file that the member runs."""
        pid = "$(systemctl show --value --property MainPID etcd)"
        return self.run(f'basename "$(readlink /proc/{pid}/exe)"')

    def power_off(self) -> None:
        """Kills all processes of the machine."""
        self.process.kill()
        self.process.wait()
        # The kernel removes the link later, and until then it would answer for the address.
        if hasattr(self, "pid"):
            link = ["ip", "link", "delete", f"to{self.pid}"]
            subprocess.run(link, capture_output=True, check=False)

    def _systemd(self) -> str:
        """The process ID of systemd. Before it runs, the container still has the host's files."""
        pid = self.process.pid
        if self.process.poll() is not None:
            raise RuntimeError(f"{self.name} has not booted")
        child = Path(f"/proc/{pid}/task/{pid}/children").read_text().strip()
        assert child, "unshare has no child"
        assert run("cat", f"/proc/{child}/comm") == "systemd", "systemd does not run"
        return child

    def _connect(self, number: int) -> None:
        if BRIDGE not in run("ip", "link"):
            run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
        peer = ["type", "veth", "peer", "name", "eth0", "netns", self.pid]
        run("ip", "link", "add", f"to{self.pid}", "up", "master", BRIDGE, *peer)
        inside = ["nsenter", "--net", "--target", self.pid, "ip"]
        run(*inside, "address", "add", f"192.0.2.{number}/24", "dev", "eth0")
        run(
            *inside,
            "link",
            "set",
            "eth0",
            "address",
            f"02:00:00:00:00:{number:02}",
            "up",
        )
