"""Finds what calamine does not report about a sheet: the formats of numbers, and the formulas without a result.

Elements are matched without their namespaces, in which the two forms of the standard differ.
"""

import posixpath
import re
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple
from xml.etree import ElementTree
from xml.parsers import expat
from zipfile import ZipFile

from zkv.files.formula_guards import DIGITS_MAX

Place = tuple[int, int]  # the row and the column, from 0
_TRUE: Final = ("1", "true")
_FALSE: Final = ("0", "false")
_BUILT_IN: Final = {"2": "0.00"}  # LibreOffice and Excel store this format of an export by its number
_REFERENCE: Final = re.compile(r"([A-Z]+)([0-9]+)")


class Details(NamedTuple):
    """What is known of single cells.

    - `formats`: the formats that the caller wants.
    - `numbers`: as the file writes them, if they are negative or are long integers.
    - `uncomputed`: the cells of formulas whose results the file lacks, or marks as unreliable.
    """

    formats: dict[Place, str]
    numbers: dict[Place, str]
    uncomputed: set[Place]
    counts_from_1904: bool


def read_details(archive: ZipFile, name: str, is_wanted: Callable[[str], bool]) -> Details:
    """Read the sheet of this name. `is_wanted` selects the formats. Raises the errors of zip files and of XML."""
    path = _related(archive, "")["officeDocument"]
    book, parts = ElementTree.fromstring(archive.read(path)), _related(archive, path)
    sheet = {one.get("name"): one for one in book.iterfind("{*}sheets/{*}sheet")}[name]
    styles = _formats(archive.read(parts["styles"])) if parts.get("styles") in archive.namelist() else []
    scan = _Scan({str(at): form for at, form in enumerate(styles) if is_wanted(form)})
    scan.is_stale = any(_asks_to_compute(one.attrib) for one in book.iterfind("{*}calcPr"))
    with archive.open(parts[next(value for key, value in sheet.items() if key.endswith("}id"))]) as source:
        scan.parser.ParseFile(source)
    from_1904 = any(one.get("date1904") in _TRUE for one in book.iterfind("{*}workbookPr"))
    return Details(scan.formats, scan.numbers, scan.formulas if scan.is_stale else scan.without_result, from_1904)


def cell_name(place: Place) -> str:
    """Return a name such as B7."""
    letters, left = "", place[1] + 1
    while left:
        left, digit = divmod(left - 1, 26)
        letters = chr(ord("A") + digit) + letters
    return f"{letters}{place[0] + 1}"


def _places(reference: str) -> list[Place]:
    return [
        (int(row) - 1, sum((ord(one) - ord("A") + 1) * 26**at for at, one in enumerate(reversed(letters))) - 1)
        for letters, row in _REFERENCE.findall(reference.upper())
    ]


def _related(archive: ZipFile, path: str) -> dict[str, str]:
    """Return the paths of the parts to which one refers, both by their ids and by their kinds."""
    folder, name = posixpath.split(path)
    names, found = {one.lower().replace("\\", "/"): one for one in archive.namelist()}, {}
    for one in ElementTree.fromstring(archive.read(names[posixpath.join(folder, "_rels", f"{name}.rels").lower()])):
        target = posixpath.normpath(posixpath.join("/", folder, one.attrib["Target"])).lstrip("/")
        found[one.attrib["Id"]] = found[posixpath.basename(one.attrib["Type"])] = names.get(target.lower(), target)
    return found


def _formats(content: bytes) -> list[str]:
    """Return the format of each style."""
    styles = ElementTree.fromstring(content)
    own = {one.get("numFmtId", ""): one.get("formatCode", "") for one in styles.iterfind("{*}numFmts/{*}numFmt")}
    known = _BUILT_IN | own
    return [known.get(one.get("numFmtId", "0"), "") for one in styles.iterfind("{*}cellXfs/{*}xf")]


def _asks_to_compute(options: Mapping[str, str]) -> bool:
    """A library that computes no formula stores 0 or an earlier result, and sets one of these options."""
    is_manual = options.get("calcMode") == "manual" and options.get("calcOnSave") in _FALSE
    return is_manual or options.get("fullCalcOnLoad") in _TRUE or options.get("calcCompleted") in _FALSE


class _Scan:
    """One pass through the XML of a sheet. `styles` has the wanted formats by the numbers of their styles."""

    def __init__(self, styles: dict[str, str]) -> None:
        self.formats: dict[Place, str] = {}
        self.numbers: dict[Place, str] = {}
        self.formulas: set[Place] = set()
        self.without_result: set[Place] = set()
        self.is_stale = False
        self._styles = styles
        self._row, self._unnamed = -1, 0
        self._named = ""  # the last cell of the row that has a name; `_unnamed` others have followed it
        self._cell: dict[str, str] = {}
        self._formula: dict[str, str] | None = None
        self._texts: list[str] = []
        self._value: str | None = None
        self.parser = expat.ParserCreate()
        self.parser.StartElementHandler, self.parser.EndElementHandler = self._start, self._end
        self.parser.CharacterDataHandler = self._texts.append

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        name = name.rpartition(":")[2]
        self._texts.clear()
        if name == "c":
            self._cell, self._formula, self._value = attributes, None, None
            self._named, self._unnamed = (attributes["r"], 0) if "r" in attributes else (self._named, self._unnamed + 1)
        elif name == "row":
            self._row, self._named, self._unnamed = int(attributes.get("r", self._row + 2)) - 1, "", 0
        elif name == "f":
            self._formula = attributes
        elif name == "sheetCalcPr":
            self.is_stale |= _asks_to_compute(attributes)

    def _end(self, name: str) -> None:
        name = name.rpartition(":")[2]
        if name in ("v", "t"):
            self._value = "".join(self._texts)
        elif name == "c":
            if self._formula is not None:
                self._add_formula(self._formula)
            if self._value and self._cell.get("t", "n") == "n":
                self._add_number(self._value)

    def _add_number(self, text: str) -> None:
        if form := self._styles.get(self._cell.get("s", "0")):
            self.formats[self._place()] = form
        if text[0] == "-" or (len(text) > DIGITS_MAX and text.isdigit()):
            self.numbers[self._place()] = text

    def _add_formula(self, formula: dict[str, str]) -> None:
        """Only the first cell of an array has its formula."""
        corners = (formula.get("t") in ("array", "dataTable") and _places(formula.get("ref", ""))) or [self._place()]
        (top, left), (bottom, right) = corners[0], corners[-1]
        places = [(row, column) for row in range(top, bottom + 1) for column in range(left, right + 1)]
        self.formulas.update(places)
        if self._value is None or (not self._value and self._cell.get("t", "n") == "n"):
            self.without_result.update(places)

    def _place(self) -> Place:
        row, column = _places(self._named)[0] if self._named else (self._row, -1)
        return row, column + self._unnamed
