"""The commands of docs/machines/backup.md under systemd, and the members of docs/reference/cis.md."""

import json
import re
import unittest
from concurrent.futures import ThreadPoolExecutor

import cis
from machine import Machine
from support import WORKSPACE, eventually, image, manual, released, run

PAGE = "backup"
CREDENTIALS = "AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY='a $ecret'"
WITH_SETTINGS = "export $(grep ^ETCDCTL_ /etc/quorate/backup.conf)\n"
LIST = "quorate-backup list"
PID = "systemctl show --value --property MainPID quorate-backup"
KUBEADM_MANIFEST = "tests/kubetest/tests/kube/kubeadm/node-1.yaml"


def flags_in(manifest: str) -> list[str]:
    """The flags in the manifest of a Pod."""
    text = (WORKSPACE / manifest).read_text()
    return re.findall(r"^ +- (--.*)", text, re.MULTILINE)


class Backups(unittest.TestCase):
    def setUp(self) -> None:
        """A fourth machine has the keys, and is s3.example.com."""
        self.safe = safe = Machine(self, 4)
        safe.upload((WORKSPACE / "target/tools/versitygw").resolve())
        safe.run(manual("Create the certificates") + manual("Create a key", PAGE))
        safe.run(f"""openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \\
                -subj /CN=s3 -addext basicConstraints=CA:false \\
                -addext subjectAltName=DNS:s3.example.com \\
                -CA members-ca.crt -CAkey members-ca.key -keyout s3.key -out s3.crt
            mkdir -p /srv/objects/backups /srv/metadata
            {CREDENTIALS}
            systemd-run /root/versitygw --port :443 --cert /root/s3.crt --key /root/s3.key \\
                --access "$AWS_ACCESS_KEY_ID" --secret 'a $$ecret' \\
                --virtual-domain s3.example.com posix --sidecar /srv/metadata /srv/objects""")

    def test_three_lost_machines_are_restored_at_a_point_in_time(self) -> None:
        machines = [self.configured(number) for number in (1, 2, 3)]
        for machine in machines:
            machine.run(manual("Start"))
        self.await_backup(machines[0])
        self.assertEqual(cis.failed_on(machines[0], "/var/lib/etcd/default"), [])
        (active,) = [m for m in machines if self.metric(m, "active")]
        self.assertEqual(active.run(LIST).count("verified"), 1)
        verify = "systemd-analyze verify /usr/lib/systemd/system/quorate-* 2>&1"
        self.assertEqual(active.run(verify), "")
        mode = active.run("stat -c %a /etc/quorate/backup.conf")
        self.assertEqual(mode, "600")

        active.power_off()
        machines.remove(active)
        eventually(
            lambda: self.assertTrue(any(self.metric(m, "active") for m in machines))
        )
        time = self.delete_a_key(machines[0])
        self.assertEqual(self.check(machines[0]).count("verified"), 2)
        for machine in machines:
            self.assertNotIn(
                "ecret", machine.run("journalctl; systemctl show quorate-backup")
            )
            machine.power_off()

        first, *others = [self.configured(number) for number in (1, 2, 3)]
        restore = f"time={time}\n" + manual("Restore a point in time", PAGE)
        first.run(restore)
        with self.assertRaisesRegex(AssertionError, "would make a second cluster"):
            others[0].run(restore)
        self.join(others, manual("Add the other members", PAGE))
        self.assertEqual(others[1].run(WITH_SETTINGS + "etcdctl get key"), "key\nkept")
        for machine in (first, others[0]):
            self.assertEqual(cis.failed_on(machine, "/var/lib/etcd/default"), [])
        eventually(lambda: self.assertEqual(first.run(LIST).count("cluster "), 2))

        # Only root may write to the place of the new directories.
        others[0].run("""systemctl stop etcd; mv /var/lib/etcd/default /root
            mkdir -p /srv/data /srv/log
            echo ETCD_DATA_DIR=/srv/data >> /etc/default/etcd
            echo 'DAEMON_ARGS="--wal-dir /srv/log"' >> /etc/default/etcd""")
        others[0].run(manual("Replace the member", "replace-a-member"))
        self.await_three_voters(others[0])

        for machine in (first, *others):
            machine.run("systemctl stop etcd")
        first.run("""recover="quorate util recover --data-dir /var/lib/etcd/default"
            eval "$($recover | tail -n 1)"
            systemctl start etcd""")
        for machine in others:
            machine.run("rm -rf /var/lib/etcd/default /srv/data /srv/log/*")
        page = "../on-call/lost-quorum-on-machines"
        self.join(others, manual("Add the other members", page))

    def test_the_image_under_kubeadm_is_saved_and_restored(self) -> None:
        machine = self.control_plane()
        self.start_static_pod(machine)
        self.await_backup(machine)
        time = self.delete_a_key(machine)
        self.assertEqual(cis.failed_on(machine, "/var/lib/etcd"), [])
        machine.power_off()

        machine = self.control_plane()
        restore = manual("Restore under kubeadm", PAGE)
        machine.run(f"time={time} address=192.0.2.1\n{restore}")
        self.start_static_pod(machine)
        value = eventually(lambda: machine.run(WITH_SETTINGS + "etcdctl get key"))
        self.assertEqual(value, "key\nkept")
        self.assertEqual(machine.unit(), "disabled inactive")

    def join(self, machines: list[Machine], command: str) -> None:
        """Runs the command on all machines at once."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda machine: machine.run(command), machines))
        for machine in machines:
            self.assertEqual(machine.unit(), "enabled active")
        self.await_three_voters(machines[0])

    def await_three_voters(self, machine: Machine) -> None:
        explain = WITH_SETTINGS + "quorate explain"
        eventually(lambda: self.assertIn("3 voters, 3 healthy", machine.run(explain)))

    def configured(self, number: int) -> Machine:
        machine = self.installed(number)
        commands = manual("Configure each machine")
        machine.run(commands.replace("name=node1", f"name={machine.name}", 1))
        machine.run(f"{CREDENTIALS}\n" + manual("Schedule backups", PAGE))
        return machine

    def installed(self, number: int) -> Machine:
        """A machine with the package, the keys, and trust in the store."""
        machine = Machine(self, number)
        home = self.safe.root / "root"
        machine.upload(*home.glob("*.crt"), *home.glob("*.key"))
        machine.run(manual("Install"))
        machine.run("install -D members-ca.crt /etc/ssl/certs/ca-certificates.crt")
        return machine

    def control_plane(self) -> Machine:
        """A machine with the image, and with certificates where kubeadm has them."""
        machine = self.installed(1)
        folder, digest = image()
        blobs = folder / "blobs/sha256"
        root = machine.root / "srv/image"
        root.mkdir()
        for layer in json.loads((blobs / digest).read_text())["layers"]:
            run("tar", "-xzf", blobs / layer["digest"].split(":")[1], "-C", root)
        machine.run("""install -d /etc/kubernetes/pki/etcd; cd /etc/kubernetes/pki/etcd
            cp /root/members-ca.crt ca.crt
            for name in server peer healthcheck-client; do
                openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$name \\
                    -addext basicConstraints=CA:false -addext subjectAltName=IP:127.0.0.1,IP:192.0.2.1 \\
                    -CA ca.crt -CAkey /root/members-ca.key -keyout $name.key -out $name.crt
            done""")
        commands = manual("Schedule backups", PAGE)
        commands = commands.replace(" members-ca.crt client.crt client.key", "", 1)
        commands = re.sub("(ETCDCTL_.*\n)+", manual("Under kubeadm", PAGE), commands)
        machine.run(f"{CREDENTIALS}\n{commands}")
        return machine

    def start_static_pod(self, machine: Machine) -> None:
        """Runs the command of kubeadm's manifest in the image, with its volumes."""
        flags = " ".join(flags_in(KUBEADM_MANIFEST))
        flags = flags.replace("192.168.10.11", "192.0.2.1").replace("node-1", "node1")
        # systemd-run looks for the program outside of the image.
        machine.run("ln -s /usr/bin/false /usr/local/bin/etcd")
        machine.run(f"""systemd-run --unit pod -p RootDirectory=/srv/image -p MountAPIVFS=yes \\
            -p 'BindPaths=/var/lib/etcd /etc/kubernetes/pki/etcd' \\
            /usr/local/bin/etcd {flags}""")

    def await_backup(self, machine: Machine) -> None:
        logs = "journalctl -n 20 -u quorate-backup -u pod >&2; exit 1"
        eventually(lambda: machine.run(f"{LIST} || {{ {logs}; }}"))

    def delete_a_key(self, machine: Machine) -> str:
        """Writes and deletes a key, waits for the archive, and returns a time between both."""

        def change(command: str) -> str:
            header = json.loads(
                machine.run(f"{WITH_SETTINGS}etcdctl {command} -w json")
            )
            archived = f"Z, revision {header['header']['revision']}\n"
            eventually(lambda: self.assertIn(archived, machine.run(LIST)))
            return machine.run("date -u +%FT%T.%NZ")

        eventually(lambda: machine.run(WITH_SETTINGS + "etcdctl put ready yes"))
        time = change("put key kept")
        change("del key")
        return time

    def check(self, machine: Machine) -> str:
        output = machine.run(manual("Check the backups", PAGE))
        self.assertIn("\nquorate_backup_last_success_timestamp_seconds ", output)
        return output

    def metric(self, machine: Machine, name: str) -> int:
        text = machine.run("curl --silent http://127.0.0.1:2382/metrics")
        found = re.search(rf"^quorate_backup_{name} (\d+)$", text, re.MULTILINE)
        assert found, text
        return int(found[1])


class Service(unittest.TestCase):
    def test_the_deb_restarts_it_and_leaves_the_backups(self) -> None:
        install = "apt-get reinstall --yes ./quorate_*.deb"
        self.upgrade_and_remove(install, "apt-get purge --yes quorate")

    def test_the_rpm_restarts_it_and_leaves_the_backups(self) -> None:
        install = "rpm --upgrade --nodeps --replacepkgs quorate-*.rpm"
        self.upgrade_and_remove(install, "rpm --erase quorate")

    def test_the_archive_adds_it_to_the_distributions_etcd(self) -> None:
        machine = Machine(self)
        machine.upload(released("*-linux-amd64.tar.gz"))
        machine.run("apt-get install --yes etcd-server etcd-client")
        # Debian 12 has etcd 3.4, whose snapshots are not supported.
        newer = (WORKSPACE / "target/tools/etcd-last-release").resolve()
        machine.upload(newer)
        machine.run(f"""systemctl stop etcd; rm -rf /var/lib/etcd/default
            install {newer.name} /usr/bin/etcd
            systemctl start etcd; etcdctl put key kept""")
        machine.run(manual("Keep etcd", PAGE))
        machine.run("""mkdir /srv/backups
            printf 'QUORATE_BACKUP_%s\\n' STORE=/srv/backups DIRECTORY=one \\
                >> /etc/quorate/backup.conf
            systemctl enable --now quorate-backup""")
        logs = "journalctl -n 20 -u quorate-backup >&2; exit 1"
        listed = eventually(lambda: machine.run(f"{LIST} || {{ {logs}; }}"))
        self.assertRegex(listed, "revision 2 .* verified")
        self.assertEqual(machine.program(), "etcd")

    def upgrade_and_remove(self, install: str, remove: str) -> None:
        machine = Machine(self)
        machine.upload(released("*.x86_64.rpm"))
        machine.run(install)
        self.assertEqual(machine.run(PID), "0")
        # Without a store, the service fails for good.
        machine.run("systemctl start etcd quorate-backup")
        eventually(lambda: machine.run("systemctl is-failed quorate-backup"))
        machine.run("""mkdir /srv/backups
            printf 'QUORATE_BACKUP_%s\\n' STORE=/srv/backups DIRECTORY=one ARCHIVE=false \\
                >> /etc/quorate/backup.conf
            systemctl enable --now quorate-backup""")
        eventually(lambda: machine.run(LIST))
        files = "find /etc/quorate /srv/backups/*/*/snapshots -type f | xargs sha256sum"
        before = machine.run(files)
        pid = machine.run(PID)
        machine.run(install)
        self.assertNotIn(machine.run(PID), ["0", pid])
        machine.run("echo MISTYPED=1 >> /etc/quorate/backup.conf")
        output = machine.run(f"{{ {install}\n}} 2>&1")
        self.assertIn("no backups are saved", output)
        machine.run("""sed -i '$d' /etc/quorate/backup.conf
            systemctl start quorate-backup""")
        machine.run(remove)
        self.assertEqual(machine.run(PID), "0")
        self.assertEqual(machine.run("find /etc/systemd -name 'quorate*'"), "")
        self.assertEqual(machine.run(files), before)


class Cis(unittest.TestCase):
    def test_the_members_of_the_operator_pass_with_tls_and_only_then(self) -> None:
        # A test of the crate `manifests` compares these files with the operator's Pods.
        folder = "operator/crates/manifests/testdata"
        flags = flags_in(f"{folder}/pod-tls.yaml")
        self.assertEqual(cis.failed_items(flags), [])
        automatic = [*flags, "--auto-tls", "ETCD_PEER_AUTO_TLS=true"]
        self.assertEqual(cis.failed_items(automatic), ["2.3", "2.6"])
        plain = cis.failed_items(flags_in(f"{folder}/pod-new.yaml"))
        self.assertEqual(plain, ["2.1", "2.2", "2.4", "2.5", "2.7"])
