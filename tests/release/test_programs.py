"""The files of the release, and clusters of the programs in them."""

import json
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from machine import Machine
from support import (
    ARCHITECTURES,
    CACHED_TOOLS,
    DIST,
    HOSTS,
    TARGET,
    eventually,
    released,
    run,
)

MACHINES = {
    name: {"amd64": "x86_64", "arm64": "aarch64"}[name] for name in ARCHITECTURES
}
PROGRAMS = ["etcd", "etcdctl", "etcdutl", "quorate", "quorate-backup"]
DOCUMENTS = [
    "LICENSE",
    "LICENSES-etcd",
    "LICENSES-libraries",
    "standalone.md",
    "backup.md",
]
# The files for the shells and for man in the archive, and where the .deb installs them.
HELP = {
    "completions/quorate.bash": "bash-completion/completions/quorate",
    "completions/_quorate": "zsh/vendor-completions/_quorate",
    "completions/quorate.fish": "fish/vendor_completions.d/quorate.fish",
    "man/man1/quorate.1.gz": "man/man1/quorate.1.gz",
    "man/man1/quorate-migrate-mirror.1.gz": "man/man1/quorate-migrate-mirror.1.gz",
}


def unpacked(architecture: str) -> Path:
    """The one folder in the archive."""
    to = Path(tempfile.gettempdir()) / architecture
    if not to.exists():
        to.mkdir()
        run("tar", "-xf", released(f"*-linux-{architecture}.tar.gz"), cwd=to)
    (folder,) = to.iterdir()
    return folder


def old_system(architecture: str) -> Path:
    """A root directory with only glibc 2.28, libgcc, a hosts file and `etcd`."""
    (toolchain,) = CACHED_TOOLS.glob(f"gcc-*-glibc-2.28-{architecture}")
    (glibc,) = toolchain.glob("*-conda-linux-gnu/sysroot/lib64")
    root = Path(tempfile.mkdtemp())
    (root / "lib64").mkdir()
    (root / "lib").symlink_to("lib64")
    libraries = list(toolchain.glob("lib/gcc/*/*/libgcc_s.so.1"))
    for name in ["ld-linux*", "libc", "libm", "libdl", "librt", "libpthread"]:
        libraries += glibc.glob(f"{name}.so.?")
    for library in [*libraries, glibc / "libnss_files.so.2"]:
        shutil.copy(library, root / "lib64")
    (root / "etc").mkdir()
    (root / "etc/hosts").write_text(HOSTS)
    (root / "etc/nsswitch.conf").write_text("hosts: files\n")
    shutil.copy(unpacked(architecture) / "etcd", root)
    return root


class Files(unittest.TestCase):
    def test_every_file_has_its_checksum(self) -> None:
        checked = run("sha256sum", "--check", "--strict", "SHA256SUMS", cwd=DIST)
        files = sorted(DIST.glob("quorate*"))
        self.assertEqual(len(files), 7 * len(MACHINES))
        self.assertEqual(checked.split("\n"), [f"{file.name}: OK" for file in files])

    def test_the_archives_are_laid_out_like_those_of_etcd(self) -> None:
        programs = unpacked("amd64")
        version = run(programs / "etcd", "--version").split()[2]
        for tool in ["etcdctl", "etcdutl"]:
            self.assertIn(f"{tool} version: {version}", run(programs / tool, "version"))
        for architecture in MACHINES:
            folder = unpacked(architecture)
            self.assertEqual(folder.name, f"etcd-v{version}-linux-{architecture}")
            names = sorted(file.name for file in folder.iterdir())
            self.assertEqual(
                names, sorted([*PROGRAMS, *DOCUMENTS, "backup", "completions", "man"])
            )
            self.assertIn("etcdctl/v3", (folder / "LICENSES-etcd").read_text())
            for crate in ["ring", "raft", "object_store"]:
                self.assertIn(
                    f"\n{crate} v", (folder / "LICENSES-libraries").read_text()
                )
            self.assertIn("quorate::main", run("nm", "--demangle", folder / "quorate"))

    def test_the_packages_have_the_programs_of_the_archives(self) -> None:
        for architecture, machine in MACHINES.items():
            deb, rpm = released(f"*_{architecture}.deb"), released(f"*.{machine}.rpm")
            self.assertEqual(run("dpkg-deb", "-f", deb, "Architecture"), architecture)
            query = ["rpm", "--dbpath", tempfile.mkdtemp(), "-qp", rpm, "--qf"]
            self.assertEqual(run(*query, "%{ARCH}"), machine)
            digests = run(*query, "[%{FILEDIGESTS}  %{FILENAMES}\n]")
            with tempfile.TemporaryDirectory() as root:
                run("dpkg-deb", "--extract", deb, root)
                for name in PROGRAMS:
                    program = unpacked(architecture) / name
                    run("cmp", program, f"{root}/usr/bin/{name}")
                    self.assertIn(run("sha256sum", program).split()[0], digests)
                for name, installed in HELP.items():
                    file = unpacked(architecture) / name
                    run("cmp", file, f"{root}/usr/share/{installed}")
                    digest = run("sha256sum", file).split()[0]
                    in_rpm = installed.replace("vendor-completions", "site-functions")
                    self.assertIn(f"{digest}  /usr/share/{in_rpm}", digests)
                page = run("zcat", f"{root}/usr/share/man/man1/etcd.1.gz")
                self.assertIn(r"\-\-data\-dir", page)

    def test_the_completions_are_those_of_the_program(self) -> None:
        script = run(unpacked("amd64") / "quorate", "completion", "bash")
        for architecture in MACHINES:
            packed = unpacked(architecture) / "completions/quorate.bash"
            self.assertEqual(packed.read_text().strip(), script)


class Clusters(unittest.TestCase):
    @unittest.skipUnless("arm64" in MACHINES, "ARCHITECTURES has no arm64")
    def test_arm64_under_qemu(self) -> None:
        root = old_system("arm64")
        qemu = ["qemu-aarch64", "-L", root]
        self.survive_the_leader([*qemu, root / "etcd"])
        for tool in ["etcdctl", "etcdutl"]:
            run(*qemu, unpacked("arm64") / tool, "version")
        run(*qemu, unpacked("arm64") / "quorate-backup", "--version")

    def test_amd64_with_glibc_2_28(self) -> None:
        root = old_system("amd64")
        self.survive_the_leader(["chroot", root, "/etcd"])
        shutil.copy(unpacked("amd64") / "quorate-backup", root)
        run("chroot", root, "/quorate-backup", "--version")

    def test_the_program_of_cargo_install(self) -> None:
        hosts = Path(tempfile.mkdtemp()) / "hosts"
        hosts.write_text(HOSTS)
        script = 'mount --bind "$0" /etc/hosts; exec "$@"'
        with_hosts = ["unshare", "--mount", "sh", "-ec", script, hosts]
        self.survive_the_leader([*with_hosts, TARGET / "installed/bin/quorate"])

    def test_names_resolve_through_the_modules_of_the_machine(self) -> None:
        machine = Machine(self)
        machine.upload(unpacked("amd64") / "etcd")
        # Only nss-myhostname resolves these names. The member starts if both have the same addresses.
        machine.run(
            "systemd-run --service-type=notify /root/etcd --data-dir=/root/data"
            " --initial-advertise-peer-urls=http://a.localhost:2380"
            " --initial-cluster=default=http://b.localhost:2380"
        )

    def survive_the_leader(self, command: list[str | Path]) -> None:
        """Three members, which reach each other by name, keep a key when their leader is killed."""
        run("ip", "link", "set", "lo", "up")
        folder = Path(tempfile.mkdtemp())
        peers = {n: f"http://m{n}.test:{n}2380" for n in (1, 2, 3)}
        cluster = ",".join(f"m{n}={url}" for n, url in peers.items())
        members = {}
        for n, peer in peers.items():
            client = f"http://127.0.0.1:{n}2379"
            flags = [f"--name=m{n}", f"--initial-cluster={cluster}"]
            flags += [f"--initial-advertise-peer-urls={peer}", "--log-level=error"]
            flags += [f"--listen-peer-urls=http://127.0.0.1:{n}2380"]
            flags += [
                f"--{kind}-client-urls={client}" for kind in ("listen", "advertise")
            ]
            members[client] = subprocess.Popen([*command, *flags], cwd=folder)
            self.addCleanup(members[client].wait)
            self.addCleanup(members[client].kill)

        def etcdctl(*arguments: str) -> str:
            endpoints = "--endpoints=" + ",".join(members)
            return run(unpacked("amd64") / "etcdctl", endpoints, *arguments)

        def leader() -> str:
            for member in json.loads(etcdctl("endpoint", "status", "-w", "json")):
                status = member["Status"]
                if status.get("leader") == status["header"]["member_id"]:
                    return member["Endpoint"]
            raise AssertionError("the cluster has no leader")

        eventually(lambda: etcdctl("put", "key", "before"))
        members.pop(eventually(leader)).kill()
        self.assertEqual(eventually(lambda: etcdctl("get", "key")), "key\nbefore")
        eventually(lambda: etcdctl("put", "key", "after"))
