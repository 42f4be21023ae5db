"""A put, a get, a watch and keep-alives with grpcio: use_grpcio.py URL...

With TLS, CA_FILE names the certificate of the authority. The messages are encoded by hand, because
the subject is gRPC's transport, which the clients in C++, Ruby and PHP share.
"""

import os
import queue
import sys
from pathlib import Path

import grpc

TIMEOUT_S = 60
KEEP_ALIVES = 2000


def field(number: int, content: bytes) -> bytes:
    """A protobuf field with a length."""
    encoded, length = [number << 3 | 2], len(content)
    while length >= 128:
        encoded.append(length & 127 | 128)
        length >>= 7
    return bytes([*encoded, length]) + content


def connect(url: str) -> grpc.Channel:
    scheme, address = url.split("://")
    if scheme == "http":
        return grpc.insecure_channel(address)
    authority = Path(os.environ["CA_FILE"]).read_bytes()
    return grpc.secure_channel(address, grpc.ssl_channel_credentials(authority))


def use(channel: grpc.Channel, lease: int) -> None:
    def call(method: str, request: bytes) -> bytes:
        return channel.unary_unary(f"/etcdserverpb.{method}")(request, TIMEOUT_S)

    key = field(1, b"grpcio")
    requests: queue.Queue[bytes | None] = queue.Queue()
    requests.put(field(1, key))
    watch = channel.stream_stream("/etcdserverpb.Watch/Watch")
    events = watch(iter(requests.get, None), TIMEOUT_S)
    next(events)

    # The value is larger than a frame and than the first window.
    value = bytes([lease]) * 200_000
    call("KV/Put", key + field(2, value))
    assert value in call("KV/Range", key)
    assert value in next(events)
    events.cancel()
    requests.put(None)

    # A TTL of 127 seconds, and the ID.
    call("Lease/LeaseGrant", bytes([8, 127, 16, lease]))
    keep_alive = channel.stream_stream("/etcdserverpb.Lease/LeaseKeepAlive")
    renewed = list(keep_alive(iter([bytes([8, lease])] * KEEP_ALIVES), TIMEOUT_S))
    assert len(renewed) == KEEP_ALIVES, len(renewed)
    assert all(one.endswith(bytes([16, lease, 24, 127])) for one in renewed)

    try:
        call("KV/Put", b"")
    except grpc.RpcError as error:
        assert error.details() == "etcdserver: key is not provided", error
    else:
        raise AssertionError("a put without a key has succeeded")


for number, url in enumerate(sys.argv[1:], 1):
    with connect(url) as connection:
        use(connection, number)
