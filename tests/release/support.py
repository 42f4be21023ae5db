"""The files of the release, the commands of the manual, and polling."""

import json
import os
import re
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

WORKSPACE = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ["QUORATE_TARGET"])
CACHED_TOOLS = Path(os.environ["QUORATE_CACHED_TOOLS"])
DIST = TARGET / "dist"
# Those that `make release` has built.
ARCHITECTURES = os.environ.get("ARCHITECTURES", "amd64 arm64").split()

# Emulated members on a busy machine are slow.
DEADLINE_S = 120

# Members on loopback, and the machines of the manual.
HOSTS = "127.0.0.1 localhost m1.test m2.test m3.test\n" + "".join(
    f"192.0.2.{n} node{n}.example.com\n" for n in (1, 2, 3)
)
HOSTS += "192.0.2.4 s3.example.com\n"


def released(pattern: str) -> Path:
    """The one file of the release that matches."""
    found = list(DIST.glob(pattern))
    assert len(found) == 1, f"expected one {pattern} in {DIST}, found {found}"
    return found[0]


def image(name: str = "etcd") -> tuple[Path, str]:
    """The layout of an image with etcd's conventions, and the digest of its manifest."""
    version = released("*_amd64.deb").name.split("_")[1].replace("~", "-")
    pattern = f"{name}-[0-9]*-quorate.{version}/index.json"
    layouts = (WORKSPACE / "target/images").glob(pattern)
    index = max(layouts, key=lambda file: file.stat().st_mtime)
    digest = json.loads(index.read_text())["manifests"][0]["digest"]
    return index.parent, digest.removeprefix("sha256:")


def run(*command: str | Path, cwd: Path | None = None) -> str:
    """Returns the standard output of a command that must succeed."""
    done = subprocess.run(
        command,
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def eventually[T](attempt: Callable[[], T]) -> T:
    """Repeats an attempt until none of its assertions fails."""
    deadline = time.monotonic() + DEADLINE_S
    while True:
        try:
            return attempt()
        except AssertionError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)


def manual(heading: str, name: str = "standalone") -> str:
    """The first block of commands after a heading of a page in docs/machines."""
    page = (WORKSPACE / f"docs/machines/{name}.md").read_text()
    pattern = rf"^#+ {re.escape(heading)}\n.*?^```sh\n(.*?)^```"
    block = re.search(pattern, page, re.MULTILINE | re.DOTALL)
    assert block, f"docs/machines/{name}.md has no commands below {heading!r}"
    return block[1]
