"""EVAL and its kin, and the libraries of functions. SCRIPT LOAD and FUNCTION LOAD store the text for all gateways."""

from collections.abc import Sequence
from functools import cache
from hashlib import sha1

import msgspec

from zkv.gateway.redis import numbers as n
from zkv.gateway.redis.commands.flags import ALONE, NOT_IN_SCRIPTS, RUNS_SCRIPT
from zkv.gateway.redis.commands.needs import READ, WRITE, WRITE_FUNCTIONS
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, counted_keys, no_keys
from zkv.gateway.redis.data.dump import dump_functions, load_functions
from zkv.gateway.redis.data.known_scripts import FLUSHED, STORED, Script
from zkv.gateway.redis.lua import LuaEngine
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import OK, RedisError, Reply
from zkv.gateway.redis.tables import SYSTEM_DATABASE

_FUNCTIONS = b"functions"  # the key of all libraries: name -> text


@cache
def _engine() -> LuaEngine:
    return LuaEngine()


def _split(words: Sequence[bytes]) -> tuple[Sequence[bytes], Sequence[bytes]]:
    """(keys, other arguments) of `numkeys key ... arg ...`."""
    count = n.integer(words[0])
    if count < 0:
        raise RedisError("ERR Number of keys can't be negative")
    if count > len(words) - 1:
        raise RedisError("ERR Number of keys can't be greater than number of args")
    return words[1 : count + 1], words[count + 1 :]


@command("eval", -3, counted_keys(1), "Run a Lua script", right=WRITE, flags=RUNS_SCRIPT)
def eval_(c: Context, source: bytes, *words: bytes) -> Reply:
    """EVAL script numkeys [key ...] [argument ...]"""
    keys, arguments = _split(words)
    return _engine().run(c, c.scripts[_remember(c, source)], keys, arguments, read_only=False)


@command("eval_ro", -3, counted_keys(1), "Run a Lua script that only reads", right=READ, flags=RUNS_SCRIPT)
def eval_ro(c: Context, source: bytes, *words: bytes) -> Reply:
    """EVAL_RO script numkeys [key ...] [argument ...]"""
    keys, arguments = _split(words)
    return _engine().run(c, c.scripts[_remember(c, source)], keys, arguments, read_only=True)


@command("evalsha", -3, counted_keys(1), "Run a stored script", right=WRITE, flags=RUNS_SCRIPT)
def evalsha(c: Context, digest: bytes, *words: bytes) -> Reply:
    """EVALSHA digest numkeys [key ...] [argument ...]"""
    return _run_stored(c, digest.lower(), words, read_only=False)


@command("evalsha_ro", -3, counted_keys(1), "Run a stored script that only reads", right=READ, flags=RUNS_SCRIPT)
def evalsha_ro(c: Context, digest: bytes, *words: bytes) -> Reply:
    """EVALSHA_RO digest numkeys [key ...] [argument ...]"""
    return _run_stored(c, digest.lower(), words, read_only=True)


def _run_stored(c: Context, digest: bytes, words: Sequence[bytes], *, read_only: bool) -> Reply:
    if digest not in c.scripts:
        raise RedisError("NOSCRIPT No matching script. Please use EVAL.")
    keys, arguments = _split(words)
    return _engine().run(c, c.scripts[digest], keys, arguments, read_only=read_only)


def _remember(c: Context, source: bytes) -> bytes:
    """Compile a script, add it to the known ones, and return its SHA-1."""
    digest = sha1(source).hexdigest().encode()
    script = c.scripts.get(digest) or Script(source)
    _engine().compile(script)
    c.scripts[digest] = script
    return digest


def named_scripts(name: str, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
    """The SHA-1s among the arguments of a command. None: it does not use `Context.scripts`."""
    if not name.startswith(("eval", "script|")):
        return None
    count = len(arguments) if name == "script|exists" else name.startswith("evalsha")
    return [digest.lower() for digest in arguments[:count]]


@command("script|load", 3, no_keys, "Store a script for EVALSHA", right=WRITE, flags=NOT_IN_SCRIPTS)
def script_load(c: Context, source: bytes) -> Reply:
    """SCRIPT LOAD script"""
    digest = _remember(c, source)
    c.other_database(SYSTEM_DATABASE).set(STORED + digest, source)
    return digest


@command("script|exists", -3, no_keys, "Tell which scripts are stored", right=READ, flags=NOT_IN_SCRIPTS)
def script_exists(c: Context, *digests: bytes) -> Reply:
    """SCRIPT EXISTS digest [digest ...]"""
    return [int(digest.lower() in c.scripts) for digest in digests]


@command("script|flush", -2, no_keys, "Delete all stored scripts", right=WRITE, flags=ALONE | NOT_IN_SCRIPTS)
def script_flush(c: Context, *mode: bytes) -> Reply:
    """SCRIPT FLUSH [ASYNC | SYNC]"""
    if len(mode) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in mode):
        raise RedisError("ERR SCRIPT FLUSH only support SYNC|ASYNC option")
    system = c.other_database(SYSTEM_DATABASE)
    for key in system.names():
        if key.startswith(STORED):
            system.delete(key)
    system.set(FLUSHED, b"")
    c.scripts = {}  # for the following commands of this execution
    return OK


@command("script|kill", 2, no_keys, "Stop a running script", right=READ, flags=NOT_IN_SCRIPTS)
def script_kill(c: Context) -> Reply:
    """SCRIPT KILL"""
    raise RedisError("NOTBUSY No scripts in execution right now.")


# Functions -----------------------------------------------------------------------------------------------------------


def _libraries(c: Context) -> dict[bytes, bytes]:
    packed = c.other_database(SYSTEM_DATABASE).string(_FUNCTIONS)
    return {} if packed is None else msgspec.msgpack.decode(packed, type=dict[bytes, bytes])


def _store(c: Context, libraries: dict[bytes, bytes]) -> None:
    c.other_database(SYSTEM_DATABASE).set(_FUNCTIONS, msgspec.msgpack.encode(libraries))


def _library_name(source: bytes) -> bytes:
    """The name in the first line, `#!lua name=NAME`."""
    words = source.partition(b"\n")[0].split()
    if not source.startswith(b"#!"):
        raise RedisError("ERR Missing library metadata")
    if words[0].lower() != b"#!lua":
        raise RedisError(f"ERR Engine '{words[0][2:].decode(errors='replace')}' not found")
    names = [word.partition(b"=")[2] for word in words[1:] if word.startswith(b"name=")]
    if len(names) != 1 or not names[0]:
        raise RedisError("ERR Library name was not given")
    return names[0].strip(b"\"'")


def _add(libraries: dict[bytes, bytes], source: bytes, *, replaces: bool) -> bytes:
    name = _library_name(source)
    if name in libraries and not replaces:
        raise RedisError(f"ERR Library '{name.decode(errors='replace')}' already exists")
    functions = _engine().functions(source)
    if not functions:
        raise RedisError("ERR No functions registered")
    for other, text in libraries.items():
        if other != name and functions.keys() & _engine().functions(text).keys():
            raise RedisError("ERR Function already exists in another library")
    libraries[name] = source
    return name


@command("function|load", -3, no_keys, "Store a library of functions", right=WRITE_FUNCTIONS)
def function_load(c: Context, *words: bytes) -> Reply:
    """FUNCTION LOAD [REPLACE] code"""
    replaces = len(words) == 2 and words[0].upper() == b"REPLACE"
    if len(words) > 1 and not replaces:
        raise RedisError("ERR Unknown option given")
    libraries = _libraries(c)
    name = _add(libraries, words[-1], replaces=replaces)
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
    if len(mode) > 1 or any(word.upper() not in (b"SYNC", b"ASYNC") for word in mode):
        raise RedisError("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")
    c.other_database(SYSTEM_DATABASE).delete(_FUNCTIONS)
    return OK


@command("function|list", -2, no_keys, "List the libraries and their functions", right=READ)
def function_list(c: Context, *words: bytes) -> Reply:
    """FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]"""
    options, wanted, with_code = Options(words), compile_glob(b"*"), False
    while options:
        word = options.value()
        if word.upper() == b"WITHCODE":
            with_code = True
        elif word.upper() == b"LIBRARYNAME" and options:
            wanted = compile_glob(options.value().lower())
        else:
            raise RedisError(f"ERR Unknown argument {word.decode('latin-1')}")
    shown: list[Reply] = []
    for name, source in sorted(_libraries(c).items()):
        if not wanted.fullmatch(name.lower()):
            continue
        functions: list[Reply] = [
            {b"name": one, b"description": None, b"flags": []} for one in sorted(_engine().functions(source))
        ]
        library: dict[Reply, Reply] = {b"library_name": name, b"engine": b"LUA", b"functions": functions}
        shown.append(library | ({b"library_code": source} if with_code else {}))
    return shown


@command("function|stats", 2, no_keys, "Count the libraries and functions", right=READ)
def function_stats(c: Context) -> Reply:
    """FUNCTION STATS"""
    libraries = _libraries(c)
    functions = sum([len(_engine().functions(source)) for source in libraries.values()])
    lua = {b"libraries_count": len(libraries), b"functions_count": functions}
    return {b"running_script": None, b"engines": {b"LUA": lua}}


@command("function|dump", 2, no_keys, "Serialize all libraries", right=READ)
def function_dump(c: Context) -> Reply:
    """FUNCTION DUMP"""
    return dump_functions([source for _, source in sorted(_libraries(c).items())])


@command("function|restore", -3, no_keys, "Load the result of FUNCTION DUMP", right=WRITE_FUNCTIONS)
def function_restore(c: Context, payload: bytes, *words: bytes) -> Reply:
    """FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]"""
    policy = words[0].upper() if words else b"APPEND"
    if len(words) > 1 or policy not in (b"FLUSH", b"APPEND", b"REPLACE"):
        raise RedisError("ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.")
    libraries = {} if policy == b"FLUSH" else _libraries(c)
    for source in load_functions(payload):
        _add(libraries, source, replaces=policy == b"REPLACE")
    _store(c, libraries)
    return OK


@command("fcall", -3, counted_keys(1), "Call a function of a library", right=WRITE, flags=RUNS_SCRIPT)
def fcall(c: Context, name: bytes, *words: bytes) -> Reply:
    """FCALL function numkeys [key ...] [argument ...]"""
    return _call_function(c, name, words, read_only=False)


@command("fcall_ro", -3, counted_keys(1), "Call a function that only reads", right=READ, flags=RUNS_SCRIPT)
def fcall_ro(c: Context, name: bytes, *words: bytes) -> Reply:
    """FCALL_RO function numkeys [key ...] [argument ...]"""
    return _call_function(c, name, words, read_only=True)


def _call_function(c: Context, name: bytes, words: Sequence[bytes], *, read_only: bool) -> Reply:
    keys, arguments = _split(words)
    for source in _libraries(c).values():
        function = _engine().functions(source).get(name)
        if function is not None:
            return _engine().run_function(c, function, keys, arguments, read_only=read_only)
    raise RedisError("ERR Function not found")
