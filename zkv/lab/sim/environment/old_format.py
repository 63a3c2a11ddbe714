"""Makes the engine of a stopped node look as an earlier data format left it, so that its next start upgrades it."""

from zkv.core.shard.key_layout import EXPIRY_END, FLAGS_AT, HAS_EXPIRY, ROW_HEADER_BYTES, SPACE_BYTES, WriteBatch
from zkv.storage.engine import Engine


def remove_derived_data(engine: Engine) -> None:
    """Delete the size samples, expiry indexes and counts, durably. Old data directories have none."""
    engine.delete_range(b"e", b"f")
    engine.delete_range(b"k", b"l")
    engine.flush()


def index_as_format_6(engine: Engine) -> None:
    """Replace the hints by entries by key and by time, durably. Only their keys matter: a node just deletes them."""
    changes: WriteBatch = {key: None for key, _ in engine.scan(b"e", b"f")}
    for key, _ in engine.scan(b"kr", b"ks"):
        if key.endswith(b"hints"):
            changes[key], changes[key.removesuffix(b"hints") + b"expiry"] = None, b""
    for key, stored in engine.scan(b"r", b"s"):
        if stored[FLAGS_AT] & HAS_EXPIRY:
            time = changes[b"ek" + key[1:]] = stored[ROW_HEADER_BYTES:EXPIRY_END]
            changes[b"et" + key[1:SPACE_BYTES] + bytes(8) + time + key[SPACE_BYTES:]] = b""
    engine.apply(changes)
    engine.flush()
