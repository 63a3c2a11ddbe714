"""Tools for the tests of programs that use zkv: a real cluster of processes on this machine.

`Cluster` starts coordinators, nodes and gateways on free ports, and can kill, pause and restart each of them.
`History` records calls during such faults, and checks their results.
`fixtures` provides it to pytest as `zkv_cluster`. The fixture `zkv_client` gives each test empty data in one
`zkv_shared_cluster`. `run_jobs` runs the due jobs of an app in the test's own process.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zkv.testing.cluster import Cluster
    from zkv.testing.due_jobs import run_jobs, run_jobs_async
    from zkv.testing.history import History

__all__ = ["Cluster", "History", "run_jobs", "run_jobs_async"]


def __getattr__(name: str) -> object:
    # Pytest imports this package in every project where zkv is installed, so the import must be cheap.
    if name == "Cluster":
        from zkv.testing.cluster import Cluster

        return Cluster
    if name == "History":
        from zkv.testing.history import History

        return History
    if name in __all__:
        from zkv.testing import due_jobs

        return getattr(due_jobs, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
