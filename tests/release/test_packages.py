"""The packages and the commands of docs/machines/standalone.md, under systemd."""

import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from machine import Machine
from support import WORKSPACE, eventually, manual, released, run

INSTALL_ETCD = "apt-get install --yes etcd-server etcd-client"
SETTING = "ETCD_AUTO_COMPACTION_RETENTION=7h"


class Deb(unittest.TestCase):
    def test_the_manual_leads_to_three_members_with_tls(self) -> None:
        machines = [Machine(self, number) for number in (1, 2, 3)]
        first = machines[0]
        first.run(manual("Create the certificates"))
        for machine in machines:
            machine.run(manual("Install"))
            self.assertEqual(machine.unit(), "disabled inactive")
            if machine is not first:
                home = first.root / "root"
                machine.upload(*home.glob("*-ca.crt"), *home.glob(f"{machine.name}.*"))
            commands = manual("Configure each machine")
            machine.run(commands.replace("name=node1", f"name={machine.name}", 1))
            machine.run(manual("Start"))
        self.assertEqual(first.run("systemd-analyze verify etcd.service 2>&1"), "")
        for machine in machines:
            # Joins the start that is under way.
            machine.run("systemctl start etcd")

        def check() -> str:
            report = first.run(manual("Check the cluster"))
            self.assertIn("greeting\nhello", report)
            self.assertIn("3 voters, 3 healthy", report)
            return report

        eventually(check)

    def test_apt_replaces_etcd(self) -> None:
        machine = self.replace(manual("Install"))
        before = machine.run("systemctl show --property MainPID etcd")
        machine.run("apt-get reinstall --yes ./quorate_*.deb")
        after = machine.run("systemctl show --property MainPID etcd")
        self.assertNotEqual(before, after)
        self.assert_serves(machine, "quorate")

        machine.run("apt-get purge --yes quorate")
        self.assertEqual(machine.unit(), "inactive")
        self.assertEqual(machine.run("find /etc/systemd -name 'etcd*'"), "")
        self.assertNotIn("quorate", machine.run("dpkg-divert --list"))
        machine.run(manual("Install") + "systemctl enable --now etcd")
        self.assert_serves(machine, "quorate")

    def test_apt_replaces_and_purges_etcd_at_once(self) -> None:
        self.replace("apt-get install --yes --purge ./quorate_*.deb")

    def test_dpkg_replaces_etcd(self) -> None:
        self.replace("dpkg --install quorate_*.deb")

    def test_it_does_not_replace_a_unit_with_settings(self) -> None:
        machine = self.with_etcd()
        # The default directory keeps a store, but not the real one.
        machine.run("""systemctl stop etcd
            cp -a /var/lib/etcd/default /var/lib/etcd/other
            sed -i 's|etcd/default$|etcd/other|' /usr/lib/systemd/system/etcd.service
            systemctl daemon-reload
            systemctl start etcd
            etcdctl put new key""")
        with self.assertRaisesRegex(AssertionError, "has other settings"):
            machine.run("dpkg --install quorate_*.deb")
        with self.assertRaisesRegex(AssertionError, "has no data of its last run"):
            machine.run(manual("Install"))
        machine.run("echo ETCD_DATA_DIR=/var/lib/etcd/other >> /etc/default/etcd")
        machine.run(manual("Install"))
        self.assert_serves(machine, "quorate")
        self.assertEqual(machine.run("etcdctl get new"), "new\nkey")

    def test_a_disabled_unit_is_not_started(self) -> None:
        machine = self.with_etcd()
        machine.run("systemctl disable --now etcd\n" + manual("Install"))
        self.assertEqual(machine.unit(), "disabled inactive")

    def test_the_way_back_keeps_new_keys(self) -> None:
        machine = self.with_etcd()
        machine.run(manual("Install") + "etcdctl put new key")
        machine.run(manual("Back to the distribution's etcd"))
        machine.run("apt-get purge --yes quorate; systemctl restart etcd")
        self.assert_serves(machine, "etcd")
        self.assertEqual(machine.run("etcdctl get new"), "new\nkey")

    def test_a_cluster_of_etcd_3_4_is_replaced_only_as_a_whole(self) -> None:
        machines = [Machine(self, number) for number in (1, 2, 3)]
        urls = {m.name: f"http://{m.name}.example.com:2380" for m in machines}
        cluster = ",".join(f"{name}={url}" for name, url in urls.items())
        for machine in machines:
            machine.run(f"""{INSTALL_ETCD}
                systemctl stop etcd
                rm -r /var/lib/etcd/default
                printf '%s\\n' {SETTING} ETCD_INITIAL_CLUSTER={cluster} \\
                    ETCD_INITIAL_ADVERTISE_PEER_URLS={urls[machine.name]} \\
                    ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380 > /etc/default/etcd
                systemctl start --no-block etcd""")
        first = machines[0]
        for machine in machines:
            machine.run("systemctl start etcd")
        eventually(lambda: first.run("etcdctl put key value"))

        self.assertIn("is not ready", first.run("exec 2>&1\n" + manual("Install")))
        eventually(lambda: first.run("journalctl -u etcd | grep 'has version 3.4'"))
        first.run(INSTALL_ETCD)
        self.assert_serves(first, "etcd")

        for machine in machines:
            machine.run("systemctl stop etcd")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda machine: machine.run(manual("Install")), machines))
        for machine in machines:
            machine.run("systemctl start etcd")
            self.assert_serves(machine, "quorate")

    def with_etcd(self) -> Machine:
        """A machine on which Debian's etcd runs, with a key and a setting."""
        machine = Machine(self)
        machine.run(f"""{INSTALL_ETCD}
            echo {SETTING} >> /etc/default/etcd
            etcdctl put key value""")
        self.assert_serves(machine, "etcd")
        return machine

    def replace(self, command: str) -> Machine:
        """Replaces a running etcd, and purges what is left of it."""
        machine = self.with_etcd()
        machine.run(command)
        self.assert_serves(machine, "quorate")
        machine.run("apt-get purge --yes '?config-files'; systemctl restart etcd")
        self.assertNotIn("etcd-", machine.run("dpkg-query --show"))
        self.assert_serves(machine, "quorate")
        return machine

    def assert_serves(self, machine: Machine, program: str) -> None:
        self.assertEqual(machine.unit(), "enabled active")
        self.assertEqual(machine.program(), program)
        value = eventually(lambda: machine.run("etcdctl get key"))
        self.assertEqual(value, "key\nvalue")
        self.assertIn(SETTING, machine.run("cat /etc/default/etcd"))


class Rpm(unittest.TestCase):
    # The libraries of the machine are not in rpm's database.
    INSTALL = "rpm --upgrade --nodeps quorate-*.rpm"

    def setUp(self) -> None:
        self.machine = Machine(self)
        self.machine.upload(released("*.x86_64.rpm"))

    def test_a_new_installation_keeps_its_data_when_it_is_erased(self) -> None:
        machine = self.machine
        machine.run(self.INSTALL)
        self.assertEqual(machine.unit(), "disabled inactive")
        self.assertEqual(machine.run("systemd-analyze verify etcd.service 2>&1"), "")
        machine.run(f"""echo {SETTING} >> /etc/etcd/etcd.conf
            systemctl enable --now etcd
            etcdctl put key value
            rpm --erase quorate""")
        self.assertEqual(machine.unit(), "inactive")
        machine.run(f"{self.INSTALL}; systemctl enable --now etcd")
        self.assertEqual(machine.run("etcdctl get key"), "key\nvalue")
        self.assertIn(SETTING, machine.run("cat /etc/etcd/etcd.conf"))

    def test_it_replaces_etcd_with_its_default_settings(self) -> None:
        self.replace("")

    def test_it_replaces_etcd_with_changed_settings(self) -> None:
        self.replace(f"echo {SETTING} >> /etc/etcd/etcd.conf")

    def test_it_keeps_links_to_another_volume(self) -> None:
        self.replace("""mv /var/lib/etcd /srv/data; ln -s /srv/data /var/lib/etcd
            mv /etc/etcd /srv/settings; ln -s ../srv/settings /etc/etcd""")

    def test_it_does_not_replace_a_unit_with_settings(self) -> None:
        machine, unit = self.machine, "/usr/lib/systemd/system/etcd.service"
        flag = "--data-dir /var/lib/etcd/other"
        settings = self.start_etcd(f"""echo {SETTING} > /etc/etcd/etcd.conf
            sed -i '/^ExecStart/s|$| {flag}|' {unit}""")
        with self.assertRaisesRegex(AssertionError, "has other settings"):
            machine.run(self.INSTALL)
        self.assertEqual(machine.unit(), "enabled active")
        self.assertEqual(machine.program(), "etcd")
        machine.run(f"cp {unit} /etc/systemd/system")
        self.assert_replaces(settings)

    def replace(self, configure: str) -> None:
        self.assert_replaces(self.start_etcd(configure))

    def start_etcd(self, configure: str) -> str:
        """Installs and starts etcd, writes a key, and returns the settings."""
        machine, top = self.machine, Path(tempfile.mkdtemp())
        tools = WORKSPACE / "target/tools"
        definitions = {
            "_topdir": top,
            "_dbpath": top,
            "_binary_payload": "w0.gzdio",
            "program": tools / "etcd-last-release",
            "unit": WORKSPACE / "packaging/rpm/etcd.service",
        }
        flags = [f"--define={name} {value}" for name, value in definitions.items()]
        run("rpmbuild", "-bb", *flags, Path(__file__).with_name("etcd.spec"))
        machine.upload(*top.glob("RPMS/*/*.rpm"), tools / "etcdctl")
        settings = machine.run(f"""rpm --install --nodeps etcd-*.rpm
            {configure}
            systemctl enable --now etcd
            ./etcdctl put key value > /dev/null
            grep -r . /etc/etcd""")
        self.assertEqual(machine.program(), "etcd")
        return settings

    def assert_replaces(self, settings: str) -> None:
        machine = self.machine
        # The second time is an upgrade.
        for command in [self.INSTALL, f"{self.INSTALL} --replacepkgs"]:
            machine.run(command)
            self.assertEqual(machine.run("rpm --query --all --qf %{NAME}"), "quorate")
            self.assertEqual(machine.unit(), "enabled active")
            self.assertEqual(machine.program(), "quorate")
            self.assertEqual(machine.run("etcdctl get key"), "key\nvalue")
            self.assertEqual(machine.run("grep -r . /etc/etcd"), settings)
