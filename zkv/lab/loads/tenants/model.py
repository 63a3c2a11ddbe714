"""The model of an app with tenants. Each call consists of statements, which all take effect at one moment.

The state has the entries of each *scope*: a tenant by its name, the shared data, or a backup. A drop removes all
entries of its tenant, also those of the `with` blocks that have used it. So no later statement can find any of them.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from zkv.testing.checkers.model_order import State

SHARED: Final = ""
EXISTS: Final = "exists"
HOLDS_JOBS: Final = "holds jobs"
BLOCK: Final = "block "  # it begins the entry of a block that is bound to the tenant
YES: Final = "yes"


class Found(NamedTuple):
    """A read of one entry. The value None means that it was absent."""

    scope: str
    key: str
    value: str | None

    def replay(self, state: State) -> bool:
        """Return whether the state has this value."""
        return state.get((self.scope, self.key)) == self.value


class Present(NamedTuple):
    """A refusal that shows an entry, but not its value."""

    scope: str
    key: str

    def replay(self, state: State) -> bool:
        """Return whether the state has the entry."""
        return (self.scope, self.key) in state


class Listed(NamedTuple):
    """A read of all entries whose keys begin with `prefix`."""

    scope: str
    prefix: str
    entries: Mapping[str, str]

    def replay(self, state: State) -> bool:
        """Return whether the state has exactly these."""
        entries = _entries(state, self.scope)
        return self.entries == {key: value for key, value in entries.items() if key.startswith(self.prefix)}


class Wrote(NamedTuple):
    """A write of one entry. The value None deletes it."""

    scope: str
    key: str
    value: str | None

    def replay(self, state: State) -> bool:
        """Change the entry."""
        state[self.scope, self.key] = self.value
        if self.value is None:
            del state[self.scope, self.key]
        return True


class Marked(NamedTuple):
    """Gives a tenant an entry that shows later whether it has ended. It changes nothing if there is no tenant."""

    scope: str
    key: str

    def replay(self, state: State) -> bool:
        """Store YES under the key if the tenant exists. This step is possible in each state."""
        if (self.scope, EXISTS) in state:
            state[self.scope, self.key] = YES
        return True


class Dropped(NamedTuple):
    """The drop of a tenant, which removes all its entries. It changes nothing if the tenant does not exist."""

    scope: str

    def replay(self, state: State) -> bool:
        """Remove all entries of the scope."""
        for key in _entries(state, self.scope):
            del state[self.scope, key]
        return True


class Copied(NamedTuple):
    """A backup of a tenant, or its restore."""

    source: str
    target: str

    def replay(self, state: State) -> bool:
        """Give the target the entries of the source. No block is bound to the copy."""
        for key, value in _entries(state, self.source).items():
            if not key.startswith(BLOCK):
                state[self.target, key] = value
        return True


Statement = Found | Present | Listed | Wrote | Marked | Dropped | Copied


def replay(statements: Sequence[Statement], state: State) -> bool:
    """Apply the statements of one call, and return whether the state explains their results."""
    return all(statement.replay(state) for statement in statements)


def _entries(state: State, scope: str) -> dict[str, str]:
    return {key: value for (own, key), value in state.items() if own == scope}
