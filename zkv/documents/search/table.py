"""The facts about characters that the words of `search` depend on, so that they depend on no version of Python.

`tools/search_table.py` generates them from Unicode 17.0; `collation/UNICODE_LICENSE.txt` has their licence. Stored
entries depend on each fact, so another table needs another form of the index. The first use loads the table.
"""

import gzip
import json
from bisect import bisect_right
from functools import cache
from importlib import resources
from typing import Final, NamedTuple

FILE: Final = "table.json.gz"

# The kinds of characters. The letters of each script with spaces have a kind of their own, from FIRST_SCRIPT on.
SEPARATOR: Final = " "
JOINER: Final = "-"  # a hyphen or an apostrophe
BREAK: Final = "z"  # invisible; it is a joiner, except in a script without spaces
MARK: Final = "m"  # belongs to the character before it, or is ignored
DIGIT: Final = "0"  # also a letter of no particular script, and most characters that are not assigned yet
UNSPACED: Final = "u"  # a letter of a script without spaces
SIGN: Final = "s"  # an emoji, or a symbol that stands for letters, such as the trade mark sign
FIRST_SCRIPT: Final = "\u0100"


class Table(NamedTuple):
    """The Unicode data of `search`.

    Fields:

    - `starts`, `kinds`: the first code point of each range of characters that have the same kind, and that kind.
    - `folds`: each character without case and compatibility forms, and decomposed except for Hangul. It is empty for
      an ignorable one.
    - `classes`: the combining class of each mark that has one, and of each character that composes with an earlier one.
    - `compositions`: the character that two characters compose to, except for Hangul.
    - `bare`: each composed letter without its accents, and the empty string for each accent.
    """

    starts: list[int]
    kinds: str
    folds: dict[str, str]
    classes: dict[str, int]
    compositions: dict[str, str]
    bare: dict[str, str]

    def kind_of(self, character: str) -> str:
        """Return the kind of a character."""
        return self.kinds[bisect_right(self.starts, ord(character)) - 1]


@cache
def table() -> Table:
    """Return the table, which the first call loads from the package's data file."""
    return Table(**json.loads(gzip.decompress(resources.files(__package__).joinpath(FILE).read_bytes())))
