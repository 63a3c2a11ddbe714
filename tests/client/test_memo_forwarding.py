"""Each version of Python reads the same call from a wrapper's bytecode."""

from typing import Any

import pytest

from zkv.client.memo_forwarding import inner_call

PLAIN = ("*a", "**k"), ()
CASES = {
    "return f(*a, **k)": PLAIN,
    "with lock: return 2 * await f(*a, **k)": PLAIN,
    "try: return f(*a, **k)\n except OSError: return f(*a, **k)": PLAIN,
    "g = f.__name__; x = 1; return g, f(*a, **k)": PLAIN,
    "log.debug('%s %s', a, k, extra={'a': a}); print(f'{a[0]!r}', *a); return f(*a, **k)": PLAIN,
    "c = 1; return f(c, 7, None, db.open(1, x=2), *a, **k)": (("c", "", "", "", "*a", "**k"), ()),
    "return f(*a, x=1, y=db, **k, z=db())": (("*a", "**k"), ("x", "y", "z")),
    "return f(*a, 1, **k)": None,
    "return f(*a[1:], **k)": None,
    "a = (); return f(*a, **k)": None,
    "k['x'] = 1; return f(*a, **k)": None,
    "print(k.pop('x')); return f(*a, **k)": None,
    "print([x for x in a]); return f(*a, **k)": None,
    "x = math.log(len(a)); g(); return x, f(*a, **k)": None,
    "info.update(k); return f(*a, **k)": None,
    "g(log, k); return f(*a, **k)": None,
    "return g(f, *a, **k)": None,
    "return g(f)(*a, **k)": None,
    "return f(*a, **k), (lambda: a)()": None,
    "return f(*a, **k), f(1, *a, **k)": None,
}


@pytest.mark.parametrize("body", CASES)
def test_call_of_the_wrapped_function(body: str) -> None:
    names: dict[str, Any] = {}
    exec(f"async def wrapper(*a, **k):\n {body}", names)
    assert inner_call(names["wrapper"].__code__, {"f"}, {"a", "k"}) == CASES[body]
