"""Makes the engine of a stopped node look as data format 5 left it, so that its next start needs the backfill."""

from zkv.storage.engine import Engine


def remove_derived_data(engine: Engine) -> None:
    """Delete the size samples, expiry indexes and counts, durably."""
    engine.delete_range(b"e", b"f")
    engine.delete_range(b"k", b"l")
    engine.flush()
