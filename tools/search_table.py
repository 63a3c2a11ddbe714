"""Writes the table of characters for `search` from Unicode's files.

    python -m tools.search_table /usr/share/unicode

The directory has the files of Debian's package unicode-data 15.0. Stored indexes depend on each fact of the table.
`zkv.documents.search.table` describes the format.
"""

import gzip
import json
import sys
from collections.abc import Iterator
from itertools import groupby
from pathlib import Path
from typing import Final

from zkv.documents.search import table
from zkv.documents.search.table import BREAK, DIGIT, FIRST_SCRIPT, JOINER, MARK, SEPARATOR, SIGN, UNSPACED

TARGET: Final = Path(table.__file__).with_name(table.FILE)
# Korean has spaces, but none between a word and its particles.
_UNSPACED_SCRIPTS: Final = {
    *("Han", "Hiragana", "Katakana", "Bopomofo", "Hangul", "Yi", "Nushu", "Tangut", "Thai", "Lao", "Khmer", "Myanmar"),
    *("Tai_Le", "New_Tai_Lue", "Tai_Tham", "Tai_Viet", "Balinese", "Javanese"),
}
_UNSPACED_LETTERS: Final = "\u3006\u3031\u3032\u3033\u3034\u3035\u303c\u30fc"  # of the script Common
_IDEOGRAPH_PLANES: Final = range(0x20000, 0x40000)
_HANGUL_ENDS: Final = {*range(0x1160, 0x1200), *range(0xD7B0, 0xD7FC)}  # the vowels and last consonants of syllables
_HANGUL_LETTERS: Final = [*range(0x3131, 0x3164), *range(0x3165, 0x318F), *range(0xFFA1, 0xFFDD)]  # stand alone
_APOSTROPHES: Final = "'\xb4\u02b9\u02bb\u02bc\u2018\u2019\u05f3"
_JOINERS: Final = f"{_APOSTROPHES}-\u058a\u05be\u2010\xb7\u05f4"  # also Catalan's middle dot, and Hebrew's gershayim
_BREAKS: Final = "\u200b\u200c"
_FIRST_EMOJI: Final = 0x1F000  # the earlier pictographs are ordinary symbols, such as arrows and ticks
# The marks that people leave out: the general accents, and those of Cyrillic, Hebrew, Arabic and Syriac
_ACCENT_BLOCKS: Final = [(0x300, 0x7FF), (0x898, 0x8FF), (0x1AB0, 0x1AFF), (0x1DC0, 0x1DFF), (0x20D0, 0x20FF)]
_THAANA: Final = range(0x780, 0x7C0)  # its marks are the vowels, which are always written
_OWN_LETTERS: Final = "\u0439\u0457\u045e"  # Cyrillic letters whose mark is no accent
_VARIANTS: Final = {
    **dict.fromkeys(_APOSTROPHES, "'"),
    "\u2010": "-",
    "\u0640": "",  # the tatweel only stretches an Arabic word
    "\u0671": "\u0627",  # the other letters differ by the keyboard, or by the habit of the writer
    "\u0629": "\u0647",
    "\u0649": "\u064a",
    "\u06cc": "\u064a",
    "\u06a9": "\u0643",
}


class _Unicode:
    """The properties of Unicode's files."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.categories = {one: row[0] for one, row in self._rows("extracted/DerivedGeneralCategory.txt")}
        self.scripts = {one: row[0] for one, row in self._rows("Scripts.txt")}
        self._spaced = sorted(set(self.scripts.values()) - _UNSPACED_SCRIPTS - {"Common", "Inherited"})
        self._emojis = {one for one, row in self._rows("emoji/emoji-data.txt") if row[0] == "Extended_Pictographic"}
        rows = dict(self._rows("UnicodeData.txt"))
        self.classes = {one: int(row[2]) for one, row in rows.items() if row[2] != "0"}
        self._parts = {one: _text(row[4]) for one, row in rows.items() if row[4] and "<" not in row[4]}
        self._changes = {one: row[5] for one, row in rows.items() if row[1] == "Nd"} | _VARIANTS
        normal = list(self._rows("DerivedNormalizationProps.txt"))
        self._folds = {one: _text(row[1]) for one, row in normal if row[0] == "NFKC_CF"}
        for code in (0x345, *_HANGUL_LETTERS):  # U+0345 is an accent that would fold to a letter
            self._folds.pop(chr(code), None)
        excluded = {one for one, row in normal if row[0] == "Full_Composition_Exclusion"}
        self.compositions = {parts: one for one, parts in self._parts.items() if one not in excluded}

    def decomposed(self, text: str) -> str:
        """Return the canonical decomposition of each character."""
        return "".join(self.decomposed(self._parts[one]) if one in self._parts else one for one in text)

    def fold(self, character: str) -> str:
        """Return what a character is normalized to. No symbol becomes letters of a word, and no letter a symbol."""
        if character in _VARIANTS:
            return _VARIANTS[character]
        fold = self.decomposed("".join(self._folds.get(one, one) for one in self.decomposed(character)))
        fold = "".join(self._changes.get(one, one) for one in fold)
        letters = "".join(one for one in fold if self._plain_kind(one) not in (SEPARATOR, JOINER))
        if self.categories[character][0] == "L" and letters and self._plain_kind(letters[0]) != MARK:
            return letters
        return fold if letters == fold or not letters else character

    def kind(self, character: str) -> str:
        """Return the kind of a character, which is mostly that of its fold."""
        fold = self.fold(character)
        if character in _BREAKS or not fold:
            return MARK if character not in _BREAKS else BREAK
        if fold == character and self._folds.get(character, character) != character:
            return SEPARATOR  # such as a fraction, which would fold to digits and a symbol
        first, *others = [self._plain_kind(one) for one in fold]
        letters = [one for one in others if one != MARK]
        if first in (SEPARATOR, JOINER):
            return SEPARATOR if others else first
        if self.categories[character][0] == "S" and letters and {first, *letters} != {UNSPACED}:
            return SIGN
        return first

    def _plain_kind(self, character: str) -> str:
        category, script, code = self.categories[character], self.scripts.get(character), ord(character)
        if character in _JOINERS:
            return JOINER
        if character in self._emojis:
            return SIGN if code >= _FIRST_EMOJI else SEPARATOR
        if category[0] == "M" or code in _HANGUL_ENDS:
            return MARK
        if category == "Cn":
            return UNSPACED if code in _IDEOGRAPH_PLANES else DIGIT
        if category[0] not in "LN":
            return SEPARATOR
        if script in _UNSPACED_SCRIPTS or character in _UNSPACED_LETTERS:
            return UNSPACED
        return chr(ord(FIRST_SCRIPT) + self._spaced.index(script)) if script in self._spaced else DIGIT

    def _rows(self, name: str) -> Iterator[tuple[str, list[str]]]:
        for line in (self._directory / name).read_text(encoding="utf-8").splitlines():
            codes, *row = [one.strip() for one in line.partition("#")[0].split(";")]
            if codes:
                first, _, last = codes.partition("..")
                yield from ((chr(code), row) for code in range(int(first, 16), int(last or first, 16) + 1))


def generate(directory: Path) -> bytes:
    """Return the content of the table's file."""
    data = _Unicode(directory)
    characters = list(map(chr, range(sys.maxunicode + 1)))
    ranges = [(ord(next(some)), kind) for kind, some in groupby(characters, data.kind)]
    codes = [code for first, last in _ACCENT_BLOCKS for code in range(first, last + 1) if code not in _THAANA]
    accents = {chr(code) for code in [*codes, 0xFB1E, *range(0xFE20, 0xFE30)] if data.categories[chr(code)][0] == "M"}
    letters = {one: data.decomposed(one) for one in data.compositions.values() if one not in _OWN_LETTERS}
    composing = [*(pair[1] for pair in data.compositions), *map(chr, _HANGUL_ENDS)]
    content = table.Table(
        starts=[start for start, _ in ranges],
        kinds="".join(kind for _, kind in ranges),
        folds={one: fold for one in characters if (fold := data.fold(one)) != one},
        classes=dict.fromkeys(composing, 0) | data.classes,
        compositions=data.compositions,
        bare=dict.fromkeys(accents, "") | {one: parts[0] for one, parts in letters.items() if accents >= {*parts[1:]}},
    )
    text = json.dumps(content._asdict(), ensure_ascii=False, separators=(",", ":"), sort_keys=True)
    return gzip.compress(text.encode(), mtime=0)


def _text(codes: str) -> str:
    return "".join(chr(int(code, 16)) for code in codes.split())


if __name__ == "__main__":
    TARGET.write_bytes(generate(Path(sys.argv[1])))
