"""Faults in the expiry index, the size sample and the backfill."""

from tests.mutants.mutant import Edit, Mutant

FAULTS = (
    Mutant(
        "renewed TTL leaves its old index entry",
        "34",
        "the index grows with each renewal",
        (Edit("zkv/core/shard/derived/expiry_index.py", "if before is not None:", "if before == b'':"),),
        seeds=10,
        include=("expiry",),
        tests=("tests/core/node/test_derived_data.py",),
    ),
    Mutant(
        "expiry index is not sorted again after a split",
        "34",
        "expired rows fill the disk",
        (Edit("zkv/core/shard/derived/expiry_index.py", "= own.start, _FIRST", "= None, _FIRST"),),
        seeds=20,
        include=("expiry",),
        tests=("tests/core/node/test_derived_data.py",),
    ),
    Mutant(
        "backfill derives nothing",
        "34",
        "rows of an earlier release are not counted, and stay after they have expired",
        (Edit("zkv/core/node/periodic/backfill.py", "machine.rows.backfill(turn, engine_key, stored)", "pass"),),
        seeds=40,
        include=("expiry", "kill"),
        tests=("tests/core/node/test_derived_data.py",),
    ),
)
