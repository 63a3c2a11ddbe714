"""Reads from a wrapper's bytecode how it passes its arguments on to the wrapped function.

All processes must get the same answer, because their keys depend on it. The source cannot give that: a process may have
none, and the file can change after the import. An instruction that this module does not know gives the answer None.
"""

import dis
import re
from collections.abc import Iterator
from types import CodeType
from typing import Any, Final, NamedTuple, TypeAlias

_Step: TypeAlias = tuple[str, Any]  # the name of an instruction, and its argument
_LOGGING: Final = re.compile(r" (\S+\.|\S*[lL]ogger (\S+ )?CALL\.)?(print|log|debug|info|warning|error|exception) ")
_WITHOUT_EFFECT: Final = ("EXTENDED_ARG", "KW_NAMES", "NOP", "NOT_TAKEN", "PRECALL", "PUSH_NULL")
_AFTER_EXPRESSION: Final = ("STORE", "DELETE", "POP", "JUMP", "END_", "RETURN", "RESUME", "RAISE", "RERAISE")
_SAME_AS: Final = {"LOAD_METHOD": "LOAD_ATTR", "LOAD_SMALL_INT": "LOAD_CONST"}


class Call(NamedTuple):
    """The arguments of a call. `passed` has texts such as "request", "*args" and "**kwargs", and "" for others."""

    passed: tuple[str, ...]
    keywords: tuple[str, ...]


def inner_call(code: CodeType, callees: set[str], variadic: set[str]) -> Call | None:
    """Return the call of one of the `callees`, if it has one form and nothing else but logging uses `variadic`."""
    if variadic & set(code.co_cellvars):
        return None
    steps = _without_logging(list(_steps(code)))
    starts = [at + 1 for at, (name, value) in enumerate(steps) if name == "LOAD" and value in callees]
    calls = [call for at in starts if (call := _call(steps[at:]))]
    uses = sum(name in ("LOAD", "STORE") and value in variadic for name, value in steps)
    return calls[0] if len(set(calls)) == 1 and uses == len(calls) * len(variadic) else None


def _steps(code: CodeType) -> Iterator[_Step]:
    """Yield the instructions in a form that all versions of Python share."""
    for one in dis.get_instructions(code):
        words = one.opname.split("_")
        if {"FAST", "DEREF", "GLOBAL"} & set(words):  # one instruction can load or store two variables
            actions = [word for word in words if word in ("LOAD", "STORE", "DELETE")]
            yield from zip(actions, one.argval if isinstance(one.argval, tuple) else [one.argval], strict=False)
        elif one.opname == "CALL_KW":  # the names of the keywords are one more value on the stack
            yield "CALL", one.argval + 1
        elif one.opname not in _WITHOUT_EFFECT and "LIST_TO_TUPLE" not in one.opname + one.argrepr:
            yield _SAME_AS.get(one.opname, one.opname), one.argval


def _without_logging(steps: list[_Step]) -> list[_Step]:
    """Remove each statement that only logs."""
    kept: list[_Step] = []
    start = 0
    for name, value in steps:
        if name == "POP_TOP" and _only_logs(kept[start:]):
            del kept[start:]
        kept.append((name, value))
        if name.startswith(_AFTER_EXPRESSION):
            start = len(kept)
    return kept


def _only_logs(statement: list[_Step]) -> bool:
    """Whether the statement begins as `print(`, `self.logger.info(` or `getLogger(name).info(`, and changes nothing."""
    if ("LOAD_ATTR", "pop") in statement or ("LOAD_ATTR", "setdefault") in statement:
        return False
    if any(name == "MAKE_FUNCTION" for name, _ in statement):  # only some versions make one for a comprehension
        return False
    words = (
        f".{value}" if name == "LOAD_ATTR" else f" {value if name == 'LOAD' else name}" for name, value in statement
    )
    return _LOGGING.match("".join(words)) is not None


def _call(steps: list[_Step]) -> Call | None:
    """Follow the steps that come after the load of a function, up to its call with `*` or `**`.

    On the stack, a variable is its name, a constant is a tuple of it, and collected arguments are a list.
    """
    stack: list[Any] = []

    def take(count: int) -> list[Any]:
        return [stack.pop() for _ in range(count)][::-1]

    try:
        for name, value in steps:
            match name, stack:
                case "LOAD", _:
                    stack.append(value)
                case "LOAD_CONST", _:
                    stack.append((value,))
                case "LOAD_ATTR" | "CALL", _:
                    take(value + 1 if name == "CALL" else 1)
                    stack.append("")
                case "BUILD_LIST" | "BUILD_TUPLE", _:
                    stack.append([one if isinstance(one, str) else "" for one in take(value)])
                case "BUILD_MAP", _:
                    stack.append([one[0] if isinstance(one, tuple) else "**" for one in take(2 * value)[::2]])
                case "BUILD_CONST_KEY_MAP", _:
                    stack.append(list(take(value + 1)[-1][0]))
                case "LIST_EXTEND" | "DICT_MERGE", [*_, list(collected), str()]:
                    collected.append(("*" if name == "LIST_EXTEND" else "**") + stack.pop())
                case "DICT_MERGE", [*_, list(collected), list()]:
                    collected.extend(stack.pop())
                case "CALL_FUNCTION_EX", [_] | [_, list()]:
                    return _arguments(stack[0], stack[1] if stack[1:] else [])
                case _:
                    break
    except IndexError:  # the function was loaded for another purpose
        pass
    return None


def _arguments(positional: Any, named: list[str]) -> Call:
    if isinstance(positional, str):
        positional = [f"*{positional}"]
    elif isinstance(positional, tuple):
        positional = [""] * len(positional[0])
    unpacked = [one for one in named if one.startswith("**")]
    return Call((*positional, *unpacked), tuple(one for one in named if one not in unpacked))
