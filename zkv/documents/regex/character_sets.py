"""Sets of characters in regular expressions, as PCRE writes them."""

import re

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import tick
from zkv.documents.regex.ranges import Ranges, between, categories, complement, joined, with_cases

# By the letter of the escape; in upper case, it means all others. Only ASCII characters are digits, letters and spaces.
SETS = {
    "d": between("09"),
    "w": between("09AZ__az"),
    "s": between("\t\r  "),
    "h": between("\t\t  \xa0\xa0\u1680\u1680\u180e\u180e\u2000\u200a\u202f\u202f\u205f\u205f\u3000\u3000"),
    "v": between("\n\r\x85\x85\u2028\u2029"),
}
_NAMED_SETS = {
    "alnum": between("09AZaz"),
    "alpha": between("AZaz"),
    "ascii": between("\0\x7f"),
    "blank": between("\t\t  "),
    "cntrl": between("\0\x1f\x7f\x7f"),
    "digit": SETS["d"],
    "graph": between("!~"),
    "lower": between("az"),
    "print": between(" ~"),
    "punct": between("!/:@[`{~"),
    "space": SETS["s"],
    "upper": between("AZ"),
    "word": SETS["w"],
    "xdigit": between("09AFaf"),
}
_NAMED_SET = re.compile(r"\[([:.=])(\^?)([^\[\]]*)\1\]")
_PROPERTY = re.compile(r"\\([pP])(?:\{(\^?)([^}]*)\}|([A-Za-z]))")
_RANGE = re.compile(r"-[^\]]")
_CODE = re.compile(r"x\{([0-9A-Fa-f]{1,6})\}|x(?!\{)([0-9A-Fa-f]{0,2})|o\{([0-7]{1,7})\}|([0-7]{1,3})")
_CONTROLS = {"a": "\a", "e": "\x1b", "f": "\f", "n": "\n", "r": "\r", "t": "\t"}


def invalid(what: str) -> DocumentError:
    """Return the error for an invalid regular expression."""
    return DocumentError(f"Regular expression is invalid: {what}", 51091)


def unsupported(what: str) -> DocumentError:
    """Return the error for a feature of PCRE that zkv does not implement."""
    return DocumentError(f"{what} is not supported in regular expressions", Code.NotImplemented)


def escaped_character(pattern: str, position: int) -> tuple[str, int]:
    """Return the character that an escape means, and the position after it. `position` is after the backslash."""
    letter = pattern[position : position + 1]
    if code := _CODE.match(pattern, position):
        hexadecimal, octal = code[1] or code[2], code[3] or code[4]
        number = int(octal, 8) if octal else int(hexadecimal or "0", 16)
        if number > 0x10FFFF:
            raise invalid("character code point value is too large")
        if 0xD800 <= number <= 0xDFFF:
            raise invalid("disallowed Unicode code point (>= 0xd800 && <= 0xdfff)")
        return chr(number), code.end()
    if letter == "c" and " " <= (control := pattern[position + 1 : position + 2]) <= "~":
        return chr(ord(control.upper()) ^ 0x40), position + 2
    if letter in _CONTROLS:
        return _CONTROLS[letter], position + 1
    if not letter or (letter.isalnum() and letter.isascii()):
        raise invalid("unrecognized character follows \\" if letter else "\\ at end of pattern")
    return letter, position + 1


def escaped_set(pattern: str, position: int) -> tuple[Ranges, int] | None:
    r"""Return the set that an escape such as \d or \p{Lu} means, and the position after it.

    `position` is at the backslash. Returns None if no such escape begins there.
    """
    letter = pattern[position + 1 : position + 2] if pattern[position] == "\\" else ""
    if letter.isascii() and letter.lower() in SETS:
        ranges = SETS[letter.lower()]
        return (complement(ranges) if letter.isupper() else ranges), position + 2
    found = _PROPERTY.match(pattern, position)
    if found is None:
        return None
    name = re.sub("[ _-]", "", found[4] or found[3]).lower()
    if name not in categories():
        raise unsupported(f"{found[0][:50]}, which is no general category of Unicode,")
    is_negated = (found[1] == "P") != bool(found[2])
    return (complement(categories()[name]) if is_negated else categories()[name]), found.end()


def parse_class(pattern: str, position: int, *, ignores_case: bool) -> tuple[Ranges, int]:
    """Parse the class, such as [a-z], whose bracket is at `position`. Return its ranges and the position after it."""
    if _NAMED_SET.match(pattern, position):
        raise invalid("POSIX named classes are supported only within a class")
    is_negated = pattern.startswith("^", position + 1)
    start = position = position + 1 + is_negated
    sets: set[tuple[int, int]] = set()
    characters: Ranges = []  # only these have other cases
    while position == start or not pattern.startswith("]", position):
        tick()
        if position >= len(pattern):
            raise invalid("missing terminating ] for character class")
        if found := _class_set(pattern, position, ignores_case=ignores_case):
            sets.update(found[0])
            position = found[1]
            if _RANGE.match(pattern, position):
                raise invalid("invalid range in character class")
        else:
            first, last, position = _class_range(pattern, position)
            characters.append((ord(first), ord(last)))
    ranges = joined([*sets, *(with_cases(joined(characters)) if ignores_case else characters)])
    return (complement(ranges) if is_negated else ranges), position + 1


def _class_set(pattern: str, position: int, *, ignores_case: bool) -> tuple[Ranges, int] | None:
    named = _NAMED_SET.match(pattern, position)
    if named is None:
        return escaped_set(pattern, position)
    if named[1] != ":" or named[3] not in _NAMED_SETS:
        raise invalid("unknown POSIX class name")
    ranges = _NAMED_SETS["alpha" if ignores_case and named[3] in ("lower", "upper") else named[3]]
    return (complement(ranges) if named[2] else ranges), named.end()


def _class_range(pattern: str, position: int) -> tuple[str, str, int]:
    """Parse a character or range within a class, and return its first and last character and the position after it."""
    first, position = _class_character(pattern, position)
    if not _RANGE.match(pattern, position):
        return first, first, position
    if _NAMED_SET.match(pattern, position + 1):
        raise invalid("invalid range in character class")
    last, position = _class_character(pattern, position + 1)
    if last < first:
        raise invalid("range out of order in character class")
    return first, last, position


def _class_character(pattern: str, position: int) -> tuple[str, int]:
    if pattern[position] != "\\":
        return pattern[position], position + 1
    if pattern.startswith(("8", "9"), position + 1):
        return pattern[position + 1], position + 2
    if pattern.startswith("b", position + 1):
        return "\b", position + 2
    return escaped_character(pattern, position + 1)
