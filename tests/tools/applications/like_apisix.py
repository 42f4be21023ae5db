"""Sends the requests of APISIX 3.18: like_apisix.py SCENARIO URL [CA CERT KEY]

Its libraries are not packaged for Debian, so this script writes their bytes: those of
LuaSocket for the command line, and those of lua-resty-etcd for the workers. Only the
order of headers and fields, which varies in Lua, is fixed here.
"""

import json
import socket
import ssl
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPResponse
from typing import Any
from urllib.parse import urlsplit

from common import TIMEOUT_S, b64, expect, unb64

Json = dict[str, Any]

ROUTE = b64("/apisix/routes/1")
USER = {"name": "application", "password": "secret"}
ADDRESS = urlsplit(sys.argv[2])


def connect() -> socket.socket:
    plain = socket.create_connection((ADDRESS.hostname, ADDRESS.port), TIMEOUT_S)
    if ADDRESS.scheme == "http":
        return plain
    authority, certificate, key = sys.argv[3:]
    context = ssl.create_default_context(cafile=authority)
    context.load_cert_chain(certificate, key)
    return context.wrap_socket(plain, server_hostname=ADDRESS.hostname)


def send(
    connection: socket.socket, path: str, headers: list[str], body: str, token: str
) -> HTTPResponse:
    """Neither library sends Content-Type, and both write the body after the headers."""
    method = "GET" if path == "/version" else "POST"
    lines = [f"{method} {path} HTTP/1.1", f"Host: {ADDRESS.netloc}", *headers]
    if method == "POST":
        lines.append(f"Content-Length: {len(body)}")
    if token:
        lines.append(f"Authorization: {token}")
    connection.sendall("\r\n".join([*lines, "", ""]).encode())
    if body:
        connection.sendall(body.encode())
    response = HTTPResponse(connection)
    response.begin()
    return response


def cjson(value: Json) -> str:
    """lua-cjson escapes slashes, also those in base64."""
    return json.dumps(value, separators=(",", ":")).replace("/", "\\/")


def command_line(path: str, body: str = "", token: str = "") -> str:
    """The command line ignores the status and searches the body for texts."""
    headers = ["User-Agent: LuaSocket 3.0.0", "Connection: close, TE", "TE: trailers"]
    with connect() as connection:
        return send(connection, path, headers, body, token).read().decode()


def create_directory(name: str, token: str = "") -> str:
    body = f'{{"value":"{b64("init_dir")}", "key":"{b64(f"/apisix/{name}/")}"}}'
    return command_line("/v3/kv/put", body, token)


def initialize(with_user: bool) -> None:
    """`apisix init_etcd`"""
    version = json.loads(command_line("/version"))["etcdcluster"]
    major, minor, _ = map(int, version.split("."))
    assert (major, minor) >= (3, 4), version
    token = ""
    if with_user:
        token = json.loads(command_line("/v3/auth/authenticate", cjson(USER)))["token"]
    for name in ["routes", "upstreams"]:
        body = create_directory(name, token)
        assert "error" not in body and "revision" in body, body


@dataclass
class Worker:
    """lua-resty-etcd, which reuses a connection for everything but watches."""

    connection: socket.socket
    token: str = ""

    def send(self, connection: socket.socket, path: str, body: Json) -> HTTPResponse:
        agent = "User-Agent: lua-resty-http/0.16.1 (Lua) ngx_lua/10023"
        return send(connection, path, [agent], cjson(body) if body else "", self.token)

    def call(self, path: str, body: Json, status: int = 200) -> Json:
        response = self.send(self.connection, path, body)
        text = response.read()
        assert response.status == status, (path, response.status, text)
        return json.loads(text)

    def read_directory(self, prefix: str, status: int = 200) -> Json:
        numbers = ["limit", "revision", "sort_order", "sort_target"]
        numbers += [
            f"{a}_{b}_revision" for a in ["min", "max"] for b in ["mod", "create"]
        ]
        switches = ["serializable", "keys_only", "count_only"]
        defaults = dict.fromkeys(numbers, 0) | dict.fromkeys(switches, False)
        return self.call("/v3/kv/range", key_range(prefix) | defaults, status)

    def watch(self, prefix: str, revision: int) -> Iterator[Json]:
        request = {"create_request": key_range(prefix) | {"start_revision": revision}}
        response = self.send(connect(), "/v3/watch", request)
        expect((response.status, response.chunked), (200, True))
        return (json.loads(line)["result"] for line in response)


def key_range(prefix: str) -> Json:
    return {
        "key": b64(prefix),
        "range_end": b64(prefix[:-1] + chr(ord(prefix[-1]) + 1)),
    }


def revision_of(response: Json) -> int:
    return int(response["header"]["revision"])


def change_routes(worker: Worker) -> None:
    """The calls of the Admin API, and the watch of a worker that sees their effects."""
    expect(worker.call("/version", {}), json.loads(command_line("/version")))
    listed = worker.read_directory("/apisix/routes")
    expect([unb64(kv["key"]) for kv in listed["kvs"]], ["/apisix/routes/"])
    assert "kvs" not in worker.read_directory("/apisix/services")
    results = worker.watch("/apisix/", revision_of(listed) + 1)
    expect(next(results).keys(), {"header", "created"})

    def expect_event(response: Json, kind: str | None, value: str | None) -> None:
        result = next(results)
        expect(result.keys(), {"header", "events"})
        expect(revision_of(result), revision_of(response))
        (event,) = result["events"]
        expect((event.get("type"), event["kv"].get("value")), (kind, value))
        expect(event["kv"]["key"], ROUTE)
        expect(int(event["kv"]["mod_revision"]), revision_of(response))

    # The base64 of this value contains a slash.
    first, second = b64(cjson({"uri": "/a?>>???"})), b64(cjson({"uri": "/b"}))
    put = {"key": ROUTE, "value": first, "prev_kv": True}
    created = worker.call("/v3/kv/put", put)
    assert "prev_kv" not in created, created
    expect_event(created, None, first)

    compare = {"key": ROUTE, "target": "MOD", "result": "EQUAL"}
    patch = {
        "compare": [compare | {"mod_revision": revision_of(created)}],
        "success": [{"requestPut": {"key": ROUTE, "value": second}}],
    }
    patched = worker.call("/v3/kv/txn", patch)
    expect(patched["succeeded"], True)
    expect_event(patched, None, second)
    assert "succeeded" not in worker.call("/v3/kv/txn", patch)
    patch["compare"] = [{"key": ROUTE, "target": "CREATE", "createRevision": 0}]
    assert "succeeded" not in worker.call("/v3/kv/txn", patch)

    lease = worker.call("/v3/lease/grant", {"TTL": 600, "ID": 0})["ID"]
    assert isinstance(lease, str), "a number in Lua has only 53 bits"
    replaced = worker.call("/v3/kv/put", put | {"lease": lease})
    expect(replaced["prev_kv"]["value"], second)
    expect_event(replaced, None, first)
    expect(worker.call("/v3/lease/keepalive", {"ID": lease})["result"]["TTL"], "600")
    left = worker.call("/v3/kv/lease/timetolive", {"ID": lease, "keys": True})
    expect((left["grantedTTL"], left["keys"]), ("600", [ROUTE]))
    expect(worker.call("/v3/lease/leases", {})["leases"], [{"ID": lease}])

    deleted = worker.call("/v3/kv/deleterange", {"key": ROUTE})
    expect(deleted["deleted"], "1")
    expect_event(deleted, "DELETE", None)
    # APISIX turns the absence of this field into 404.
    assert "deleted" not in worker.call("/v3/kv/deleterange", {"key": ROUTE})
    worker.call("/v3/kv/lease/revoke", {"ID": lease})
    assert "leases" not in worker.call("/v3/lease/leases", {})


def expect_error(body: Json, code: int, text: str) -> None:
    """APISIX reads `error`, which etcd no longer sends, and then fails on the missing
    `header`."""
    expect((body["code"], body["message"]), (code, text))
    expect((body.get("error", text), body.get("header")), (text, None))


def plain() -> None:
    initialize(with_user=False)
    worker = Worker(connect())
    change_routes(worker)
    latest = revision_of(worker.read_directory("/apisix/routes"))
    worker.call("/v3/kv/compaction", {"revision": latest})
    results = worker.watch("/apisix/", 2)
    next(results)
    canceled = next(results)
    expect((canceled["canceled"], canceled["compact_revision"]), (True, str(latest)))


def with_auth() -> None:
    initialize(with_user=True)
    worker = Worker(connect())
    denied = "etcdserver: permission denied"
    anonymous = worker.send(worker.connection, "/v3/kv/range", key_range("/apisix/"))
    # Without a token, etcd uses the name in the member's own certificate, and Quorate none.
    errors = {400: (3, "etcdserver: user name is empty"), 403: (7, denied)}
    expect_error(json.load(anonymous), *errors[anonymous.status])
    wrong = worker.call("/v3/auth/authenticate", USER | {"password": "wrong"}, 400)
    assert "token" not in wrong, wrong
    worker.token = worker.call("/v3/auth/authenticate", USER)["token"]
    change_routes(worker)
    expect_error(worker.read_directory("/other", 403), 7, denied)
    canceled = next(worker.watch("/other", 1))
    expect((canceled["created"], canceled["canceled"]), (True, True))
    assert denied in canceled["cancel_reason"], canceled


def without_gateway() -> None:
    assert "etcdcluster" in json.loads(command_line("/version"))
    body = create_directory("routes")
    assert "404 page not found" in body, body


def with_common_name() -> None:
    body = create_directory("routes")
    assert "CommonName of client sending a request against gateway" in body, body


SCENARIOS = [plain, with_auth, without_gateway, with_common_name]
{scenario.__name__: scenario for scenario in SCENARIOS}[sys.argv[1]]()
