"""Runs the requests of a worker. Each user has a Lua state of its own, with the scripts that it has compiled."""

import gc
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.commands.scripts.libraries.arguments import command_word
from zkv.gateway.redis.commands.scripts.libraries.host import library_host
from zkv.gateway.redis.commands.scripts.unused_results import statement_lines

_PRELUDE: Final = Path(__file__).with_name("prelude.lua").read_bytes()


class Engine:
    """Runs scripts in the Lua state of their user. `ask` sends a question, such as a command, to the gateway.

    Normally the engine has its own process, and `is_late` is None. The kernel then limits its time, and it exits when
    memory runs out, because lupa cannot always go on after that. In the process of the gateway, `is_late` ends simple
    endless loops instead.
    """

    def __init__(self, settings: m.Settings, ask: m.Ask, is_late: Callable[[], bool] | None = None) -> None:
        self._settings = settings
        self._ask = ask
        self._is_late = is_late
        self._lupa = import_module("lupa.lua51")
        self._states: dict[str, _State] = {}  # by user; the least recently used one is first

    def handle(self, request: m.Request) -> m.Outcome:
        """Run a request in its user's Lua state, which is created if necessary, and return the outcome.

        Afterwards it drops that state if it is too large, or the least recently used one if there are too many. After a
        request has exceeded its time or memory, the engine must not be used again.
        """
        state = self._states.pop(request.user, None) or _State(self._lupa, self._settings, self._ask, self._is_late)
        outcome = state.handle(request)
        self._states[request.user] = state
        is_small = state.shrink()
        if not is_small or len(self._states) > self._settings.states:
            del state, self._states[next(iter(self._states)) if is_small else request.user]
            gc.collect()  # a state and its libraries refer to each other
        return outcome


class _State:
    """The Lua state of one user."""

    def __init__(self, lupa: Any, settings: m.Settings, ask: m.Ask, is_late: Callable[[], bool] | None) -> None:
        self._settings = settings
        self._ask = ask
        self._lua = lua = lupa.LuaRuntime(
            encoding=None,
            unpack_returned_tuples=True,
            max_memory=settings.memory_bytes,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_no_attributes,
        )
        host = {
            b"execute": _asking(lua, ask, m.Command),
            b"tell": _asking(lua, ask, m.Statement),
            b"statement_lines": lambda compiled: lua.table_from(dict.fromkeys(statement_lines(compiled), True)),
            b"statements_bytes": m.STATEMENTS_BYTES_MAX,
            b"permits": _asking(lua, ask, lambda words, _: m.Permits(words)),
            b"log": lambda text: ask(m.Log(text)).value,
            b"error_text": _error_text,
            b"is_late": is_late,
            b"exit_status": m.OUT_OF_MEMORY_STATUS if is_late is None else None,
            b"message_bytes": settings.message_bytes,
            b"item_bytes": m.ITEM_BYTES,
            b"depth_max": m.DEPTH_MAX,
            **library_host(lupa, lua),
        }
        prelude = lua.compile(_PRELUDE, name="=zkv")
        self._is_loaded, self._load, self._run = prelude(lua.table_from(host, recursive=True))

    def handle(self, request: m.Request) -> m.Outcome:
        """Load a script or library, or run it, and return the outcome. An unknown source is asked from the gateway."""
        is_library = request.is_library if isinstance(request, m.Load) else request.name is not None
        code = (b"library " if is_library else b"script ") + request.digest
        if isinstance(request, m.Load) or not self._is_loaded(code):
            loaded = self._loaded(code, is_library=is_library)
            if isinstance(request, m.Load) or not isinstance(loaded, m.Loaded):
                return loaded
        keys, arguments = self._lua.table_from(request.keys), self._lua.table_from(request.arguments)
        limit, kinds, values = self._run(code, request.name, keys, arguments, request.seed)
        if limit is not None:
            return m.Exceeded(limit.decode())
        return m.Returned(kinds, _items(values))

    def _loaded(self, code: bytes, *, is_library: bool) -> m.Outcome:
        limit, error, found = self._load(code, self._ask(m.NeedSource()).value, is_library)
        if limit is not None:
            return m.Exceeded(limit.decode())
        if error is not None:
            return m.NotLoaded(error)
        functions = [m.Function(one[1], one[2], _items(one[3])) for one in _items(found[b"listed"])]
        return m.Loaded(functions, found[b"objection"])

    def shrink(self) -> bool:
        """Return whether the Lua state is small enough to be kept.

        A state above `state_bytes` first collects its garbage, and must then have at most half of that size.
        """
        if self._lua.get_memory_used() <= self._settings.state_bytes:
            return True
        self._lua.gccollect()
        return bool(self._lua.get_memory_used() <= self._settings.state_bytes // 2)


def _asking(
    lua: Any, ask: m.Ask, question: Callable[[list[bytes], int], m.Question]
) -> Callable[..., tuple[bool, Any]]:
    def execute(version: int, words: Any) -> tuple[bool, Any]:
        """Pass the command `words` of a script to the gateway. Returns whether the script must end, and the reply.

        `version` is that of the Redis protocol. The reply is a value of Lua.
        """
        texts = [word if type(word) is bytes else command_word(word) for word in words.values()]
        answer = ask(question(texts, version))
        value = answer.value
        return answer.is_aborted, lua.table_from(value, recursive=True) if isinstance(value, (list, dict)) else value

    return execute


def _items(table: Any) -> list[Any]:
    return [table[place] for place in range(1, len(table) + 1)]


def _no_attributes(value: object, name: object, is_setting: bool) -> object:
    """Raise AttributeError for each access of Lua to an attribute, so that Lua can only call Python's functions."""
    raise AttributeError("no attributes")


def _error_text(error: BaseException) -> bytes:
    """What a script sees of an exception. A MemoryError has the text of Lua's own error."""
    return b"not enough memory" if isinstance(error, MemoryError) else str(error).encode(errors="replace")
