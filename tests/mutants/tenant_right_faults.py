"""Faults by which the right to read one tenant permits more."""

from tests.mutants.mutant import Edit, Mutant

_RIGHTS = "zkv/core/access/tenant_rights.py"
_NEEDS = "zkv/core/node/app_rights/tenant_needs.py"
_GATEWAY = "zkv/gateway/mongo/rights.py"
_TESTS = {
    _GATEWAY: "tests/gateway/mongo/test_right_to_one_tenant.py",
    "zkv/core/coordinator/admin/users.py": "tests/core/coordinator/test_users.py",
}


def _fault(name: str, path: str, old: str, new: str) -> Mutant:
    harm = "the user of one tenant reads another, or changes data"
    tests = (_TESTS.get(path, "tests/core/node/test_right_to_one_tenant.py"),)
    why = "simulated clients have no rights on tenants"
    return Mutant(f"right on a tenant {name}", "123", harm, (Edit(path, old, new),), seeds=0, tests=tests, why=why)


FAULTS = (
    _fault("covers all collections", _RIGHTS, "data_prefix_of(key) in self._prefixes", "data_prefix_of(key)"),
    _fault("covers its cached results", _RIGHTS, "return collection_ids.id_of(key) if", "return key if"),
    _fault("covers the names of its successor", _RIGHTS, "decode_record(value).id in ids", "decode_record(value).id"),
    _fault("covers shared names", _RIGHTS, " and not stored(key))", ")"),
    _fault("follows longer names", _RIGHTS, "if key in followed else ()", "if followed else ()"),
    _fault("follows its predecessor", _RIGHTS, "any(one.encode() in value for one in ids)", "bool(ids)"),
    _fault("has ranges without an end", _NEEDS, 'not b"" < end <= after_prefix(prefix)', "end > after_prefix(prefix)"),
    _fault("permits writes at a node", _NEEDS, "right is not Right.READ or not", "not"),
    _fault("permits what any app may read", _NEEDS, "if not self._has_databases:", "if False:"),
    _fault(
        "ignores the tenant of a snapshot",
        "zkv/core/node/app_rights/app_access.py",
        "if isinstance(group, PinnedRequest):\n            return self._requests.read_views.value_of(group, key)",
        "pass",
    ),
    _fault("passes on at a gateway", _GATEWAY, "id in self.ids and super().admits(id)", "super().admits(id)"),
    _fault("permits writes at a gateway", _GATEWAY, " or right is not Right.READ or", " or"),
    _fault("covers the joins of a gateway", _GATEWAY, " or namespace.database != tenant.database", ""),
    _fault("outlasts its revocation in a cursor", _GATEWAY, " and self._has_grants(used):", ":"),
    _fault("is stored before the finish", "zkv/core/coordinator/admin/users.py", ".is_allowed(finished)", ""),
)
