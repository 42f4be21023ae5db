"""Uses every part of etcd3gw: use_etcd3gw.py URL URL URL"""

import sys
from urllib.parse import urlsplit

import etcd3gw
from common import TIMEOUT_S, b64, eventually, expect, raises, unb64
from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception


def connect(url: str) -> Etcd3Client:
    address = urlsplit(url)
    return etcd3gw.client(address.hostname, address.port, timeout=TIMEOUT_S)


def cluster(clients: list[Etcd3Client], urls: list[str]) -> None:
    ids = {member["clientURLs"][0]: member["ID"] for member in clients[0].members()}
    expect(sorted(ids), sorted(urls))
    for client, url in zip(clients, urls, strict=True):
        status = client.status()
        expect(status["header"]["member_id"], ids[url])
        assert status["leader"] in ids.values(), status
        assert int(status["dbSize"]) > 0, status


def keys(writer: Etcd3Client, reader: Etcd3Client) -> None:
    values = [b"", bytes(range(256)), b"x" * 1_000_000]
    for index, value in enumerate(values):
        writer.put(f"/kv/{index}", value)
    expect(reader.get("/kv/1"), [values[1]])
    expect(reader.get("/kv/absent"), [])
    found = reader.get_prefix("/kv/", sort_order="descend", sort_target="create")
    expect([value for value, _ in found], values[::-1])
    expect([kv["key"] for _, kv in reader.get_all()], [b"/kv/0", b"/kv/1", b"/kv/2"])
    expect([writer.delete("/kv/0"), writer.delete("/kv/0")], [True, False])
    writer.delete_prefix("/kv/")
    expect(reader.get_all(), [])


def transactions(client: Etcd3Client) -> None:
    expect([client.create("/txn", "a"), client.create("/txn", "b")], [True, False])
    expect([client.replace("/txn", "a", new) for new in "cd"], [True, False])
    key = b64("/txn")
    result = client.transaction(
        {
            "compare": [
                {"key": key, "result": "GREATER", "target": "VERSION", "version": 2}
            ],
            "success": [{"request_delete_range": {"key": key}}],
            "failure": [{"request_range": {"key": key}}],
        }
    )
    assert "succeeded" not in result, result
    expect(result["responses"][0]["response_range"]["kvs"][0]["value"], b64("c"))


def leases(client: Etcd3Client) -> None:
    lease = client.lease(600)
    client.put("/leased", "a", lease)
    expect(lease.keys(), [b"/leased"])
    expect(lease.refresh(), 600)
    assert 500 < lease.ttl() <= 600
    lease.revoke()
    expect(client.get("/leased"), [])
    expect([lease.refresh(), lease.ttl()], [-1, -1])
    error = raises(Etcd3Exception, lease.revoke)
    assert "etcdserver: requested lease not found" in error.detail_text, error


def locks(first: Etcd3Client, second: Etcd3Client) -> None:
    mine, theirs = first.lock("job", ttl=600), second.lock("job", ttl=600)
    expect([mine.acquire(), theirs.acquire()], [True, False])
    expect([mine.is_acquired(), theirs.is_acquired()], [True, False])
    expect(mine.refresh(), 600)
    expect([theirs.release(), mine.release()], [False, True])
    expect(second.lock("job", ttl=5).acquire(), True)
    eventually(mine.acquire, True)


def watches(writer: Etcd3Client, reader: Etcd3Client) -> None:
    """The library parses each HTTP chunk as one message, so responses must be neither
    joined nor split."""
    values = [b"x" * 500_000] + [str(number).encode() for number in range(50)]
    writer.put("/watched/a", values[0])
    start = int(writer.get("/watched/a", metadata=True)[0][1]["mod_revision"])
    events, cancel = reader.watch_prefix("/watched/", start_revision=start)
    try:
        for value in values[1:]:
            writer.put("/watched/a", value)
        writer.delete("/watched/a")
        expect([next(events)["kv"]["value"] for _ in values], values)
        deletion = next(events)
        expect((deletion["type"], deletion["kv"]["key"]), ("DELETE", b"/watched/a"))
    finally:
        cancel()
    event = reader.watch_once(
        "/watched/a", TIMEOUT_S, start_revision=start, filters=["NOPUT"], prev_kv=True
    )
    expect((event["type"], unb64(event["prev_kv"]["value"])), ("DELETE", "49"))


def main(urls: list[str]) -> None:
    first, second, third = clients = [connect(url) for url in urls]
    keys(first, second)
    cluster(clients, urls)
    transactions(third)
    for client in clients:
        leases(client)
    locks(first, second)
    watches(second, third)


main(sys.argv[1:])
