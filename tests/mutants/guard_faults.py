"""Faults in the rights and the budgets of gateways."""

from tests.mutants.mutant import Edit, Mutant

_GATEWAY = "zkv/gateway/"
_STORE = "zkv/documents/store/"
_WITHOUT_USERS = "the simulator's gateways have no users"
_WITHIN_LIMITS = "the simulator's clients stay within the limits"
_TEST_ACCESS = "tests/gateway/access/test_access.py"
_TEST_CONNECTIONS = "tests/gateway/connections/test_connections.py"
_TEST_OPENING = "tests/gateway/mongo/test_opening.py"
_TEST_OWNERS = "tests/gateway/mongo/test_owners.py"
_TEST_OPENED = "tests/gateway/redis/test_opened_data.py"
_TEST_STATEMENTS = "tests/gateway/redis/test_script_statements.py"
_TEST_HTTP = "tests/gateway/http/test_rights.py"


def _fault(name: str, rule: str, breaks: str, edit: Edit, test: str, why: str = _WITHOUT_USERS) -> Mutant:
    return Mutant(name, rule, breaks, (edit,), seeds=0, tests=(test,), why=why)


FAULTS = (
    _fault(
        "user lifts its own rate limit",
        "45",
        "a slowed administrator removes its limit",
        Edit("zkv/core/protocol/client_access.py", "LimitUser) and request.name == user:", "LimitUser) and False:"),
        "tests/core/coordinator/test_user_rates.py",
        "the simulator sets no rate limits",
    ),
    _fault(
        "validate with the indexes from before its snapshot",
        "63",
        "an index that was dropped meanwhile is reported as damaged",
        Edit(
            _STORE + "index_builds/validate_command.py",
            "(later.id, later.versions) == (collection.id, collection.versions)",
            "True",
        ),
        "tests/documents/store/test_integrity.py",
        "a drop rarely falls between two requests of validate",
    ),
    _fault(
        "any user kills any command",
        "47",
        "a reader interrupts the writes of others",
        Edit(_GATEWAY + "mongo/commands/current_op_and_profile.py", " or found.owner.id != call.owner.id", ""),
        "tests/gateway/mongo/test_operations.py",
    ),
    _fault(
        "dbAdmin without readWrite",
        "45",
        "a user may write documents although none of its roles permits that",
        Edit(_GATEWAY + "mongo/commands/users.py", "roles.require_no_excess(policy, wanted, added)", "pass"),
        "tests/gateway/mongo/test_users.py",
    ),
    _fault(
        "Redis database opened without a right",
        "45",
        "a command with a wrong declaration reads any database",
        Edit(_GATEWAY + "redis/model/working_set.py", "rights.require_read(database)", "pass"),
        _TEST_OPENED,
    ),
    _fault(
        "each writer changes the Redis functions",
        "45",
        "a function runs with the rights of the next user that calls it",
        Edit(_GATEWAY + "redis/commands/required_rights.py", "(table_name(SYSTEM_DATABASE),))", "None)"),
        "tests/gateway/redis/test_rights.py",
    ),
    _fault(
        "collection opened without a right",
        "45",
        "a user reads the collections of other databases",
        Edit(_GATEWAY + "mongo/rights.py", "self._caller.require(right, *names)", "self._caller.may(right, *names)"),
        _TEST_OPENING + "::test_no_command_reaches_rows_beyond_the_grant",
    ),
    _fault(
        "HTTP table opened without a right",
        "45",
        "a user reads and writes any table",
        Edit(_GATEWAY + "http/call.py", "or not access.permits(self.login, right, table):", "or False:"),
        _TEST_HTTP + "::test_no_request_reaches_rows_beyond_the_grant",
    ),
    _fault(
        "change judged by the present name",
        "45",
        "a rename lets a user read the earlier changes of a collection",
        Edit(
            _STORE + "change_streams/rights_after_rename.py",
            "if span.start <= version < span.end)",
            "if version < span.end)",
        ),
        _TEST_OPENING,
    ),
    _fault(
        "MongoDB rights are not asked again",
        "46",
        "a cursor goes on after a revocation",
        Edit(_GATEWAY + "mongo/rights.py", "if access.rules is self._confirmed:", "if True:"),
        _TEST_OPENING,
    ),
    _fault(
        "outcomes of a session have no owner",
        "47",
        "a user gets the result of another user's write, and loses its own write",
        Edit(_STORE + "layout/retryable_writes.py", 'if whole.get("o", owner) == owner:', "if True:"),
        _TEST_OWNERS,
    ),
    _fault(
        "owner of a session follows the password",
        "42, 47",
        "a write that is repeated with a new password takes effect twice",
        Edit(
            _GATEWAY + "mongo/owners_and_user_shares.py",
            "sha256(login.user.encode())",
            "sha256(login.user.encode() + login.proof)",
        ),
        _TEST_OWNERS,
    ),
    _fault(
        "users share a Lua state",
        "47",
        "a function keeps the variables of another user's call",
        Edit(_GATEWAY + "redis/commands/scripts/runner.py", "m.Run(self.user,", 'm.Run("",'),
        "tests/gateway/redis/test_script_state.py",
    ),
    _fault(
        "script goes on after a failed statement",
        "51",
        "a script writes after the error that has ended it",
        Edit(_GATEWAY + "redis/commands/scripts/runner.py", " or self.failure is not None:", ":"),
        _TEST_STATEMENTS,
        "the commands of the simulator's scripts do not fail",
    ),
    _fault(
        "one call without a result makes a line a statement",
        "51",
        "a script gets nil in place of a reply",
        Edit(_GATEWAY + "redis/commands/scripts/unused_results.py", "in calls if has_result}", "in calls if False}"),
        _TEST_STATEMENTS,
        "it does not depend on a schedule",
    ),
    _fault(
        "gateway accepts older users",
        "48",
        "a revoked right applies again",
        Edit(_GATEWAY + "access/access.py", "if policy.version < last.version:", "if False:"),
        _TEST_ACCESS,
    ),
    _fault(
        "login with the old password gets the token of the new one",
        "46",
        "a client keeps its access after its password is retired",
        Edit("zkv/core/access/logins.py", "rules.token(login.user, login.verifier)", "rules.token(login.user)"),
        "tests/core/coordinator/test_two_passwords.py",
    ),
    _fault(
        "known password passes the limit of logins",
        "49",
        "passwords can be guessed without a limit",
        Edit(_GATEWAY + "access/logins.py", "await self._require_below_limit(host, user)", "pass"),
        _TEST_ACCESS,
    ),
    _fault(
        "smallest connection is closed first",
        "50",
        "one client's unread replies close the connections of all others",
        Edit(_GATEWAY + "connections/connection_limits.py", "-one.held_bytes)", "one.held_bytes)"),
        _TEST_CONNECTIONS,
        _WITHIN_LIMITS,
    ),
    _fault(
        "turn of a connection never ends",
        "51",
        "a long pipeline stops all other clients",
        Edit(_GATEWAY + "connections/connection.py", "if self._worked_s < limits.TIME_SLICE_S:", "if True:"),
        _TEST_CONNECTIONS,
        _WITHIN_LIMITS,
    ),
)
