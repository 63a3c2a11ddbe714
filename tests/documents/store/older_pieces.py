"""Stores large documents as releases up to 0.4.0 did: the pieces are ordinary rows, and a header names them."""

from itertools import count

import pytest
from msgspec.structs import replace

from zkv.core.shard.commands import Put
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.large_values import piece_keys
from zkv.documents.store.layout.uploads import is_large
from zkv.documents.store.writing import commits


def write_older_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let all writes outside transactions use that form."""
    names = count(1)

    def send_large(uploads, batch, send):
        changed = list(batch)
        for place, put in enumerate(batch):
            if is_large(put):
                header = bytes(4) + next(names).to_bytes(8, "big") + len(put.value).to_bytes(4, "big")
                for key, start in zip(piece_keys(put.key, header), count(0, limits.ROW_BYTES), strict=False):
                    yield requests.write([Put(key, put.value[start : start + limits.ROW_BYTES])])
                changed[place] = replace(put, value=header)
        return (yield from send(changed))

    monkeypatch.setattr(commits, "_send_large", send_large)
