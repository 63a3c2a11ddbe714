"""Any JSON value is returned as it was stored, and text is readable for other clients."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkv.gateway.course.values import from_bytes, to_bytes

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | st.text(),
    lambda parts: st.lists(parts, max_size=3) | st.dictionaries(st.text(), parts, max_size=3),
    max_leaves=5,
)


@pytest.mark.slow
@given(JSON | st.text('"{}[]0123456789.eEtrufalsn \\', max_size=6))
def test_values_are_returned_as_they_were_stored(value: object) -> None:
    returned = from_bytes(to_bytes(value))
    assert (type(returned), returned) == (type(value), value)


@pytest.mark.parametrize(("value", "data"), [("Alice", b"Alice"), (7, b"7"), ("7", b'"7"'), ({"a": [1]}, b'{"a":[1]}')])
def test_text_is_stored_as_it_is_unless_it_looks_like_json(value: object, data: bytes) -> None:
    assert to_bytes(value) == data


def test_bytes_of_other_clients_are_shown_as_text() -> None:
    assert from_bytes(b"\xff{") == "\\xff{"
    assert from_bytes(b"NaN") == "NaN"
