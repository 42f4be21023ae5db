"""Uses the locks and groups of tooz, as OpenStack's services do: use_tooz.py URL URL URL"""

import sys
from concurrent.futures import ThreadPoolExecutor

from common import TIMEOUT_S, eventually, expect, raises
from tooz import coordination
from tooz.coordination import CoordinationDriver

GROUP = b"workers"
ROUNDS = 3


def start(url: str, name: bytes, ttl_s: int = 600) -> CoordinationDriver:
    options = f"timeout={TIMEOUT_S}&lock_timeout={ttl_s}&membership_timeout={ttl_s}"
    coordinator = coordination.get_coordinator(f"etcd3+{url}?{options}", name)
    coordinator.start(start_heart=True)
    return coordinator


def locks(coordinators: list[CoordinationDriver]) -> None:
    mine, theirs = (each.get_lock(b"volume") for each in coordinators[:2])
    expect(
        [mine.acquire(blocking=False), theirs.acquire(blocking=False)], [True, False]
    )
    expect([theirs.release(), mine.release()], [False, True])

    def count(coordinator: CoordinationDriver) -> None:
        for _ in range(ROUNDS):
            with coordinator.get_lock(b"volume"):
                (value,) = coordinator.client.get("counter")
                coordinator.client.put("counter", value + b"x")

    coordinators[0].client.put("counter", "")
    with ThreadPoolExecutor(len(coordinators)) as pool:
        list(pool.map(count, coordinators))
    expect(coordinators[0].client.get("counter"), [b"x" * ROUNDS * len(coordinators)])


def groups(first: CoordinationDriver, second: CoordinationDriver) -> None:
    first.create_group(GROUP).get()
    raises(coordination.GroupAlreadyExist, second.create_group(GROUP).get)
    expect(second.get_groups().get(), [GROUP])
    first.join_group(GROUP, {"weight": 1}).get()
    joined: list[bytes] = []
    first.watch_join_group(GROUP, lambda event: joined.append(event.member_id))
    second.join_group(GROUP).get()
    first.run_watchers()
    expect(joined, [b"m1"])
    first.update_capabilities(GROUP, {"weight": 2}).get()
    expect(second.get_member_capabilities(GROUP, b"m0").get(), {"weight": 2})
    second.leave_group(GROUP).get()
    expect(second.get_members(GROUP).get(), {b"m0"})


def a_dead_member_loses_its_lock_and_group(url: str, other: CoordinationDriver) -> None:
    dying = start(url, b"dying", ttl_s=10)
    dying.join_group(GROUP).get()
    expect(dying.get_lock(b"volume").acquire(blocking=False), True)
    dying.heartbeat()
    expect(other.get_members(GROUP).get(), {b"m0", b"dying"})
    lock = other.get_lock(b"volume")
    expect(lock.acquire(blocking=False), False)
    dying.heart.stop()
    expect(lock.acquire(blocking=TIMEOUT_S), True)
    eventually(lambda: other.get_members(GROUP).get(), {b"m0"})


def main(urls: list[str]) -> None:
    coordinators = [start(url, b"m%d" % index) for index, url in enumerate(urls)]
    locks(coordinators)
    groups(coordinators[0], coordinators[1])
    a_dead_member_loses_its_lock_and_group(urls[2], coordinators[0])


main(sys.argv[1:])
