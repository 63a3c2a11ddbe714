"""Faults in the rules of tenants. The crossed load of tenants finds those that name no test."""

from tests.mutants.mutant import Edit, Mutant

_STORE = "zkv/documents/store/"
_TENANCY = _STORE + "catalogue/tenancy.py"
_DROPS = _STORE + "operations/tenant_drops.py"
_RESTORES = _STORE + "operations/tenant_restores.py"
_JOBS = "zkv/core/apps/tasks/of_tenants/"
_RESULTS = "zkv/core/apps/memoize/tenants.py"


def _simulated(name: str, rule: str, breaks: str, edit: Edit) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=300, include=("crossed", "tenants"))


def _tested(name: str, rule: str, breaks: str, edit: Edit, test: str) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=(test,), why="few seeds or none reach the case")


FAULTS = (
    _tested(
        "bound block takes a cached collection of any tenant",
        "101",
        "a late write reaches the next tenant of the name",
        Edit(_TENANCY, "tenant is None or tenant.admits(collection_ids.tenant_id_in(collection.id))", "True"),
        "tests/documents/store/test_tenants.py",
    ),
    _tested(
        "new collection does not require its tenant row",
        "101",
        "a collection outlives the drop of its tenant",
        Edit(_TENANCY, "site = Site(found.prefix, (found.check,))", "site = Site(found.prefix)"),
        "tests/documents/store/test_tenants.py",
    ),
    _tested(
        "first write ignores its conflict",
        "102",
        "the document of the slower first write is lost",
        Edit(_STORE + "first_writes.py", "                return (result,)", "            return (result,)"),
        "tests/client/models/test_first_writes.py",
    ),
    _simulated(
        "job is queued without a condition on its tenant row",
        "103",
        "an acknowledged job belongs to a dropped tenant",
        Edit(
            _JOBS + "producers.py",
            "found = yield from tenant.within(self._known, transaction)",
            "found = tenant.cached(self._known) or (yield from tenant.read(self._known))",
        ),
    ),
    _simulated(
        "worker ignores that a tenant holds its jobs",
        "103",
        "a restored copy runs its jobs",
        Edit(_JOBS + "claims.py", " and not present[tenant_id].record.holds_jobs", ""),
    ),
    _tested(
        "claim does not require the tenant row",
        "103",
        "a job of a dropped tenant starts",
        Edit(_JOBS + "claims.py", "[*checks.values(), *further]", "further"),
        "tests/core/apps/tasks/test_tenants.py",
    ),
    _simulated(
        "job is not bound to the id of its tenant",
        "103",
        "a running job writes into the next tenant of the name",
        Edit("zkv/worker/app_program.py", "record.tenant, tenant_in(record.id))", "record.tenant)"),
    ),
    _tested(
        "running job has no prefix of its tenant",
        "103",
        "a payment service drops the charge of a second tenant",
        Edit("zkv/worker/app_program.py", "call.id_prefix + without_tenant", "without_tenant"),
        "tests/client/tenants/test_tasks.py",
    ),
    _simulated(
        "tick ignores the progress of its partition",
        "104",
        "a tenant has two jobs for one tick",
        Edit(
            _JOBS + "ticks.py",
            "transaction.get(rows.table, key, check=True)",
            "transaction.get(rows.table, key + b'~', check=True)",
        ),
    ),
    _simulated(
        "drop keeps the index rows",
        "105",
        "a cached collection of a dropped tenant is read",
        Edit(_DROPS, "*map(Delete, index_row_keys(collection.roots)), ", ""),
    ),
    _tested(
        "drop does not check the range of names",
        "105",
        "a new collection outlives the drop of its tenant",
        Edit(_DROPS, "[CheckRange(prefix, after_prefix(prefix), len(rows), newest)]", "[]"),
        "tests/documents/store/test_tenant_drops.py",
    ),
    _tested(
        "write leaves no expiry record",
        "106",
        "a document of a tenant never expires",
        Edit(
            _STORE + "writing/commits.py",
            "if collection.indexes and due_records.is_of_tenant(collection):",
            "if False:",
        ),
        "tests/documents/store/test_upkeep.py",
    ),
    _tested(
        "restore keeps its garbage mark",
        "107",
        "the upkeep deletes a restored tenant",
        Edit(_RESTORES, "[Delete(self._mark, self._mark_version)]", "[]"),
        "tests/documents/store/test_tenant_restores.py",
    ),
    _tested(
        "switch does not require its garbage mark",
        "107",
        "a slow restore shows rows that were deleted",
        Edit(_RESTORES, "[Delete(self._mark, self._mark_version)]", "[Delete(self._mark)]"),
        "tests/documents/store/test_tenant_restores.py",
    ),
    _tested(
        "catalogue of a partition may name any collection",
        "108",
        "the user of an app reads another app",
        Edit(
            "zkv/core/node/app_rights/row_needs.py",
            "if any(apps.partition_of(id_in(one)) != partition for one in ids):",
            "if False:",
        ),
        "tests/core/node/test_tenant_rights.py",
    ),
    _simulated(
        "cached result is read with an outdated tenant row",
        "109",
        "the result of a dropped tenant is returned",
        Edit(_RESULTS, "            raise Outdated\n", "            pass\n"),
    ),
    _tested(
        "cached result is stored without its tenant row",
        "109",
        "a result outlives the drop of its tenant",
        Edit(
            _RESULTS,
            "commit_request([(apps.TABLE, found.check)], [(apps.TABLE, ops.op",
            "commit_request([], [(apps.TABLE, ops.op",
        ),
        "tests/client/tenants/test_memoized.py",
    ),
    _tested(
        "shared collection is created beside the record of the tenants",
        "110",
        "a name is both shared and per tenant",
        Edit(_STORE + "catalogue/placements.py", "return [CheckVersion(record_key(*namespace), 0)]", "return []"),
        "tests/client/tenants/test_placements.py",
    ),
)
