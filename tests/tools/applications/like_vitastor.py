"""Watches over a websocket as Vitastor's monitor does: like_vitastor.py URL URL URL

websocket-client has its default settings, with which it sends the header Origin.
"""

import json
import sys
from typing import Any

import requests
import websocket
from common import TIMEOUT_S, b64, expect, unb64

Json = dict[str, Any]


def call(url: str, path: str, body: Json) -> Json:
    response = requests.post(f"{url}/v3{path}", json=body, timeout=TIMEOUT_S)
    assert response.status_code == 200, response.text
    return response.json()


def put(url: str, key: str, value: str) -> int:
    operation = {"requestPut": {"key": b64(key), "value": b64(value)}}
    return int(call(url, "/kv/txn", {"success": [operation]})["header"]["revision"])


def become_master(url: str) -> tuple[bool, str]:
    key, lease = (
        b64("/vitastor/mon/master"),
        call(url, "/lease/grant", {"TTL": 600})["ID"],
    )
    transaction = {
        "compare": [{"target": "CREATE", "create_revision": 0, "key": key}],
        "success": [{"requestPut": {"key": key, "value": b64(url), "lease": lease}}],
    }
    return call(url, "/kv/txn", transaction).get("succeeded", False), lease


def watch(url: str, revision: int) -> websocket.WebSocket:
    socket = websocket.create_connection(f"ws{url[4:]}/v3/watch", timeout=TIMEOUT_S)
    request = {
        "key": b64("/vitastor/"),
        "range_end": b64("/vitastor0"),
        "start_revision": str(revision),
        "watch_id": 1,
        "progress_notify": True,
    }
    socket.send(json.dumps({"create_request": request}))
    created = receive(socket)
    expect((created["created"], created["watch_id"]), (True, "1"))
    return socket


def receive(socket: websocket.WebSocket) -> Json:
    message = socket.recv()
    assert isinstance(message, str), f"expected a text frame, got {message!r}"
    return json.loads(message)["result"]


def changes(socket: websocket.WebSocket, count: int) -> list[tuple[str, str]]:
    found = []
    while len(found) < count:
        result = receive(socket)
        expect(result["watch_id"], "1")
        for event in result["events"]:
            value = event.get("type") or unb64(event["kv"]["value"])
            found.append((unb64(event["kv"]["key"]), value))
    return found


def main(first: str, second: str, third: str) -> None:
    start = put(first, "/vitastor/config/global", "{}")
    socket = watch(second, start)
    expect(changes(socket, 1), [("/vitastor/config/global", "{}")])

    is_master, lease = become_master(first)
    expect([is_master, become_master(third)[0]], [True, False])
    call(first, "/kv/lease/revoke", {"ID": lease})
    master = "/vitastor/mon/master"
    expect(changes(socket, 2), [(master, first), (master, "DELETE")])

    # The monitor's keep-alive: it reconnects if a request for progress gets no response.
    for _ in range(3):
        revision = put(second, "/other", "")
        socket.send(json.dumps({"progress_request": {}}))
        progress = receive(socket)
        expect(progress.pop("header")["revision"], str(revision))
        expect(progress, {"watch_id": "-1"})
    socket.close()

    written = [(f"/vitastor/pg/state/{number}", "active") for number in range(20)]
    written.append(("/vitastor/config/pgs", "x" * 1_000_000))
    for key, value in written:
        latest = put(first, key, value)
    socket = watch(third, revision + 1)
    expect(changes(socket, len(written)), written)
    socket.close()

    call(second, "/kv/compaction", {"revision": latest})
    canceled = receive(watch(second, start))
    expect((canceled["canceled"], canceled["compact_revision"]), (True, str(latest)))


main(*sys.argv[1:])
