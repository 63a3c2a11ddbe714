"""Decides which cluster each test and each fixture of a pytest run uses.

The hooks own the clusters, because a fixture would begin after earlier fixtures, and end before them. A fixture of a
wider scope can begin and end during other tests, so it is isolated by itself if a test with a cluster uses it.
"""

import inspect
import sys
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import pytest

if TYPE_CHECKING:  # pytest loads this file in every project where zkv is installed, so the import must be cheap
    from zkv.testing.children import Children
    from zkv.testing.cluster import Cluster
    from zkv.testing.isolation import Isolation, Target
    from zkv.testing.single_node import SingleNode


class ClusterHooks:
    """The clusters of one run, or of one worker of pytest-xdist. Each starts when it is first needed."""

    def __init__(self) -> None:
        self._shared: SingleNode | None = None
        self._of_modules: dict[object, Cluster] = {}
        self._uses: dict[pytest.Item, set[str]] = {}  # zkv's fixtures, for each test that has one
        self._users: dict[str, list[pytest.Item]] = {}  # these tests, by the name of each of their fixtures
        self._test: pytest.Item | None = None
        self._target: Target | None = None
        self._emptied: SingleNode | None = None  # for the present test
        self._created_isolation: Isolation | None = None
        self._covered_children: Children | None = None

    def shared_cluster(self) -> "SingleNode":
        """Return the cluster of `zkv_shared_cluster`."""
        from zkv.testing.single_node import SingleNode

        if self._shared is None:
            self._shared = SingleNode()
        return self._shared

    def module_cluster(self, module: object) -> "Cluster":
        """Return the cluster of `zkv_cluster` for a module's node."""
        from zkv.testing.cluster import Cluster

        if module not in self._of_modules:
            self._of_modules[module] = Cluster()
        return self._of_modules[module]

    def requested(self, request: pytest.FixtureRequest, name: str, cluster: "Cluster") -> None:
        """Isolate the rest of the present test, in case it has computed the fixture's name or replaced its cluster."""
        if name == "zkv_client":
            self._test = request.node
        else:
            definition = cast(Any, request)._fixturedef
            definition.execute = partial(self._execute, definition)
        if self._test is not None and (name == "zkv_client" or self._test not in self._uses):
            self._note(self._test, {name}, request.fixturenames)
            self._switch(_target(cluster, self._test, overrides=name == "zkv_client"))

    def empty(self, cluster: "SingleNode") -> None:
        """Delete the cluster's data, unless that was done for the present test."""
        if self._emptied is not cluster:
            with cluster.client() as client:  # a new client gets the present tables from the coordinator
                cluster.empty(client)
            self._emptied = cluster
            self._isolation().reconnect()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        """Find the tests that use zkv's fixtures, and keep the context variables of the imports for `run_jobs`."""
        if definitions := sys.modules.get("zkv.client.tasks.definitions"):  # otherwise there is no app
            definitions.note_end_of_imports()
        for test in session.items:
            fixtures = _fixtures_of(test)
            if own := {one.argname for one in fixtures if _module_of(one) == "zkv.testing.fixtures"}:
                self._note(test, own, {one.argname for one in fixtures})
                self._children()  # an earlier test can start the pool that this one uses

    def pytest_runtest_setup(self, item: pytest.Item) -> None:
        """Choose the cluster before the first fixture. It stays until the next test, for threads that still run."""
        self._test, self._emptied = item, None
        self._switch(self._target_of(item, "function") if item in self._uses else None)

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)  # projects with an old pytest load this too
    def pytest_fixture_setup(
        self, fixturedef: "pytest.FixtureDef[Any]", request: pytest.FixtureRequest
    ) -> Iterator[None]:
        """Empty the cluster before a test's own fixtures, and isolate the setup and teardown of wider ones."""
        if request.scope == "function" and {"zkv_client", "zkv_shared_cluster"} <= self._uses.get(request.node, set()):
            with _repeatable(fixturedef):
                self.empty(self.shared_cluster())
        if request.scope == "function" or _module_of(fixturedef).startswith(("_pytest.", "zkv.testing.")):
            yield
            return
        users, after_teardown = self._users.setdefault(fixturedef.argname, []), ExitStack()
        request.addfinalizer(after_teardown.close)  # finalizers run in reverse order
        with _repeatable(fixturedef), self._isolated(request, users):
            yield
            if self._target is not None:
                request.addfinalizer(self._isolation().set_aside_changes())
        if self._test is not None and self._test in self._uses:
            users.append(self._test)  # it can have computed the fixture's name
        request.addfinalizer(lambda: after_teardown.enter_context(self._isolated(request, users)))

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_teardown(self, nextitem: pytest.Item | None) -> Iterator[None]:
        """Stop the cluster of a module after the last fixture of that module."""
        yield
        self._test = None
        self._stop_modules(but=None if nextitem is None else nextitem.getparent(pytest.Module))

    @pytest.hookimpl(trylast=True)
    def pytest_sessionfinish(self) -> None:
        """Stop all clusters. After an interrupt, pytest has ended the remaining fixtures just before."""
        self._stop_modules(but=None)
        if self._shared is not None:
            self._shared.stop()
        self._switch(None)
        if self._covered_children is not None:
            self._covered_children.end()

    def _children(self) -> "Children":
        from zkv.testing.children import Children

        if self._covered_children is None:
            self._covered_children = Children.begin()
        return self._covered_children

    def _isolation(self) -> "Isolation":
        """This is no property, because an older pytest evaluates those of a plugin, and the import is slow."""
        from zkv.testing.isolation import Isolation

        if self._created_isolation is None:
            self._created_isolation = Isolation(self._children())
        return self._created_isolation

    def _execute(self, definition: Any, request: pytest.FixtureRequest) -> "Cluster":
        """Replaces `execute` of a cluster's fixture, because pytest calls no hook when it returns a cached value."""
        cluster: Cluster = type(definition).execute(definition, request)
        self.requested(request, definition.argname, cluster)
        return cluster

    @contextmanager
    def _isolated(self, request: pytest.FixtureRequest, users: list[pytest.Item]) -> Iterator[None]:
        """Give a fixture the cluster of the present test if that is one of `users`, or else that of the first one."""
        user = next((test for test in users if request.node in test.listchain()), None)
        before = self._target
        if user is not None and self._test not in users:
            self._switch(self._target_of(user, request.scope))
        elif before is not None:
            self._switch(before._replace(overrides=False))
        yield
        if before is not None or self._test not in self._uses:  # otherwise the fixture has requested a cluster
            self._switch(before)

    def _note(self, test: pytest.Item, own: set[str], names: Iterable[str]) -> None:
        if test not in self._uses:
            for name in names:
                self._users.setdefault(name, []).append(test)
        self._uses.setdefault(test, set()).update(own)

    def _target_of(self, test: pytest.Item, scope: str) -> "Target":
        if self._uses[test] == {"zkv_cluster"} and scope not in ("package", "session"):
            return _target(self.module_cluster(test.getparent(pytest.Module)), test)
        return _target(self.shared_cluster(), test, overrides=scope == "function" and "zkv_client" in self._uses[test])

    def _switch(self, target: "Target | None") -> None:
        if target is not None or self._target is not None:
            self._target = target
            self._isolation().switch(target)

    def _stop_modules(self, *, but: object) -> None:
        for module in self._of_modules.keys() - {but}:
            self._of_modules.pop(module).stop()


@contextmanager
def _repeatable(definition: "pytest.FixtureDef[Any]") -> Iterator[None]:
    """After an error before a fixture's setup, drop its finalizers. Otherwise pytest fails it in all later tests."""
    try:
        yield
    except BaseException:
        if definition.cached_result is None:
            definition._finalizers.clear()
        raise


def _target(cluster: "Cluster", test: pytest.Item, *, overrides: bool = False) -> "Target":
    from zkv.client.io.socket_loop import target_of
    from zkv.testing.isolation import Target

    allowed: list[str] = []
    for marker in test.iter_markers("zkv_allow"):
        if marker.kwargs or not marker.args:
            raise TypeError('the marker zkv_allow takes addresses, as in zkv_allow("127.0.0.1:7400")')
        allowed += target_of(marker.args, None)[0]
    return Target(cluster, tuple(allowed), overrides)


def _fixtures_of(test: pytest.Item) -> list["pytest.FixtureDef[Any]"]:
    """Return the fixtures that a test needs, and those that it or they name for `getfixturevalue`.

    Pytest has no public way to find their definitions. A project can replace a fixture of zkv by one of the same name.
    """
    found = []
    names = [*getattr(test, "fixturenames", ()), *_named_by(getattr(test, "function", None), test)]
    place: Any = test if getattr(pytest, "version_tuple", ()) >= (8, 1) else test.nodeid
    for name in names:  # it grows
        for definition in reversed(test.session._fixturemanager.getfixturedefs(name, place) or ()):
            found.append(definition)
            needed = [*definition.argnames, *_named_by(definition.func, test)]
            names += [other for other in needed if other not in names]
            if name not in needed:  # it does not use the fixture that it replaces
                break
    return found


def _named_by(function: Any, test: pytest.Item) -> list[str]:
    """Return the texts that a function can pass to `getfixturevalue`: its constants, and the test's parameters."""
    code = getattr(inspect.unwrap(function), "__code__", None)
    if code is None or "getfixturevalue" not in code.co_names:
        return []
    parameters = getattr(getattr(test, "callspec", None), "params", {})
    return [text for text in [*parameters.values(), *code.co_consts] if type(text) is str]


def _module_of(definition: "pytest.FixtureDef[Any]") -> str:
    return getattr(definition.func, "__module__", None) or ""
