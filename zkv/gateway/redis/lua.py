"""Runs Lua scripts on a Context. A script has the global tables of Redis: redis, and those of `lua_libraries`."""

from collections.abc import Callable, Sequence
from hashlib import sha1
from importlib import import_module
from pathlib import Path
from typing import Any, Final

from zkv.gateway.redis.commands.flags import NOT_IN_SCRIPTS, RUNS_SCRIPT
from zkv.gateway.redis.commands.registry import Blocked, Context, find_command
from zkv.gateway.redis.data.known_scripts import Script
from zkv.gateway.redis.data.view import Missing, MissingNames, MissingPage
from zkv.gateway.redis.lua_libraries.bit_library import BitLibrary
from zkv.gateway.redis.lua_libraries.json_library import JsonLibrary
from zkv.gateway.redis.lua_libraries.message_pack_library import MessagePackLibrary
from zkv.gateway.redis.lua_libraries.state import LuaState
from zkv.gateway.redis.lua_libraries.struct_library import StructLibrary
from zkv.gateway.redis.replies import Members, NullArray, Pairs, RedisError, Reply, format_float
from zkv.net import machine

_LIMIT_S: Final = 2.0
_MEMORY_BYTES: Final = 256 * 1024 * 1024
_DEPTH_MAX: Final = 100


class LuaEngine:
    """One Lua state. It keeps the functions of libraries by their text."""

    def __init__(self) -> None:
        try:
            lupa = import_module("lupa.lua51")
        except ImportError:
            raise RedisError("ERR scripts need the Python package lupa, which is not installed") from None
        self._lupa = lupa
        self._lua = lupa.LuaRuntime(
            encoding=None,
            unpack_returned_tuples=True,
            max_memory=_MEMORY_BYTES,
            register_eval=False,
            register_builtins=False,
            attribute_filter=_no_attributes,
        )
        self._context: Context | None = None
        self._is_read_only = False
        self._interruption: Exception | None = None
        self._deadline = 0.0
        self._functions: dict[bytes, Any] = {}  # of the library that is being loaded
        self._loaded: dict[bytes, dict[bytes, Any]] = {}
        state = LuaState(lupa, self._lua, self._lua.eval("newproxy()"))
        self._run, self._load = self._lua.execute(
            Path(__file__).with_name("prelude.lua").read_bytes(),
            self._ask,
            lambda text: sha1(_argument(text)).hexdigest().encode(),
            lambda: machine.monotonic_s() > self._deadline,
            self._set_version,
            self._register,
            state.null,
            self._library_functions(state),
        )

    def _library_functions(self, state: LuaState) -> Any:
        """The functions of each library by name. They return whether they have succeeded, and the result or error."""
        libraries: dict[bytes, object] = {
            b"cjson": JsonLibrary(state),
            b"cmsgpack": MessagePackLibrary(state),
            b"bit": BitLibrary(),
            b"struct": StructLibrary(),
        }
        return self._lua.table_from(
            {
                name: self._lua.table_from(
                    {one.encode(): _checked(getattr(library, one)) for one in dir(library) if one[0] != "_"}
                )
                for name, library in libraries.items()
            }
        )

    def _set_version(self, version: int) -> None:
        """Set the version of the protocol for the replies that the script sees."""
        if self._context is not None:
            self._context.version = version

    def _register(self, name: bytes, callback: Any) -> None:
        if name in self._functions:
            raise RedisError("ERR Function already exists in the library")
        self._functions[name] = callback

    def compile(self, script: Script) -> None:
        """Compile a script, unless it is compiled. Raises RedisError."""
        if script.compiled is None:
            text = script.source.partition(b"\n")[2] if script.source.startswith(b"#!") else script.source
            script.compiled = self._compiled(b"local KEYS, ARGV = ...; " + text)

    def run(
        self, c: Context, script: Script, keys: Sequence[bytes], arguments: Sequence[bytes], *, read_only: bool
    ) -> Reply:
        """Run a script."""
        self.compile(script)
        return self._call(c, script.compiled, keys, arguments, read_only=read_only)

    def functions(self, source: bytes) -> dict[bytes, Any]:
        """Load a library and return its functions by name. Raises RedisError."""
        if source not in self._loaded:
            self._functions = {}
            text = source.partition(b"\n")[2]
            self._call(None, self._compiled(b"\n" + text), (), (), read_only=True)
            self._loaded[source] = self._functions
        return self._loaded[source]

    def run_function(
        self, c: Context, function: Any, keys: Sequence[bytes], arguments: Sequence[bytes], *, read_only: bool
    ) -> Reply:
        """Run a function of a library."""
        return self._call(c, function, keys, arguments, read_only=read_only)

    def _compiled(self, source: bytes) -> Any:
        loaded = self._load(source, b"@user_script")
        if isinstance(loaded, tuple):
            message = loaded[1].decode(errors="replace")
            raise RedisError(f"ERR Error compiling script (new function): {message}")
        return loaded

    def _call(
        self, c: Context | None, run: Any, keys: Sequence[bytes], arguments: Sequence[bytes], *, read_only: bool
    ) -> Reply:
        self._context, self._is_read_only, self._interruption = c, read_only, None
        self._set_version(2)
        self._deadline = machine.monotonic_s() + _LIMIT_S
        try:
            results = self._run(run, self._lua.table(*keys), self._lua.table(*arguments))
            is_done, result, *_ = (*results, None) if isinstance(results, tuple) else (results, None)
            reply = self._reply(result, 0) if is_done else None
        except self._lupa.LuaError as error:
            raise RedisError(f"ERR {_text(error.args[0])}") from None
        finally:
            self._context = None
        if self._interruption is not None:  # also if the script has caught it
            raise self._interruption
        if not is_done:
            raise RedisError(self._error_text(result))
        return reply

    def _ask(self, *words: Any) -> Any:
        """Execute one command of the script. An error is a table with the field `err`."""
        if self._interruption is not None:
            raise self._interruption
        try:
            return self._reply_value(self._execute([_argument(word) for word in words]))
        except RedisError as error:
            return self._lua.table_from({b"err": str(error).encode()})
        except (Missing, MissingNames, MissingPage) as interruption:
            self._interruption = interruption
            raise

    def _execute(self, words: Sequence[bytes]) -> Reply:
        if self._context is None:
            raise RedisError("ERR redis.call can only be called inside a script invocation")
        if not words:
            raise RedisError("ERR Please specify at least one argument for this redis.call")
        command, arguments = find_command(words)
        if command is None:
            raise RedisError("ERR Unknown command called from script")
        if command.needs_session or command.flags & (RUNS_SCRIPT | NOT_IN_SCRIPTS):
            raise RedisError("ERR This command is not allowed from script")
        if command.writes and self._is_read_only:
            raise RedisError("ERR Write commands are not allowed from read-only scripts.")
        command.check_arity(arguments)
        if self._context.rights is not None:
            self._context.rights.require(command, self._context.database)
        self._context.is_last_attempt = True
        reply = command.run(self._context, *arguments)
        return None if isinstance(reply, Blocked) else reply

    # Conversions -----------------------------------------------------------------------------------------------------

    def _reply_value(self, reply: Any) -> Any:
        """The reply of a command, as Lua has it."""
        is_new = self._context is not None and self._context.version == 3
        match reply:
            case None | NullArray():
                return None if is_new else False
            case bytes() | int():
                return reply
            case float():
                return self._lua.table_from({b"double": reply}) if is_new else format_float(reply)
            case str():
                return self._lua.table_from({b"ok": reply.encode()})
            case Members() if is_new:
                return self._lua.table_from({b"set": dict.fromkeys(reply, True)}, recursive=True)
            case dict() if is_new:
                fields = {self._reply_value(key): self._reply_value(one) for key, one in reply.items()}
                return self._lua.table_from({b"map": self._lua.table_from(fields)})
            case dict():
                return self._lua.table(*[self._reply_value(one) for pair in reply.items() for one in pair])
        items = [one for pair in reply for one in pair] if isinstance(reply, Pairs) else reply
        return self._lua.table(*[self._reply_value(one) for one in items])

    def _reply(self, value: Any, depth: int) -> Reply:
        """The result of a script as a reply."""
        if value is None or value is False:
            return None
        if value is True:
            return 1
        if isinstance(value, int | float):
            return int(value) if -(2**63) <= value < 2**63 else -(2**63)  # as Redis on x86
        if isinstance(value, bytes):
            return value
        if self._lupa.lua_type(value) != "table" or depth > _DEPTH_MAX:
            return None
        if value[b"err"] is not None:
            return RedisError(_text(value[b"err"]))
        if value[b"ok"] is not None:
            return _text(value[b"ok"])
        if value[b"double"] is not None:
            return float(value[b"double"])
        if value[b"map"] is not None:
            pairs = value[b"map"].items()
            return {self._reply(key, depth + 1): self._reply(one, depth + 1) for key, one in pairs}
        if value[b"set"] is not None:
            return Members([self._reply(one, depth + 1) for one in value[b"set"]])
        replies: list[Reply] = []
        while (one := value[len(replies) + 1]) is not None:
            replies.append(self._reply(one, depth + 1))
        return replies

    def _error_text(self, value: Any) -> str:
        """The error reply for what a script has raised: the table of redis.call, a text, or an error of a helper."""
        if isinstance(value, RedisError):
            return str(value)
        if self._lupa.lua_type(value) == "table":
            return _text(value[b"err"])
        text = _text(value)
        return text if text.partition(" ")[0].isupper() else f"ERR {text}"


def _no_attributes(value: object, name: object, is_setting: bool) -> object:
    """Scripts can call the functions of Python that they get, and nothing else."""
    raise AttributeError("no attributes")


def _checked(run: Callable[..., Any]) -> Callable[..., Any]:
    """A function that returns an error and does not raise it, because Lua shows scripts an exception as an object."""

    def call(*arguments: Any) -> Any:
        try:
            result = run(*arguments)
        except (RedisError, TypeError, ValueError, ArithmeticError) as error:
            return False, str(error).encode()
        return (True, *result) if isinstance(result, tuple) else (True, result)

    return call


def _argument(word: Any) -> bytes:
    if isinstance(word, bytes):
        return word
    if isinstance(word, int | float) and not isinstance(word, bool):
        return b"%d" % word if abs(word) < 2**63 and word == int(word) else b"%.17g" % word
    raise RedisError("ERR Lua redis lib command arguments must be strings or integers")


def _text(value: Any) -> str:
    return value.decode(errors="replace") if isinstance(value, bytes) else str(value)
