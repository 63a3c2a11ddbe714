"""Runs the scripts of a client on workers, executes their commands on a working set, and keeps their budget."""

import asyncio
from collections.abc import Callable, Sequence
from functools import cache
from hashlib import sha1
from importlib.util import find_spec
from typing import Any, Final, NamedTuple

from zkv.gateway import client_log
from zkv.gateway.redis.commands.flags import NOT_IN_SCRIPTS, PUBLISHES, RUNS_SCRIPT
from zkv.gateway.redis.commands.registry import SUBCOMMANDS, Blocked, find_command
from zkv.gateway.redis.commands.scripts import messages as m
from zkv.gateway.redis.commands.scripts.busy_scripts import RunningScripts
from zkv.gateway.redis.commands.scripts.context import ScriptContext
from zkv.gateway.redis.commands.scripts.pool import Job, Pool, TooMuchWaits
from zkv.gateway.redis.commands.scripts.values import LuaValues, TooLargeForLua, one_line, reply_of
from zkv.gateway.redis.commands.scripts.worker_handles import Worker, WorkerFailed
from zkv.gateway.redis.model.loaded_names import MissingNames
from zkv.gateway.redis.model.missing_rows import Missing, MissingPage, OutdatedPage
from zkv.gateway.redis.model.script_cache import Scripts
from zkv.gateway.redis.model.sized_cache import SizedCache
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Abandoned, RedisError, Reply
from zkv.net import machine

_REASONS: Final = {  # by Exceeded.limit
    "time": "it ran for too long",
    "memory": "it used too much memory",
    "message": "its result, one of its commands or the reply to one is too large",
}
READ_ONLY: Final = "ERR Write commands are not allowed from read-only scripts."
_NOT_ALLOWED: Final = "ERR This Redis command is not allowed from script"
_DAMAGED: Final = "it has sent a damaged message"
_ABORTED: Final = m.Answer(None, is_aborted=True)


class Code(NamedTuple):
    """A script or a library. `digest`: the SHA-1 of its source."""

    source: bytes
    digest: bytes


class Library(NamedTuple):
    """A library with its functions by name. `objection` says why Redis would refuse it, if it would."""

    code: Code
    functions: dict[bytes, m.Function]
    objection: bytes | None


def code_of(source: bytes) -> Code:
    """Return a source together with its SHA-1 in hexadecimal digits."""
    return Code(source, sha1(source).hexdigest().encode())


class ScriptEnded(Abandoned):
    """A script was killed. `runner` is the one at fault, or None if all scripts of the execution are together."""

    def __init__(self, reason: str, runner: "Runner | None") -> None:
        super().__init__(f"ERR Script killed{reason}; nothing was written")
        self.runner = runner


class _Killed(Exception):
    """SCRIPT KILL or FUNCTION KILL has ended the script."""


class _Late(Exception):
    """The scripts of a runner have had their workers for SCRIPT_WALL_S_MAX."""


class Lua:
    """The Lua state of a gateway: its workers, its running scripts, and a cache of loaded libraries by their source."""

    def __init__(self, new_worker: Callable[[], Worker]) -> None:
        self.pool = Pool(new_worker)
        self.libraries = SizedCache[Library]()
        self.running = RunningScripts()

    def kill(self, user: str | None, *, functions: bool) -> bool:
        """End the busy scripts or functions of a user, or with None those of all users. Returns whether any ended."""
        jobs = self.pool.busy(self.running.overdue)
        busy = [one for one, job in jobs if job.is_function == functions and user in (None, job.user)]
        for worker in busy:
            self.running.end(worker)
            worker.interrupt(_Killed())
        return bool(busy)


class Runner:
    """Runs the scripts of one command or transaction, with one budget of time for all its attempts.

    The methods raise RedisError and Abandoned. `ending` is set once a script was killed for good; each further script
    then raises it.
    """

    def __init__(self, lua: Lua, user: str, scripts: Scripts) -> None:
        self.lua = lua
        self.user = user
        self.scripts = scripts
        self.ending: ScriptEnded | None = None
        self._left_s = limits.SCRIPT_ATTEMPTS_S_MAX
        self._wall_left_s = limits.SCRIPT_WALL_S_MAX
        self._first_seed = int(machine.random() * 2**32)
        self._runs = 0

    @property
    def is_slow(self) -> bool:
        """Whether the runs so far have used more than SHARED_SCRIPT_S of the budget."""
        return limits.SCRIPT_ATTEMPTS_S_MAX - self._left_s > limits.SHARED_SCRIPT_S

    def begin_attempt(self) -> None:
        """Restart the random seeds. Each attempt gets the same numbers, and so needs the keys that were loaded."""
        self._runs = 0

    async def compile(self, c: ScriptContext, code: Code) -> None:
        """Compile a script on a worker without running it. Raises RedisError for a syntax error."""
        await self._load(c, code, is_library=False)

    async def library(self, c: ScriptContext, source: bytes) -> Library:
        """Return the library with this source from the gateway's cache, or else load it on a worker and cache it.

        Raises RedisError if the source does not load.
        """
        library = self.lua.libraries.get(source)
        if library is None:
            code = code_of(source)
            loaded = await self._load(c, code, is_library=True)
            library = Library(code, {one.name: one for one in loaded.functions}, loaded.objection)
            items = sum([5 + len(one.flags) for one in loaded.functions])
            self.lua.libraries.add(source, library, len(m.encode(loaded)) + m.ITEM_BYTES * items)
        return library

    async def run(
        self,
        c: ScriptContext,
        code: Code,
        name: bytes | None,
        keys: Sequence[bytes],
        arguments: Sequence[bytes],
        *,
        write_error: str | None,
    ) -> Reply:
        """Run a script, or the function `name` of a library, and return its result as a reply.

        An error while it runs is such a reply. It raises RedisError if the source does not load or lupa is missing, and
        Missing if a command needs rows. `write_error` is the reply to each of its commands that writes. With None, such
        commands run.
        """
        self._runs += 1
        request = m.Run(self.user, code.digest, name, [*keys], [*arguments], self._first_seed + self._runs)
        reply, size = await self._request(request, _Calls(c, code, write_error), is_function=name is not None)
        c.used.bytes += size
        _check_memory(c)
        return reply

    async def _load(self, c: ScriptContext, code: Code, *, is_library: bool) -> m.Loaded:
        calls = _Calls(c, code, READ_ONLY, is_loading=True)
        loaded: m.Loaded = await self._request(
            m.Load(self.user, code.digest, is_library), calls, is_function=is_library
        )
        return loaded

    async def _request(self, request: m.Request, calls: "_Calls", *, is_function: bool) -> Any:
        """Run a request on a worker, and return the result of `reply_of` for Run, or Loaded for Load.

        Raises ScriptEnded if the script is killed, exceeds a limit or loses its worker, and RedisError if it does not
        load. It also raises if too many scripts wait, or if `calls` was interrupted.
        """
        _require_lupa()
        if self.ending is not None:
            raise self.ending
        if self._left_s < 0.001:
            raise ScriptEnded(": its attempts together ran for too long", self)
        try:
            outcome = await self._on_worker(Job(self.user, request.digest, is_function), request, calls)
        except _Killed:
            self.ending = ScriptEnded(f" by user with {'FUNCTION' if is_function else 'SCRIPT'} KILL", self)
            raise self.ending from None
        except _Late:
            self.ending = ScriptEnded(": it ran for too long by the clock, which a busy machine can cause", self)
            raise self.ending from None
        except TooMuchWaits:
            raise Abandoned("LOADING zkv: too many scripts of this user wait for a worker") from None
        except WorkerFailed as error:
            client_log.warn("lua worker", f"a worker for Lua scripts has failed: {error}")
            self.ending = ScriptEnded(f": its worker process has failed ({error})", self)
            raise self.ending from None
        if calls.interruption is not None:
            raise calls.interruption
        if isinstance(outcome, m.Exceeded):
            is_load_timeout = is_function and isinstance(request, m.Load) and outcome.limit == "time"
            raise ScriptEnded(f": {_REASONS[outcome.limit]}{' (FUNCTION LOAD timeout)' * is_load_timeout}", self)
        if isinstance(outcome, m.NotLoaded):
            raise RedisError(one_line(outcome.error))
        return outcome

    async def _on_worker(self, job: Job, request: m.Request, calls: "_Calls") -> object:
        worker, is_intact = await self.lua.pool.take(job, calls.held_bytes), False
        loop = asyncio.get_running_loop()
        timer = loop.call_later(self._wall_left_s, worker.interrupt, _Late())
        try:
            if isinstance(request, m.Run):
                self.lua.running.begin(worker, self.user, calls.function_call)
            outcome = await worker.run(request, calls.answer, self._left_s)
            if calls.failure is not None and isinstance(outcome, m.Returned):
                outcome = m.Returned(b"-", [calls.failure])
            result = _checked(request, outcome)
            is_intact = not isinstance(outcome, m.Exceeded) or outcome.limit == "message"
            return result
        finally:
            timer.cancel()
            self._wall_left_s = timer.when() - loop.time()
            self.lua.running.end(worker)
            self._left_s -= worker.used_s
            try:
                if not is_intact or not worker.is_usable:
                    await worker.stop()
            finally:
                self.lua.pool.give_back(worker)


class _Calls:
    """Answers the questions that a worker asks during one request, mostly by running commands on the working set.

    `interruption` is the exception that has aborted the script, such as a missing page. `failure` is the error of a
    Statement, which becomes the result of the script. After either, no command runs, whatever the worker sends.
    """

    def __init__(self, c: ScriptContext, code: Code, write_error: str | None, *, is_loading: bool = False) -> None:
        self._c = c
        self.held_bytes = c.used.with_rows
        self.function_call = c.function_call
        self._code = code
        self._write_error = write_error
        self._is_loading = is_loading
        self.interruption: Exception | None = None
        self.failure: bytes | None = None

    def answer(self, question: m.Question) -> m.Answer:
        """Answer a worker's question: run its command, send the source, check a right, or log a text.

        The answer aborts the script if a command needs rows that are not loaded or exceeds a limit, or if a Statement
        fails. Raises WorkerFailed for a question that no intact worker sends.
        """
        if self.interruption is not None or self.failure is not None:
            return _ABORTED
        if isinstance(question, m.NeedSource):
            return m.Answer(self._code.source)
        if isinstance(question, m.Log):
            client_log.warn("lua log", f"a script logs: {question.text.decode(errors='replace')}")
            return m.Answer(None)
        if self._is_loading or len(question.words) * m.ITEM_BYTES > limits.SCRIPT_MESSAGE_BYTES_MAX:
            raise WorkerFailed(_DAMAGED)
        if isinstance(question, m.Permits):
            return m.Answer(LuaValues(2).value(self._permits(question.words)))
        try:
            reply = self._reply(question)
            if type(question) is not m.Statement:
                return m.Answer(LuaValues(question.version).value(reply))
            if not isinstance(reply, RedisError):
                return m.NO_ANSWER
            self.failure = str(reply).encode(errors="replace")
        except (Missing, MissingNames, MissingPage, OutdatedPage, ScriptEnded) as interruption:
            self.interruption = interruption
        except TooLargeForLua:
            self.interruption = ScriptEnded(f": {_REASONS['message']}", self._c.runner)
        return _ABORTED

    def _permits(self, words: list[bytes]) -> bool | RedisError:
        command, arguments = find_command(words) if words else (None, ())
        if command is None:
            return RedisError("ERR Invalid command passed to redis.acl_check_cmd()")
        if not command.accepts(arguments):
            return RedisError("ERR Wrong number of args for redis.acl_check_cmd()")
        try:
            if self._c.rights is not None:
                self._c.rights.require(command, self._c.database)
        except RedisError:
            return False
        return True

    def _reply(self, question: m.Command) -> Reply:
        c, words = self._c, question.words
        if not words:
            return RedisError("ERR Please specify at least one argument for this redis lib call")
        command, arguments = find_command(words)
        if command is None:
            others = SUBCOMMANDS.get(words[0][:64].decode("latin-1").lower())
            is_refused = others and all(one.needs_session or one.name.endswith("|help") for one in others)
            return RedisError(_NOT_ALLOWED if is_refused else "ERR Unknown Redis command called from script")
        if not command.accepts(arguments):
            return RedisError("ERR Wrong number of args calling Redis command from script")
        if command.needs_session or command.flags & (RUNS_SCRIPT | NOT_IN_SCRIPTS):
            return RedisError(_NOT_ALLOWED)
        if command.writes and self._write_error is not None:
            return RedisError(self._write_error)
        c.version, c.is_last_attempt = 3 if question.version == 3 else 2, True
        try:
            if c.rights is not None:
                c.rights.require(command, c.database)
            reply = c.call(command, arguments)
        except RedisError as error:
            reply = error
        c.used.count(words, keeps_words=command.writes or bool(command.flags & PUBLISHES))
        _check_memory(c)
        return None if isinstance(reply, Blocked) else reply


def _checked(request: m.Request, outcome: m.Outcome) -> object:
    """The outcome, or for Returned the result of `reply_of`. Raises WorkerFailed if it does not fit the request."""
    if isinstance(outcome, m.Returned) and isinstance(request, m.Run):
        try:
            return reply_of(outcome)
        except ValueError:
            raise WorkerFailed(_DAMAGED) from None
    if isinstance(outcome, m.Returned) or (isinstance(outcome, m.Loaded) and isinstance(request, m.Run)):
        raise WorkerFailed(_DAMAGED)
    return outcome


def _check_memory(c: ScriptContext) -> None:
    if c.used.bytes > limits.SCRIPT_DATA_BYTES_MAX:
        raise ScriptEnded(": its keys, writes, messages and results use too much memory", None)


@cache
def _require_lupa() -> None:
    if find_spec("lupa") is None:
        raise RedisError(
            "ERR scripts need the Python package lupa: run the gateway with Python 3.14 or 3.15, "
            "for which it has wheels, and install it with pip"
        )
