"""Faults by which the audit log lacks the use of a tenant, or gives it a wrong outcome."""

from tests.mutants.mutant import Edit, Mutant

_AUDIT = "zkv/core/node/audit/"


def _fault(name: str, edit: Edit) -> Mutant:
    harm, tests = "the audit log misleads its reader", ("tests/core/node/test_tenant_audit.py",)
    return Mutant(name, "124", harm, (edit,), seeds=0, tests=tests, why="simulated nodes have no audit log")


FAULTS = (
    _fault("failed drop is audited as done", Edit(_AUDIT + "node_audit.py", "isinstance(result, Failed) or ", "")),
    _fault("prepared drop counts as done", Edit(_AUDIT + "node_audit.py", "batch.commit_shard is not None", "False")),
    _fault("wide range is not audited", Edit(_AUDIT + "reach.py", "while prefix and not", "while False and not")),
    _fault("access is audited only once", Edit(_AUDIT + "tenant_log.py", "self._clock() + HOUR_S", "1e99")),
)
