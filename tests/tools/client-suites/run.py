#!/usr/bin/env python3
"""Runs the tests of client libraries with the flags and the output of a Go test program.

A library is a function, and its tests are subtests. The current directory has the
links `python` and `node` to the tools `python-suites` and `node-suites`, and three
members are running (tests/conformance/tests/conformance/users.rs).
"""

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

ROOT = Path.cwd()
# pytest and mocha both write this file, in the format of JUnit.
REPORT = ROOT / "report.xml"
PYTEST = [
    str(ROOT / "python/bin/python"),
    *["-B", "-m", "pytest", "-p", "no:cacheprovider", "-o", "addopts=", "--tb=short"],
    f"--junitxml={REPORT}",
]


class Library(NamedTuple):
    directory: str
    command: list[str]
    variables: dict[str, str]


LIBRARIES = {
    "TestAetcd": Library(
        "python/sources/aetcd",
        [*PYTEST, "--with-cluster", "tests/integration"],
        {},
    ),
    "TestPythonEtcd3": Library(
        "python/sources/etcd3",
        [*PYTEST, "-p", "hypothesis_settings", "tests"],
        {
            # Without it, the tests of calls that are newer than etcd 3.2 are skipped.
            "TEST_ETCD_VERSION": "v3.7",
            # The native implementation rejects the client's old generated code.
            "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python",
            # The plugin, and a module that one test imports without its package.
            "PYTHONPATH": f"{Path(__file__).resolve().parent}:etcd3",
            "HYPOTHESIS_STORAGE_DIRECTORY": str(ROOT / "hypothesis"),
        },
    ),
    "TestEtcd3gw": Library(
        "python/sources/etcd3gw",
        [*PYTEST, "etcd3gw/tests/test_etcd3gw.py"],
        {},
    ),
    "TestHkube": Library(
        "node/node_modules/@hkube/etcd",
        [
            *["node", str(ROOT / "node/node_modules/mocha/bin/mocha.js")],
            *["--exit", "--timeout=20s", "--reporter=xunit"],
            *[f"--reporter-option=output={REPORT}", "tests/test.js"],
        ],
        {"NODE_ENV": "test"},
    ),
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("-test.list", dest="list")
    parser.add_argument("-test.run", dest="run", default=".")
    parser.add_argument("-test.timeout", dest="timeout", default="10m")
    parser.add_argument("-test.v", action="store_true")
    flags = parser.parse_args()
    if flags.list is not None:
        print(*matching(flags.list), sep="\n")
        return
    timeout_s = 60 * int(flags.timeout.removesuffix("m"))
    results = [run(function, timeout_s) for function in matching(flags.run)]
    print("PASS" if all(results) else "FAIL")
    sys.exit(0 if all(results) else 1)


def matching(pattern: str) -> list[str]:
    # Python does not know Go's quotation marks, and the names need none.
    pattern = pattern.replace(r"\Q", "").replace(r"\E", "")
    return [function for function in LIBRARIES if re.search(pattern, function)]


def run(function: str, timeout_s: int) -> bool:
    """Returns whether no test has failed. Raises an error if there is no complete report."""
    library = LIBRARIES[function]
    REPORT.unlink(missing_ok=True)
    ended = subprocess.run(
        library.command,
        cwd=library.directory,
        env=os.environ | library.variables,
        timeout=timeout_s,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        check=False,
    )
    quote(ended.stdout)
    cases = ElementTree.parse(REPORT).iter("testcase")
    outcomes = [report(function, case) for case in cases]
    if not outcomes or (ended.returncode != 0 and "FAIL" not in outcomes):
        sys.exit(f"panic: {len(outcomes)} tests ran; exit status {ended.returncode}")
    return "FAIL" not in outcomes


def report(function: str, case: ElementTree.Element) -> str:
    """Prints a test as Go prints a subtest, and returns its outcome."""
    group = case.get("classname", "").rpartition(".")[2]
    name = re.sub(r"\s", "_", f"{function}/{group}/{case.get('name')}")
    print(f"=== RUN   {name}")
    outcome = "PASS"
    for tag, meaning in [("skipped", "SKIP"), ("failure", "FAIL"), ("error", "FAIL")]:
        for detail in case.iter(tag):
            outcome = meaning
            quote(f"{detail.text or ''}\nError: {detail.get('message', tag)}")
    print(f"--- {outcome}: {name} ({case.get('time', '0')}s)")
    return outcome


def quote(text: str) -> None:
    """Prints a text so that none of its lines is read as a result."""
    for line in text.splitlines():
        print(f"  | {line}")


if __name__ == "__main__":
    main()
