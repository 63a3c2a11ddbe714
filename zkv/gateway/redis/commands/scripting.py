"""The commands for Lua scripts and libraries of functions. Those that load one store its text for all gateways."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from zkv.gateway.redis.commands.flags import RUNS_SCRIPT
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, counted_keys, no_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE, WRITE_FUNCTIONS
from zkv.gateway.redis.commands.scripts.context import ScriptContext
from zkv.gateway.redis.commands.scripts.messages import Function
from zkv.gateway.redis.commands.scripts.runner import READ_ONLY, Code, Library, code_of
from zkv.gateway.redis.commands.scripts.values import one_line
from zkv.gateway.redis.model.dump import dump_functions, load_functions
from zkv.gateway.redis.model.script_cache import FLUSHED, STORED, Scripts
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import OK, Members, RedisError, Reply
from zkv.net import machine

_FUNCTIONS: Final = b"functions"  # the key of all libraries: name -> text
_NO_WRITES: Final = b"no-writes"
# Only `no-writes` has an effect. The other flags permit what a gateway always permits, or concern a Redis Cluster.
_FLAGS: Final = (_NO_WRITES, b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys")
_SHEBANG_BYTES: Final = 4_096  # more of the first line is not read
_NAME: Final = re.compile(rb"\w+")  # of a new library or function
_NAME_RULE: Final = (
    "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long"
)


def _split(words: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """Parse `numkeys key ... arg ...`, and return the keys and the other arguments."""
    count = n.integer(words[0])
    if count < 0:
        raise RedisError("ERR Number of keys can't be negative")
    if count > len(words) - 1:
        raise RedisError("ERR Number of keys can't be greater than number of args")
    return words[1 : count + 1], words[count + 1 :]


@command("eval", -3, counted_keys(1), "Run a Lua script", right=WRITE, flags=RUNS_SCRIPT)
async def eval_(c: ScriptContext, source: bytes, *words: bytes) -> Reply:
    """EVAL script numkeys [key ...] [argument ...]"""
    return await _run_source(c, source, words, read_only=False)


@command("eval_ro", -3, counted_keys(1), "Run a Lua script that only reads", right=READ, flags=RUNS_SCRIPT)
async def eval_ro(c: ScriptContext, source: bytes, *words: bytes) -> Reply:
    """EVAL_RO script numkeys [key ...] [argument ...]"""
    return await _run_source(c, source, words, read_only=True)


@command("evalsha", -3, counted_keys(1), "Run a stored script", right=WRITE, flags=RUNS_SCRIPT)
async def evalsha(c: ScriptContext, digest: bytes, *words: bytes) -> Reply:
    """EVALSHA digest numkeys [key ...] [argument ...]"""
    return await _run_stored(c, digest.lower(), words, read_only=False)


@command("evalsha_ro", -3, counted_keys(1), "Run a stored script that only reads", right=READ, flags=RUNS_SCRIPT)
async def evalsha_ro(c: ScriptContext, digest: bytes, *words: bytes) -> Reply:
    """EVALSHA_RO digest numkeys [key ...] [argument ...]"""
    return await _run_stored(c, digest.lower(), words, read_only=True)


async def _run_source(c: ScriptContext, source: bytes, words: Sequence[bytes], *, read_only: bool) -> Reply:
    code = code_of(source)
    reply = await _run(c, code, words, read_only=read_only)
    c.scripts.add(code.digest, source)
    return reply


async def _run_stored(c: ScriptContext, digest: bytes, words: Sequence[bytes], *, read_only: bool) -> Reply:
    source = c.scripts.get(digest)
    if source is None:
        raise RedisError("NOSCRIPT No matching script. Please use EVAL.")
    return await _run(c, Code(source, digest), words, read_only=read_only)


async def _run(c: ScriptContext, code: Code, words: Sequence[bytes], *, read_only: bool) -> Reply:
    keys, arguments = _split(words)
    is_read_only = _NO_WRITES in _flags(code.source) or read_only
    return await c.runner.run(c, code, None, keys, arguments, write_error=READ_ONLY if is_read_only else None)


def _shebang(source: bytes) -> list[bytes]:
    """Split a script's first line, which begins with `#!`, into words. Raises RedisError if it is too long."""
    line = source[: _SHEBANG_BYTES + 1].partition(b"\n")[0]
    if len(line) > _SHEBANG_BYTES:
        raise RedisError("ERR Invalid script shebang")
    return line.split()


def _flags(source: bytes) -> list[bytes]:
    """Return the flags of a first line `#!lua flags=FLAG,...`, or none without `#!`. Raises RedisError if invalid."""
    if not source.startswith(b"#!"):
        return []
    engine, *options = _shebang(source)
    if engine != b"#!lua":
        raise RedisError(f"ERR Unexpected engine in script shebang: {engine.decode(errors='replace')}")
    flags: list[bytes] = []
    for option in options:
        if not option.startswith(b"flags="):
            raise RedisError(f"ERR Unknown lua shebang option: {option.decode(errors='replace')}")
        flags += filter(None, option.removeprefix(b"flags=").split(b","))
    for flag in flags:
        if flag not in _FLAGS:
            raise RedisError(f"ERR Unexpected flag in script shebang: {flag.decode(errors='replace')}")
    return flags


def named_scripts(name: str, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
    """Return the SHA-1s that EVALSHA, EVALSHA_RO or SCRIPT EXISTS names, in lower case.

    The result is empty for EVAL, EVAL_RO and the other subcommands of SCRIPT. It is None for SCRIPT KILL and all other
    commands, which do not need the stored scripts.
    """
    if not name.startswith(("eval", "script|")) or name == "script|kill":
        return None
    count = len(arguments) if name == "script|exists" else name.startswith("evalsha")
    return [digest.lower() for digest in arguments[:count]]


@command("script|load", 3, no_keys, "Store a script for EVALSHA", right=WRITE, flags=RUNS_SCRIPT)
async def script_load(c: ScriptContext, source: bytes) -> Reply:
    """SCRIPT LOAD script"""
    code = code_of(source)
    _flags(source)
    await c.runner.compile(c, code)
    c.scripts.add(code.digest, source)
    c.other_database(SYSTEM_DATABASE).set(STORED + code.digest, source)
    return code.digest


@command("script|exists", -3, no_keys, "Tell which scripts are stored", right=READ, flags=RUNS_SCRIPT)
def script_exists(c: ScriptContext, *digests: bytes) -> Reply:
    """SCRIPT EXISTS digest [digest ...]"""
    return [int(c.scripts.get(digest.lower()) is not None) for digest in digests]


@command("script|flush", -2, no_keys, "Delete all stored scripts", right=WRITE, flags=RUNS_SCRIPT)
def script_flush(c: ScriptContext, *mode: bytes) -> Reply:
    """SCRIPT FLUSH [ASYNC | SYNC]"""
    if len(mode) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in mode):
        raise RedisError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    system = c.other_database(SYSTEM_DATABASE)
    for key in system.names():
        if key.startswith(STORED):
            system.delete(key)
    system.set(FLUSHED, b"")
    c.scripts = Scripts()  # for the following commands of this execution
    return OK


@command("script|kill", 2, no_keys, "Stop a running script", right=READ, flags=RUNS_SCRIPT)
def script_kill(c: ScriptContext) -> Reply:
    """SCRIPT KILL"""
    return _kill(c, functions=False)


@command("function|kill", 2, no_keys, "Stop a running function", right=READ, flags=RUNS_SCRIPT)
def function_kill(c: ScriptContext) -> Reply:
    """FUNCTION KILL"""
    return _kill(c, functions=True)


def _kill(c: ScriptContext, *, functions: bool) -> Reply:
    is_administrator = c.rights is None or c.rights.may_manage()
    if not c.runner.lua.kill(None if is_administrator else c.runner.user, functions=functions):
        raise RedisError("NOTBUSY No scripts in execution right now.")
    return OK


# Functions -----------------------------------------------------------------------------------------------------------


def _libraries(c: Context) -> dict[bytes, bytes]:
    packed = c.other_database(SYSTEM_DATABASE).string(_FUNCTIONS)
    return {} if packed is None else msgspec.msgpack.decode(packed, type=dict[bytes, bytes])


def _store(c: Context, libraries: dict[bytes, bytes]) -> None:
    c.other_database(SYSTEM_DATABASE).set(_FUNCTIONS, msgspec.msgpack.encode(libraries))


def _known_flags(function: Function) -> list[bytes]:
    """Return the valid flags of a function. A stored library can have unknown ones."""
    given = [flag.lower() for flag in function.flags]
    return [flag for flag in _FLAGS if flag in given]


def _library_name(source: bytes) -> bytes:
    """Return NAME from a library's first line, `#!lua name=NAME`. Raises RedisError without such a line."""
    if not source.startswith(b"#!"):
        raise RedisError("ERR Missing library metadata")
    words = _shebang(source)
    if words[0].lower() != b"#!lua":
        raise RedisError(f"ERR Engine '{words[0][2:].decode(errors='replace')}' not found")
    names = [word.partition(b"=")[2] for word in words[1:] if word.startswith(b"name=")]
    if len(names) > 1:
        raise RedisError("ERR Invalid metadata value, name argument was given multiple times")
    if not names or not names[0]:
        raise RedisError("ERR Library name was not given")
    return names[0].strip(b"\"'")


async def _check_new(c: ScriptContext, name: bytes, source: bytes) -> None:
    """Load a new library, and raise RedisError if it has names or options that Redis refuses.

    Stored and restored libraries can have them, and skip this check.
    """
    if not _NAME.fullmatch(name):
        raise RedisError(f"ERR {_NAME_RULE}")
    for word in _shebang(source)[1:]:
        if not word.startswith(b"name="):
            raise RedisError(f"ERR Invalid metadata value given: {word.decode(errors='replace')}")
    library = await c.runner.library(c, source)
    if library.objection is not None:
        raise RedisError(f"ERR Error registering functions: ERR {one_line(library.objection)}")
    if not all(map(_NAME.fullmatch, library.functions)):
        raise RedisError(f"ERR Error registering functions: ERR {_NAME_RULE}")


async def _add(c: ScriptContext, libraries: dict[bytes, bytes], name: bytes, source: bytes) -> None:
    functions = (await c.runner.library(c, source)).functions
    if not functions:
        raise RedisError("ERR No functions registered")
    if any(flag.lower() not in _FLAGS for function in functions.values() for flag in function.flags):
        raise RedisError("ERR Error registering functions: ERR unknown flag given")
    for other, text in libraries.items():
        if other != name and (taken := functions.keys() & (await c.runner.library(c, text)).functions.keys()):
            raise RedisError(f"ERR Function {min(taken).decode(errors='replace')} already exists")
    libraries[name] = source


def _too_many_arguments(subcommand: str) -> RedisError:
    return RedisError(f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try FUNCTION HELP.")


@command("function|load", -3, no_keys, "Store a library of functions", right=WRITE_FUNCTIONS, flags=RUNS_SCRIPT)
async def function_load(c: ScriptContext, *words: bytes) -> Reply:
    """FUNCTION LOAD [REPLACE] code"""
    replaces = len(words) == 2 and words[0].upper() == b"REPLACE"
    if len(words) > 1 and not replaces:
        raise RedisError("ERR Unknown option given")
    libraries, source = _libraries(c), words[-1]
    name = _library_name(source)
    if name in libraries and not replaces:
        raise RedisError(f"ERR Library '{name.decode(errors='replace')}' already exists")
    if libraries.get(name) != source:  # many programs load their library at each start
        await _check_new(c, name, source)
        await _add(c, libraries, name, source)
        _store(c, libraries)
    return name


@command("function|delete", 3, no_keys, "Delete a library", right=WRITE_FUNCTIONS)
def function_delete(c: Context, name: bytes) -> Reply:
    """FUNCTION DELETE library"""
    libraries = _libraries(c)
    if libraries.pop(name, None) is None:
        raise RedisError("ERR Library not found")
    _store(c, libraries)
    return OK


@command("function|flush", -2, no_keys, "Delete all libraries", right=WRITE_FUNCTIONS)
def function_flush(c: Context, *mode: bytes) -> Reply:
    """FUNCTION FLUSH [ASYNC | SYNC]"""
    if len(mode) > 1:
        raise _too_many_arguments("flush")
    if mode and mode[0].upper() not in (b"SYNC", b"ASYNC"):
        raise RedisError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    c.other_database(SYSTEM_DATABASE).delete(_FUNCTIONS)
    return OK


@command("function|list", -2, no_keys, "List the libraries and their functions", right=READ, flags=RUNS_SCRIPT)
async def function_list(c: ScriptContext, *words: bytes) -> Reply:
    """FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]"""
    options, wanted, with_code = Options(words), None, False
    while options:
        word = options.value()
        if word.upper() == b"WITHCODE" and not with_code:
            with_code = True
        elif word.upper() == b"LIBRARYNAME" and wanted is None:
            if not options:
                raise RedisError("ERR library name argument was not given")
            wanted = compile_glob(options.value().lower())
        else:
            raise RedisError(f"ERR Unknown argument {word.decode(errors='replace')}")
    shown: list[Reply] = []
    for name, source in sorted(_libraries(c).items()):
        if wanted is not None and not wanted.fullmatch(name.lower()):
            continue
        functions: list[Reply] = [
            {
                b"name": one.name,
                b"description": one.description,
                b"flags": Members(map(bytes.decode, _known_flags(one))),
            }
            for _, one in sorted((await c.runner.library(c, source)).functions.items())
        ]
        library: dict[Reply, Reply] = {b"library_name": name, b"engine": b"LUA", b"functions": functions}
        shown.append(library | ({b"library_code": source} if with_code else {}))
    return shown


@command("function|stats", 2, no_keys, "Count the libraries and functions", right=READ, flags=RUNS_SCRIPT)
async def function_stats(c: ScriptContext) -> Reply:
    """FUNCTION STATS"""
    libraries = _libraries(c)
    functions = sum([len((await c.runner.library(c, source)).functions) for source in libraries.values()])
    lua = {b"libraries_count": len(libraries), b"functions_count": functions}
    running: Reply = None
    if (script := c.runner.lua.running.function_of(c.runner.user)) is not None:
        duration_ms = int((machine.monotonic_s() - script.began_s) * 1_000)
        running = {b"name": script.call[1], b"command": [*script.call], b"duration_ms": duration_ms}
    return {b"running_script": running, b"engines": {b"LUA": lua}}


@command("function|dump", 2, no_keys, "Serialize all libraries", right=READ)
def function_dump(c: Context) -> Reply:
    """FUNCTION DUMP"""
    return dump_functions([source for _, source in sorted(_libraries(c).items())])


@command("function|restore", -3, no_keys, "Load the result of FUNCTION DUMP", right=WRITE_FUNCTIONS, flags=RUNS_SCRIPT)
async def function_restore(c: ScriptContext, payload: bytes, *words: bytes) -> Reply:
    """FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]"""
    policy = words[0].upper() if words else b"APPEND"
    if len(words) > 1:
        raise _too_many_arguments("restore")
    if policy not in (b"FLUSH", b"APPEND", b"REPLACE"):
        raise RedisError("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    libraries = {} if policy == b"FLUSH" else _libraries(c)
    for source in load_functions(payload):
        name = _library_name(source)
        if name in libraries and policy != b"REPLACE":
            raise RedisError(f"ERR Library {name.decode(errors='replace')} already exists")
        await _add(c, libraries, name, source)
    _store(c, libraries)
    return OK


@command("fcall", -3, counted_keys(1), "Call a function of a library", right=WRITE, flags=RUNS_SCRIPT)
async def fcall(c: ScriptContext, name: bytes, *words: bytes) -> Reply:
    """FCALL function numkeys [key ...] [argument ...]"""
    return await _call_function(c, name, words, read_only=False)


@command("fcall_ro", -3, counted_keys(1), "Call a function that only reads", right=READ, flags=RUNS_SCRIPT)
async def fcall_ro(c: ScriptContext, name: bytes, *words: bytes) -> Reply:
    """FCALL_RO function numkeys [key ...] [argument ...]"""
    return await _call_function(c, name, words, read_only=True)


async def _call_function(c: ScriptContext, name: bytes, words: Sequence[bytes], *, read_only: bool) -> Reply:
    library, function = await _find_function(c, name)
    n.integer(words[0], "ERR Bad number of keys provided")
    keys, arguments = _split(words)
    c.function_call = (b"fcall_ro" if read_only else b"fcall", name, *words)
    write_error = "ERR Can not execute a script with write flag using *_ro command." if read_only else None
    if _NO_WRITES in _known_flags(function):
        write_error = READ_ONLY
    return await c.runner.run(c, library.code, function.name, keys, arguments, write_error=write_error)


async def _find_function(c: ScriptContext, name: bytes) -> tuple[Library, Function]:
    """Return the stored function with this name and its library, loading libraries as needed.

    Without an exact match, a name that differs only in case counts. Raises RedisError if there is none.
    """
    libraries = []
    for source in _libraries(c).values():
        libraries.append(library := await c.runner.library(c, source))
        if name in library.functions:
            return library, library.functions[name]
    wanted = name.lower()
    for library in libraries:
        for function in library.functions.values():
            if function.name.lower() == wanted:
                return library, function
    raise RedisError("ERR Function not found")
