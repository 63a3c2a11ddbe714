"""Faults that show only where a gateway's use meets another mechanism. The crossed load finds them."""

from tests.mutants.mutant import Edit, Mutant

_QUOTAS = "zkv/core/node/quotas/"

FAULTS = (
    Mutant(
        "gateway uses the clock of its machine",
        "75",
        "one wrong clock expires live keys",
        (Edit("zkv/gateway/clock.py", "self._monotonic_s() + self.state.offset_s", "self._own_wall_s()"),),
        seeds=10,
        include=("crossed", "Redis trees", "wrong clock"),
    ),
    Mutant(
        "documents are no read of their transaction",
        "41",
        "the exception of a transaction rests on a row and documents of two moments",
        (Edit("zkv/core/client/transactions/transaction.py", " + (self.joined is not None) <=", " <="),),
        seeds=10,
        include=("crossed", "documents"),
    ),
    Mutant(
        "pages of an evicted key count in the quota",
        "53",
        "a database without keys stays full",
        (
            Edit(
                _QUOTAS + "shard_size.py",
                "return 0 if layout.is_dependent(key) else size + layout.dependent_bytes(key, value)",
                "return size",
            ),
            Edit(_QUOTAS + "evictor.py", "(owner is not None and value_of(owner) != key)", "owner is not None"),
        ),
        seeds=50,
        include=("crossed", "Redis trees"),
    ),
)
