"""The items for etcd of the CIS Kubernetes Benchmark 1.12, as docs/reference/cis.md lists them."""

import re
from collections.abc import Iterable

from machine import Machine

# The flags of each item, and the pattern for their values. An absent flag has the empty value.
ITEMS = {
    "2.1": (["cert-file", "key-file"], ".+"),
    "2.2": (["client-cert-auth"], "true"),
    "2.3": (["auto-tls"], "|false"),
    "2.4": (["peer-cert-file", "peer-key-file"], ".+"),
    "2.5": (["peer-client-cert-auth"], "true"),
    "2.6": (["peer-auto-tls"], "|false"),
    "2.7": (["trusted-ca-file"], ".+"),
}


def failed_items(words: Iterable[str]) -> list[str]:
    """The items of section 2 that a member with these flags and variables fails."""
    settings = {}
    for word in words:
        name, has_value, value = word.partition("=")
        if name.startswith(("--", "ETCD_")):
            flag = name.removeprefix("--").removeprefix("ETCD_")
            settings[flag.lower().replace("_", "-")] = value if has_value else "true"
    return [
        item
        for item, (flags, pattern) in ITEMS.items()
        if not all(re.fullmatch(pattern, settings.get(flag, "")) for flag in flags)
    ]


def failed_on(machine: Machine, data_dir: str) -> list[str]:
    """The items that a running member fails. As kube-bench does, this looks for a process `etcd`."""
    found = machine.run("grep -lsx etcd /proc/[0-9]*/comm || :").split()
    assert len(found) == 1, f"expected one process named etcd, found {found}"
    process = found[0].removesuffix("/comm")
    words = machine.run(f"cat {process}/environ {process}/cmdline").split("\0")
    mode, owner = machine.run(f"stat -c '%a %U:%G' {data_dir}").split()
    failed = ["1.1.11"] if int(mode, 8) & ~0o700 else []
    failed += ["1.1.12"] if owner != "etcd:etcd" else []
    return failed + failed_items(words)
