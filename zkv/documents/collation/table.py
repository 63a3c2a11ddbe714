"""The weights of all characters in the root order of CLDR, which ICU and MongoDB use for English.

The table has its own facts about characters, so keys depend on no version of Python or ICU. Its first use loads it.
`tools/collation_table.py` generates it from CLDR 41 and Unicode 14; `UNICODE_LICENSE.txt` has their licence. A few old
characters keep their weights of Unicode 8, so that the same words are equal as in MongoDB.
"""

import gzip
import json
from functools import cache
from importlib import resources
from typing import Final, NamedTuple

FILE: Final = "table.json.gz"
# Indexes record this. The number is the date of CLDR 41.
VERSION: Final = "the collation table 2022.4"
SEPARATOR: Final = "\1"  # between the levels; less than all weights
COMMON: Final = "\2"  # the least secondary and tertiary weight
LAST: Final = "\U0010fffe"  # begins the greatest primary weights
AFTER: Final = "\U0010ffff"  # extends a primary weight to one that sorts after all words that begin with its letter

_IDEOGRAPHS: Final = 0x10000  # the primary weights of Han characters, after those of all other scripts
_UNASSIGNED: Final = 0x100000
_BLOCK: Final = 0x1000


class Table(NamedTuple):
    """The weights and Unicode properties from which the built-in collations compute keys.

    Fields:

    - `weights`: for each character or contraction in the form NFD, its weights for letter, accent and case, joined by
      SEPARATOR. The weight of a letter can have several characters, and is a prefix of another only if AFTER follows.
      Each weight of the other two levels is one character.
    - `ideographs`: the Han characters, in their order.
    - `decompositions`: the form NFD of each character, except for Hangul syllables.
    - `classes`: the combining class of each character for which it is not 0.
    - `digits`: the ASCII digit for each decimal digit.
    """

    weights: dict[str, str]
    ideographs: str
    decompositions: dict[str, str]
    classes: dict[str, int]
    digits: dict[str, str]

    def weights_of(self, text: str) -> str:
        """Return the three levels of weights, joined by SEPARATOR, of a contraction or a character in the form NFD.

        A character that the table does not know equals only itself, as the Unicode collation algorithm defines.
        """
        if text in self.weights:
            return self.weights[text]
        place = self.ideographs.find(text)
        block, rest = divmod(ord(text), _BLOCK)
        primary = ideograph_weight(place) if place >= 0 else chr(_UNASSIGNED + block) + chr(_BLOCK + rest)
        return SEPARATOR.join((primary, COMMON, COMMON))


def ideograph_weight(place: int) -> str:
    """Return the primary weight of the Han character at this place of their order."""
    return chr(_IDEOGRAPHS + place)


@cache
def root_table() -> Table:
    """Return the weights of the root order, which the first call loads from the package's data file."""
    content = json.loads(gzip.decompress(resources.files(__package__).joinpath(FILE).read_bytes()))
    runs = zip(content["ideographs"][::2], content["ideographs"][1::2], strict=True)
    ideographs = "".join("".join(map(chr, range(first, first + length))) for first, length in runs)
    return Table(content["weights"], ideographs, content["decompositions"], content["classes"], content["digits"])
