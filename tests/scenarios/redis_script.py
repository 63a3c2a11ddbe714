"""Plays the scenarios of `redis/`, in versions 2 and 3 of the protocol. `recorded.py` describes the files.

A command is quoted as in a shell, with escapes such as \\x00. `b: GET k` uses the connection `b`. `$name` is a saved
reply. A line with only marks reads the next reply or message.

| mark | meaning |
| unordered | the innermost arrays are sorted |
| pairs | the same for arrays of names and values |
| code | of an error, only the first word counts |
| varies | only the types of the values count |
| type | only the type of the whole reply counts |
| times PLACE... | in all arrays, the integers at these places are times |
| without PATTERN... | the fields with such names are left out |
| rounded | numbers with a point have ten digits |
| save NAME | keeps the reply |
| blocks | the command must wait; `[next]` reads its reply |
| after MS | so much time passes before the command |
| protocol N | the whole case runs in this version only |
"""

import re
import shlex
from collections.abc import Callable, Iterator

from tests.differential.redis_servers import Client, Reply, Server, in_memory, show, without_fields
from tests.scenarios.recorded import Scenario, Step, fault

_CONNECTION = re.compile(r"(?:([a-z]):(?: |$))?(.*)")
_MARKS = {"unordered", "pairs", "code", "varies", "type", "times", "without", "rounded"}
_MARKS |= {"save", "blocks", "next", "after", "protocol", "differs"}


def words_of(step: Step) -> tuple[str, list[bytes]]:
    """The name of the connection, and the command."""
    name, text = _CONNECTION.fullmatch(step.command).groups("")
    return name, [word.encode().decode("unicode_escape").encode("latin-1") for word in shlex.split(text)]


def play(case: list[Step], server: Server, protocol: int) -> Iterator[tuple[Step, str | None]]:
    """Yield each step with its reply."""
    clients: dict[str, Client] = {}
    saved: dict[bytes, bytes] = {}
    blocked: set[str] = set()
    try:
        for step in case:
            assert step.marks.keys() <= _MARKS, step.line
            name, words = words_of(step)
            words = [saved.get(word, word) for word in words]
            client = clients[name] = clients.get(name) or Client(server.link(), protocol)
            server.pass_time(int(step.marks.get("after", [0])[0]))
            if "blocks" in step.marks:
                client.send([words])
                blocked.add(name)
                server.wait_for_blocked(len(blocked))
                yield step, None
                continue
            reply = client.ask(*words) if words else client.receive()
            blocked.discard(name)
            saved |= {f"${one}".encode(): reply.value for one in step.marks.get("save", ())}
            yield step, show(normalized(reply, step.marks))
    finally:
        for client in clients.values():
            client.link.close()


def normalized(reply: Reply, marks: dict[str, list[str]]) -> Reply:
    """The reply without what the marks declare as varying."""
    kind, value = reply
    if value is None:
        return reply
    if kind == "-":
        return Reply(kind, value.split()[0]) if "code" in marks else reply
    if "type" in marks or ("varies" in marks and not isinstance(value, list)):
        return Reply("?", f"any {kind}".encode())
    if isinstance(value, list):
        return Reply(kind, _normalized_items([normalized(one, marks) for one in value], marks))
    if "rounded" in marks and re.fullmatch(rb"-?\d+\.\d+", value):
        return Reply(kind, b"%.10g" % float(value))
    return reply


def _normalized_items(items: list[Reply], marks: dict[str, list[str]]) -> list[Reply]:
    items = without_fields(items, marks.get("without", ()))
    for place in map(int, marks.get("times", ())):
        if len(items) > place and items[place].kind == ":":
            items[place] = Reply("?", b"time")
    if any(isinstance(one.value, list) for one in items):
        return items
    if "pairs" in marks:
        return [one for pair in sorted(zip(items[::2], items[1::2], strict=True)) for one in pair]
    return sorted(items, key=show) if "unordered" in marks else items


def _protocols(case: list[Step]) -> list[int]:
    return [int(one) for one in case[0].marks.get("protocol", (2, 3))]


def _expected(step: Step, label: str, protocol: int) -> str | None:
    """Version 3 has a line of its own if it differs in more than its single null."""
    reply = step.replies.get(label)
    return reply if protocol == 2 else step.replies.get(f"{label}3", reply and reply.replace("nil-array", "nil"))


def faults(scenario: Scenario, serving: Callable = in_memory) -> Iterator[str]:
    """Play all cases on zkv, and yield what is wrong."""
    for case in scenario.cases:
        for protocol in _protocols(case):
            with serving() as server:
                replies = list(play(case, server, protocol))
            for step, got in replies:
                if found := fault(step, _expected(step, "", protocol), _expected(step, "zkv", protocol), got):
                    yield f"RESP{protocol}, {found}"


def record(scenario: Scenario, server: Server) -> None:
    """Play all cases on a real server, and keep its replies in the steps."""
    for case in scenario.cases:
        for step in case:
            step.replies = {label: reply for label, reply in step.replies.items() if label.startswith("zkv")}
        for protocol in _protocols(case):
            cleaner = Client(server.link())
            cleaner.ask_all(
                [["CLIENT", "KILL", "USER", "default"], ["FLUSHALL"], ["SCRIPT", "FLUSH"], ["FUNCTION", "FLUSH"]]
            )
            cleaner.link.close()
            for step, reply in play(case, server, protocol):
                if reply != _expected(step, "", protocol):
                    step.replies["3" if "" in step.replies else ""] = reply
