"""Tells whether a wrapper calls its function only as `function(*args, **kwargs)`.

Only then is the position of an ignored argument certain. The answer changes neither the key of a result nor what an
invalidation deletes, so processes need not agree on it. Code that this module does not recognize costs only misses.
"""

import dis
import inspect
from contextlib import suppress
from types import FunctionType
from typing import Final

_WITHOUT_EFFECT: Final = ("EXTENDED_ARG", "NOP", "PUSH_NULL")
_CALLS: Final = (["CALL_FUNCTION_EX"], ["BUILD_MAP", "LOAD_FAST", "DICT_MERGE", "CALL_FUNCTION_EX"])  # after `args`
_NAMES: Final = ("__name__", "__qualname__", "__module__")  # a log line can read these of the function


def forwards_positions(wrapper: FunctionType, function: object) -> bool:
    """Whether the function gets exactly the positional arguments of the wrapper, in each call that the wrapper has."""
    code = wrapper.__code__
    if code.co_argcount or not code.co_flags & inspect.CO_VARARGS:
        return False
    args, callees = code.co_varnames[code.co_kwonlyargcount], _names_of(function, wrapper)
    steps = [one for one in dis.get_instructions(code) if one.opname not in _WITHOUT_EFFECT]
    names = [one.opname.removesuffix("_BORROW") for one in steps]
    has_call = False
    for at, step in enumerate(steps):
        if "STORE_FAST" in step.opname and args in (step.argval if type(step.argval) is tuple else [step.argval]):
            return False
        if step.opcode in dis.hasconst or step.argval not in callees:
            continue
        following = names[at + 1], steps[at + 1].argval
        if following[0] == "LOAD_ATTR" and following[1] in _NAMES:
            continue
        if following != ("LOAD_FAST", args) or not any(names[at + 2 :][: len(call)] == call for call in _CALLS):
            return False
        has_call = True
    return has_call


def _names_of(function: object, wrapper: FunctionType) -> list[str]:
    names = []
    for name, cell in zip(wrapper.__code__.co_freevars, wrapper.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable has no value yet
            if cell.cell_contents is function:
                names.append(name)
    return names
