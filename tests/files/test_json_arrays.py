"""What may follow the array in a JSON file."""

import io

import pytest

from zkv.errors import InvalidRequest
from zkv.files.json_file import read_json
from zkv.files.row import Reading

ARRAY = b'[{"key": "a", "value": "1"}]'


def count_rows(content):
    return len(list(read_json(io.BufferedReader(io.BytesIO(content)), Reading())))


@pytest.mark.parametrize("blanks", [0, 1, 300_000])
def test_second_array_is_refused_after_any_white_space(blanks):
    assert count_rows(ARRAY + b"\n" * blanks) == 1
    with pytest.raises(InvalidRequest, match="more text after the array"):
        count_rows(ARRAY + b"\n" * blanks + ARRAY)
