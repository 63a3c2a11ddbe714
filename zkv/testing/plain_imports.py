"""Keeps pytest from rewriting the assertions of zkv's modules.

Pytest rewrites the whole package of a plugin that it finds itself, also of one that `-p no:zkv` turns off. It then
ignores the installed bytecode, so each run without pytest's own cache would compile the client again.
"""

from collections.abc import Sequence
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType


class PlainImports:
    """A finder for `sys.meta_path`. In front of pytest's, it finds the modules of zkv as Python does."""

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        """Leave `zkv.testing` to pytest, which warns about a plugin that it could not rewrite."""
        if name.startswith("zkv.") and not name.startswith("zkv.testing"):
            return PathFinder.find_spec(name, path, target)
        return None
