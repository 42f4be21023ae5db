"""The commands of docs/machines/verify.md, and the truth of the bills of materials."""

import hashlib
import json
import re
import shutil
import tarfile
import tempfile
import unittest
from pathlib import Path

from support import ARCHITECTURES, DIST, TARGET, WORKSPACE, image, manual, released, run

PAGE = "verify"
PROGRAMS = ["etcdctl", "etcdutl", "quorate", "quorate-backup"]
VALIDATE = """
import pathlib, sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
for name in sys.argv[1:]:
    error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(pathlib.Path(name).read_text())
    assert error is None, (name, error)
"""


def programs(architecture: str) -> Path:
    """A root directory with the files of the .deb."""
    root = Path(tempfile.gettempdir()) / f"deb-{architecture}"
    if not root.exists():
        run("dpkg-deb", "--extract", released(f"*_{architecture}.deb"), root)
    return root / "usr/bin"


def components(file: Path) -> list[dict]:
    return json.loads(file.read_text())["components"]


def image_bill() -> Path:
    return Path(f"{image()[0]}.cdx.json")


class Signature(unittest.TestCase):
    def setUp(self) -> None:
        self.home = tempfile.mkdtemp()
        self.addCleanup(run, "gpgconf", "--homedir", self.home, "--kill", "gpg-agent")
        self.folder = Path(tempfile.mkdtemp())
        shutil.copytree(DIST, self.folder, dirs_exist_ok=True)
        for name in ["builder", "other"]:
            self.shell(
                f"gpg --batch --passphrase '' --quick-generate-key {name} ed25519"
            )
        self.shell("gpg --export builder > release-key.gpg")
        self.sign("builder")

    def test_a_changed_file_checksum_or_key_is_found(self) -> None:
        commands = manual("Check the signature", PAGE)
        verify = f"file={released('*_amd64.deb').name}\n{commands}"
        self.shell("mkdir later; mv *.rpm later")
        self.assertIn("_amd64.deb: OK", self.shell(verify))
        with self.assertRaisesRegex(AssertionError, "no properly formatted"):
            self.shell(f"file=unlisted.deb; touch $file\n{commands}")
        self.shell("mv later/* .; truncate --size=+1 quorate_*_amd64.deb")
        with self.assertRaisesRegex(AssertionError, "deb: FAILED"):
            self.shell(verify)
        with self.assertRaisesRegex(AssertionError, "did NOT match"):
            self.sign("builder")
        self.shell("sha256sum quorate* > SHA256SUMS")
        with self.assertRaisesRegex(AssertionError, "BAD signature"):
            self.shell(verify)
        self.sign("other")
        with self.assertRaisesRegex(AssertionError, "No public key"):
            self.shell(verify)

    def test_a_missing_key_stops_a_release_before_it_deletes_the_last(self) -> None:
        release = f"QUORATE_SIGNING_KEY=nobody {TARGET}/debug/xtask release"
        with self.assertRaisesRegex(AssertionError, "set QUORATE_SIGNING_KEY"):
            self.shell(f"CARGO_TARGET_DIR=$PWD {release}")
        self.assertFalse((self.folder / "dist").exists())

    def sign(self, key: str) -> None:
        self.shell(f"QUORATE_SIGNING_KEY={key} {TARGET}/debug/xtask sign .")

    def shell(self, script: str) -> str:
        shell = ["env", f"GNUPGHOME={self.home}", "LC_ALL=C", "sh", "-ec", script]
        return run(*shell, cwd=self.folder)


class Bills(unittest.TestCase):
    def test_each_is_valid_cyclonedx_without_dangling_references(self) -> None:
        files = [*DIST.glob("*.cdx.json"), image_bill()]
        self.assertEqual(len(files), len(ARCHITECTURES) * len(PROGRAMS) + 1)
        python = WORKSPACE / "target/tools/cyclonedx/bin/python"
        run(python, "-c", VALIDATE, *files)
        for file in files:
            bill = json.loads(file.read_text())
            listed = [bill["metadata"]["component"], *bill["components"]]
            used = {entry["ref"] for entry in bill["dependencies"]}
            used.update(*(entry["dependsOn"] for entry in bill["dependencies"]))
            self.assertEqual(sorted(used), sorted(c["bom-ref"] for c in listed))

    def test_a_changed_program_is_found(self) -> None:
        folder = Path(tempfile.mkdtemp()) / "bin"
        shutil.copytree(programs("amd64"), folder)
        verify = manual("Check a bill of materials", PAGE)

        def check(program: str) -> str:
            script = f"program={program}\n" + verify.replace("/usr/bin", str(folder))
            return run("sh", "-ec", script, cwd=DIST)

        for program in PROGRAMS:
            self.assertIn(f"/{program}: OK", check(program))
        with self.assertRaisesRegex(AssertionError, "no properly formatted"):
            check("without-a-bill")
        run("truncate", "--size=+1", folder / "quorate-backup")
        with self.assertRaisesRegex(AssertionError, "quorate-backup: FAILED"):
            check("quorate-backup")

    def test_each_has_the_libraries_whose_source_paths_are_in_its_program(self) -> None:
        crate = rb"/cargo/registry/src/[^/]+/([\w-]+?)-(\d+\.\d+\.\d+[\w.+-]*)/"
        module = rb"\0([a-z][\w./-]+)@(v[\w.+-]+)/[\w./-]+\.go(?=\0)"
        for architecture in ARCHITECTURES:
            for name in PROGRAMS:
                listed = components(released(f"*-{architecture}.{name}.cdx.json"))
                content = (programs(architecture) / name).read_bytes()
                paths = re.findall(module if "etcd" in name else crate, content)
                found = {(a.decode(), b.decode()) for a, b in paths}
                self.assertGreater(len(found), 10, name)
                missing = found - {(c["name"], c["version"]) for c in listed}
                self.assertEqual(missing, set(), name)
                names = {c["name"] for c in listed}
                self.assertEqual("raft" in names, name == "quorate")
                self.assertEqual("object_store" in names, name == "quorate-backup")
                self.assertFalse(names & {"kube", "proptest", "prost-build", "syn"})

    def test_that_of_the_image_has_its_digest_and_all_its_files(self) -> None:
        folder, digest = image()
        subject = json.loads(image_bill().read_text())["metadata"]["component"]
        self.assertEqual(subject["hashes"][0]["content"], digest)
        files = {}
        blobs = folder / "blobs/sha256"
        for layer in json.loads((blobs / digest).read_text())["layers"]:
            with tarfile.open(blobs / layer["digest"].split(":")[1]) as archive:
                for file in filter(tarfile.TarInfo.isfile, archive):
                    content = archive.extractfile(file).read()
                    files[f"/{file.name}"] = hashlib.sha256(content).hexdigest()
        listed = components(image_bill())

        def hashes(kind: str) -> dict[str, str]:
            chosen = [c for c in listed if c["type"] == kind]
            return {c["name"]: c["hashes"][0]["content"] for c in chosen}

        self.assertEqual(hashes("file"), files)
        expected = {name: files[f"/usr/local/bin/{name}"] for name in PROGRAMS}
        self.assertEqual(hashes("application"), expected)
        self.assertLessEqual(
            {"libc6", "libgcc-s1", "ring"}, {c["name"] for c in listed}
        )
        checked = run("sha256sum", "--check", "SHA256SUMS", cwd=folder.parent)
        for ending in ["tar", "cdx.json"]:
            self.assertIn(f"{folder.name}.{ending}: OK", checked)
