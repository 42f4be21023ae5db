#!/usr/bin/env python3
"""Records data directories in which b1b9fe91 has left records of deleted keys.

Usage: record.py PATH_OF_QUORATE_B1B9FE91

That version could finish a compaction while a later one, which had overtaken it, held some of its
records. After a stop at that moment, its start from the index cache dropped those records from the
index. It is a race, so this script tries until a start without the cache finds deleted keys.

finished.tar.gz  both compactions have finished, and the cache is from before them
passed.tar.gz    a third compaction has passed the cache, so a start cannot use it
"""

import base64
import json
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

CLIENT = "http://127.0.0.1:32379"
PEER = "http://127.0.0.1:32380"
FINISHED = "finished scheduled compaction"


def encode(text):
    return base64.b64encode(text.encode()).decode()


def call(path, **body):
    with urllib.request.urlopen(
        f"{CLIENT}/v3/kv/{path}", json.dumps(body).encode()
    ) as response:
        return json.load(response)


def put(keys, value):
    puts = [
        {"request_put": {"key": encode(key), "value": encode(value)}} for key in keys
    ]
    return int(call("txn", success=puts)["header"]["revision"])


class Member:
    def __init__(self, directory, *flags):
        self.log = directory.with_suffix(".log")
        command = [
            sys.argv[1],
            "--name=m0",
            f"--data-dir={directory}",
            "--auto-defrag=false",
        ]
        command += [
            f"--listen-client-urls={CLIENT}",
            f"--advertise-client-urls={CLIENT}",
        ]
        command += [
            f"--listen-peer-urls={PEER}",
            f"--initial-advertise-peer-urls={PEER}",
        ]
        command += [f"--initial-cluster=m0={PEER}", "--index-cache-min-bytes=0", *flags]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, stderr=log)
        self.wait_for("ready to serve client requests")

    def wait_for(self, words, seconds=30):
        deadline = time.time() + seconds
        while words not in self.log.read_text() and time.time() < deadline:
            time.sleep(0.01)

    def stop(self):
        self.process.terminate()
        self.process.wait()

    def kill(self):
        self.process.kill()
        self.process.wait()


def copy(source, target):
    shutil.rmtree(target, ignore_errors=True)
    subprocess.run(["cp", "--archive", source, target], check=True)


def pack(directory, name):
    archive = Path(__file__).parent / f"{name}.tar.gz"
    flags = [
        "--sparse",
        "--hole-detection=raw",
        "--sort=name",
        "--owner=0",
        "--group=0",
    ]
    command = [
        "tar",
        "--create",
        "--gzip",
        *flags,
        "--file",
        archive,
        "--directory",
        directory,
        ".",
    ]
    subprocess.run(command, check=True)


def prepare(directory):
    """Leaves two compactions in the log only. The first has much more to hash."""
    member = Member(directory)
    put([f"kept/{number}" for number in range(10)], "v")
    for value in "old", "new":
        put([f"gone/{number}" for number in range(100)], value)
    for _ in range(8):
        first = put(["large"], "v" * 1_000_000)
    call("deleterange", key=encode("gone/"), range_end=encode("gone0"))
    second = put(["large"], "v")
    member.stop()
    paused = ["--compaction-batch-limit=1", "--compaction-sleep-interval=1h"]
    member = Member(directory, "--backend-batch-interval=1h", *paused)
    call("compaction", revision=first)
    call("compaction", revision=second)
    put(["last"], "v")
    member.kill()


def resume(source, directory):
    """Starts from the cache, and lets the second compaction finish."""
    copy(source, directory)
    member = Member(directory)
    member.wait_for(FINISHED, 1)
    # This removes the free pages with the large values, and keeps the cache valid.
    urllib.request.urlopen(f"{CLIENT}/v3/maintenance/defragment", b"{}").close()
    return member


def count_returned_keys(source, directory):
    copy(source, directory)
    (directory / "member/index").unlink()
    member = Member(directory)
    response = call("range", key=encode("gone/"), range_end=encode("gone0"))
    member.kill()
    return int(response.get("count", 0))


def main(root):
    prepared = root / "prepared"
    stopped = root / "stopped"
    directory = root / "member"
    prepare(prepared)
    for _ in range(200):
        copy(prepared, stopped)
        slow = ["--compaction-batch-limit=20", "--compaction-sleep-interval=200ms"]
        member = Member(stopped, *slow)
        member.wait_for(FINISHED)
        member.stop()
        resume(stopped, directory).stop()
        if count_returned_keys(directory, root / "probe"):
            break
    else:
        sys.exit("no deleted key has returned")
    pack(directory, "finished")
    member = resume(stopped, directory)
    call("compaction", revision=put(["last"], "v"), physical=True)
    member.kill()
    print(count_returned_keys(directory, root / "probe"), "deleted keys return")
    pack(directory, "passed")


with tempfile.TemporaryDirectory() as temporary:
    main(Path(temporary))
