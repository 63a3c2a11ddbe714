"""RESTORE counts a field name for each stream entry that shares it, before it builds the value."""

import pytest

from tests.gateway.redis.repeated_fields import stream_with_shared_field
from zkv.gateway.redis.model import dump
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.limits import BATCH_BYTES_MAX


def test_shared_field_counts_for_each_entry(monkeypatch: pytest.MonkeyPatch) -> None:
    entries = BATCH_BYTES_MAX // 10_000
    monkeypatch.setattr(dump, "collection_of", lambda items: len(items.lists[0]))
    assert dump.load_value(stream_with_shared_field(entries, 10_000), 0) == entries
    with pytest.raises(RedisError, match=f"the value.*{BATCH_BYTES_MAX}"):
        dump.load_value(stream_with_shared_field(entries + 1, 10_000), 0)
