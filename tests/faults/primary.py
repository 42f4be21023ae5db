"""The calls of a Patroni primary to its store, with Patroni's own client and default times.

Usage: primary.py SCOPE URL...

It connects, and prints a line. Then it reads four lines, each the signal for one step:
1. It takes the leader key at the first URL, and prints a line.
2. The fault begins, and so do the cycles.
3. The fault ends.
4. The members have returned. It prints a line of JSON, which src/patroni.rs describes.
"""

import inspect
import itertools
import json
import logging
import os
import sys
import threading
import time

from patroni.dcs import get_dcs
from patroni.exceptions import DCSError

LOG = logging.getLogger(__name__)

TIMES = {"ttl": 30, "loop_wait": 10, "retry_timeout": 10}

# The cycles begin in this second of the fault and of each later ten, which is within every stall.
FIRST_CYCLE_S = 2

# The limit for a step without a fault, on a busy machine.
TIMEOUT_S = 60


class Primary:
    def __init__(self, scope: str, endpoints: list[str]) -> None:
        hosts = [endpoint.removeprefix("http://") for endpoint in endpoints]
        self.dcs = get_dcs(
            {"scope": scope, "name": "a", "etcd3": {"hosts": hosts}} | TIMES
        )
        self.in_cycle = threading.Lock()
        self.is_counting = True
        # For each cycle that began during the fault, its error or None.
        self.cycles: list[str | None] = []

    def use(self, endpoint: str) -> None:
        """Patroni picks its member at random, and ignores a URL that is not in its list."""
        self.dcs._client.set_base_uri(endpoint)
        if (first := self.dcs._client.machines_cache[0]) != endpoint:
            sys.exit(f"Patroni uses {first}, expected {endpoint}")

    def acquire(self) -> int:
        self.dcs.get_cluster()
        self.dcs.attempt_to_acquire_leader()
        return self.leader_key_revision() or sys.exit(
            "Patroni has not taken the leader key"
        )

    def leader_key_revision(self) -> int | None:
        """The revision that created the key. Patroni creates it again after it has expired."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                found = self.dcs.retry(self.dcs._client.range, self.dcs.leader_path)
                return (
                    int(found["kvs"][0]["create_revision"])
                    if found.get("kvs")
                    else None
                )
            except Exception:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def run(self) -> None:
        due = time.monotonic() + FIRST_CYCLE_S
        for position in itertools.count(1):
            time.sleep(max(0, due - time.monotonic()))
            due = max(due, time.monotonic()) + TIMES["loop_wait"]
            with self.in_cycle:
                is_counted = self.is_counting
                error = self.cycle(position)
                LOG.info(
                    "cycle at %s: %s", self.dcs._client._base_uri, error or "renewed"
                )
                if is_counted:
                    self.cycles.append(error)

    def cycle(self, position: int) -> str | None:
        """Returns the error after which Patroni would demote PostgreSQL."""
        try:
            cluster = self.dcs.get_cluster()
            takes_cluster = (
                "cluster" in inspect.signature(self.dcs.update_leader).parameters
            )
            arguments = [cluster, position] if takes_cluster else [position]
            if not self.dcs.update_leader(*arguments):
                return "the update of the leader key failed"
            self.dcs.touch_member({"role": "primary", "xlog_location": position})
        except DCSError as error:
            return repr(error)
        return None


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
    scope, *endpoints = sys.argv[1:]
    primary = Primary(scope, endpoints)
    print(flush=True)
    input()
    primary.use(endpoints[0])
    created = primary.acquire()
    print(flush=True)
    input()
    if primary.dcs._client._base_uri != endpoints[0]:
        primary.use(endpoints[0])
    loop = threading.Thread(target=primary.run, daemon=True)
    loop.start()
    input()
    primary.is_counting = False
    input()
    with primary.in_cycle:
        if not loop.is_alive():
            sys.exit("the loop has ended with an exception")
        has_lost_key = primary.leader_key_revision() != created
        print(
            json.dumps({"cycles": primary.cycles, "has_lost_key": has_lost_key}),
            flush=True,
        )
        # Patroni's threads have no way to stop.
        os._exit(0)


if __name__ == "__main__":
    main()
