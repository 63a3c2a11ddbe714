"""The default size of the block cache follows the memory that the process may use."""

import os
from pathlib import Path

import pytest

from zkv.server.block_cache import default_cache_bytes


@pytest.mark.parametrize(
    ("group", "file", "limit", "cache_mib"),
    [
        ("0::/pod/node", "pod/node/memory.max", "max", 1_024),
        ("0::/pod/node", "pod/memory.max", 2 << 30, 256),
        ("0::/pod/node", "pod/node/memory.high", 1 << 30, 128),
        ("4:memory:/hidden", "memory/memory.limit_in_bytes", 1 << 30, 128),
        ("4:memory:/", "memory/memory.limit_in_bytes", 1 << 62, 1_024),
        ("0::/", "memory.max", 100 << 20, 32),
    ],
)
def test_default_on_a_machine_with_64_gib(
    group: str, file: str, limit: int | str, cache_mib: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "sysconf", {"SC_PHYS_PAGES": 16 << 20, "SC_PAGE_SIZE": 4_096}.get)
    for name, text in (("proc/self/cgroup", group), (f"sys/fs/cgroup/{file}", limit)):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert default_cache_bytes(tmp_path) == cache_mib << 20
    assert default_cache_bytes(tmp_path, nodes=2) == max(cache_mib // 2, 32) << 20
