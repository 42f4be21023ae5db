"""Helpers of the scripts in this directory."""

import base64
import time
from collections.abc import Callable

TIMEOUT_S = 60


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def unb64(text: str) -> str:
    return base64.b64decode(text).decode()


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected!r:.500}, got {actual!r:.500}")


def raises(kind: type[Exception], call: Callable[[], object]) -> Exception:
    try:
        result = call()
    except kind as error:
        return error
    raise AssertionError(f"expected {kind.__name__}, got {result!r}")


def eventually(read: Callable[[], object], expected: object) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while (actual := read()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    expect(actual, expected)
