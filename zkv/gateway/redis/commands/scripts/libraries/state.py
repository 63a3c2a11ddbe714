"""The Lua state of the libraries, and how values move between it and Python."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple


class LuaState(NamedTuple):
    """`lupa`: the module for this version of Lua, `runtime`: a state without text encoding, `null`: cjson.null."""

    lupa: Any
    runtime: Any
    null: Any

    def is_table(self, value: object) -> bool:
        """Whether a value is a table of Lua."""
        return bool(self.lupa.lua_type(value) == "table")

    def is_null(self, value: object) -> bool:
        """Whether a value is cjson.null."""
        return bool(self.lupa.lua_type(value) == "userdata")

    def table(self, value: Sequence[Any] | Mapping[Any, Any]) -> Any:
        """A table with the items of a list or of a dict. None is nil, so its place stays empty."""
        return self.runtime.table_from(value)


def array_length(entries: Mapping[Any, Any]) -> int | None:
    """The highest index of a table whose keys are all indexes; None if it has other keys."""
    if any(type(key) is not int or key < 1 for key in entries):
        return None
    return max(entries, default=0)
