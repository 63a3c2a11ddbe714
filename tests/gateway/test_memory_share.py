"""The budgets of a gateway fit into the memory of its process."""

import pytest

from zkv import budget
from zkv import limits as shared_limits
from zkv.gateway import limits
from zkv.gateway.memory_share import fit_budgets


@pytest.mark.parametrize(("allowed", "divisor"), [(8 << 30, 1), (550_000_000, 2), (1, 8)])
def test_budgets_shrink_with_the_memory(allowed: int, divisor: int, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (limits, shared_limits):
        for name in [name for name in vars(module) if "BYTES" in name]:
            monkeypatch.setattr(module, name, getattr(module, name))
    work, connections = budget.Budget().left(), limits.GATEWAY_BYTES_MAX
    fit_budgets(allowed)
    assert (work // divisor, connections // divisor) == (budget.Budget().left(), limits.GATEWAY_BYTES_MAX)
