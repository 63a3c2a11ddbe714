"""Directs the clients, apps and child processes of this process to the cluster of a test."""

import os
from collections.abc import Callable
from typing import Any, NamedTuple

from zkv.client.aio import AsyncClient
from zkv.client.app_connections import restart_all
from zkv.client.arguments import parse_addresses
from zkv.client.client import Client
from zkv.client.io import allowed_addresses
from zkv.client.lazy import AsyncLazyClient, LazyClient, addresses_of, disconnect_all, forget_cluster
from zkv.core.protocol.connection_string import parse_target
from zkv.errors import InvalidRequest
from zkv.net import keys
from zkv.testing.children import SETTINGS, VARIABLES, Children, present_variables, set_variables
from zkv.testing.cluster import CLUSTERS_OF_TESTS, Cluster


class Target(NamedTuple):
    """The cluster of a test, and the addresses of its markers `zkv_allow`.

    If the project has set ZKV_ADDRESS to another cluster of the tests, that stays, unless the target `overrides` it.
    """

    cluster: Cluster
    allowed: tuple[str, ...] = ()
    overrides: bool = False


class Isolation:
    """Keeps what the process had before the first target, and restores it when there is no target any more."""

    def __init__(self, children: Children) -> None:
        self._children = children
        self.target: Target | None = None
        self._variables: dict[str, str | None] = {}  # their values without a target
        self._applied: dict[str, str | None] = {}
        self._redirections: dict[Client | AsyncClient, _Redirection] = {}

    def switch(self, target: Target | None) -> None:
        """Use this target from now on. Between two targets, no thread can connect to the real cluster."""
        before = self._reached()
        if target is not None:
            self._enter(target)
        elif self.target is not None:
            set_variables(self._variables)
            while self._redirections:
                self._redirections.popitem()[1].undo()
        self.target = target
        if self._reached() != before:
            self.reconnect()

    def set_aside_changes(self) -> Callable[[], None]:
        """Keep the variables that a fixture has just set for the tests without a target. The result undoes that."""
        assert self.target is not None
        changed = {name: os.environ.get(name) for name in SETTINGS if os.environ.get(name) != self._applied[name]}
        before = {name: self._variables[name] for name in changed}
        self._variables.update(changed)
        self.switch(self.target)
        return lambda: self._variables.update(before)

    def reconnect(self) -> None:
        """Make lazy and redirected clients forget all that they know about their cluster."""
        self._children.generation += 1
        disconnect_all()
        restart_all()
        for client in self._redirections:
            forget_cluster(client)

    def _reached(self) -> object:
        """Return a value that changes whenever clients must connect again."""
        return self.target and (self.target.cluster, self.target.allowed, [self._applied[name] for name in SETTINGS])

    def _enter(self, target: Target) -> None:
        if self.target is None:
            self._variables = present_variables()
        cluster = target.cluster
        own = [address for one in {cluster, *CLUSTERS_OF_TESTS} for address in (one.address, *one.addresses())]
        values = (cluster.address, str(cluster.keys) if cluster.keys else None, None, ",".join([*own, *target.allowed]))
        self._applied = dict(zip(VARIABLES, values, strict=True))
        if not target.overrides and (chosen := _cluster_of_tests(self._variables["ZKV_ADDRESS"])) is not None:
            self._applied |= {name: self._variables[name] for name in SETTINGS}
            if chosen.keys is None:  # a key file is then that of the real cluster
                self._applied[keys.VARIABLE] = None
        set_variables(self._applied)
        for client in list(allowed_addresses.WITHOUT_ADDRESS):
            if client not in self._redirections and set(addresses_of(client)).isdisjoint(own):
                self._redirections[client] = _Redirection(client)
                forget_cluster(client)


def follow_variables() -> None:
    """In a child process, make all clients without an address connect to the cluster that the variables now name."""
    for client in list(allowed_addresses.WITHOUT_ADDRESS):
        if not isinstance(client._io, _Delegate):
            _Redirection(client)
        forget_cluster(client)
    disconnect_all()
    restart_all()


class _Redirection:
    """Makes a client that was connected earlier use the connections of a lazy client. Its own stay open for `undo`."""

    def __init__(self, client: Any) -> None:
        self._client, self._io, self._cache = client, client._io, client._cache
        router = self._io._sockets.router
        options = {"direct": router.endpoints.direct, "cache": router.cache.capacity}
        self._blocking = LazyClient(**options)  # `app.blocking` copies its settings, also outside an event loop
        self._lazy = lazy = self._blocking if isinstance(client, Client) else AsyncLazyClient(**options)
        sockets = _Delegate(lambda: self._blocking._io._sockets)
        client._io = _Delegate(lambda: lazy._io, _sockets=sockets, stop=self._close, close=self._close)
        client._cache = _Delegate(lambda: lazy._cache, is_on=self._cache.is_on)

    def undo(self) -> None:
        self._client._io, self._client._cache = self._io, self._cache
        self._lazy._disconnect()
        self._blocking.close()
        forget_cluster(self._client)

    def _close(self) -> None:
        if isinstance(self._client, Client):
            self._io.stop()
        else:
            self._io.close()
        self.undo()


class _Delegate:
    """Has the given attributes, and all others of the object that `current` returns at that moment."""

    def __init__(self, current: Callable[[], object], **attributes: object) -> None:
        self._current = current
        vars(self).update(attributes)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._current(), name)


def _cluster_of_tests(setting: str | None) -> Cluster | None:
    """Return the cluster of the tests that has all addresses of this value of ZKV_ADDRESS, if there is one."""
    if not setting:
        return None
    try:
        named = set(map(allowed_addresses.numeric, parse_addresses((parse_target(setting).addresses,))))
    except InvalidRequest:
        return None
    return next((one for one in CLUSTERS_OF_TESTS if named <= {one.address, *one.addresses()}), None)
