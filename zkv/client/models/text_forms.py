"""Describes the texts that a read changes although their class is stored as text, as "10:00" becomes "10:00:00".

Each class has regular expressions. Every valid text that a read changes matches one of them, and hardly any other does.
They become the filter of a guard index, which all writers test. So they read the same in PCRE and in Python, and are
never refused as too costly. One that `documents.regex` takes for slow requires a rare character, which it seeks first.

A query reads the documents of that guard index, and adds the stored texts of its matches to its filter.
"""

from collections.abc import Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from ipaddress import IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import PurePath, PureWindowsPath
from typing import Any, Final, Literal
from unicodedata import is_normalized
from uuid import UUID

from zkv.client.models.building import STORED_AS_TEXT
from zkv.client.models.shapes import Shape, is_url

ALL_TEXTS: Final = ("",)
TIME_TEXTS: Final = (
    r"^[0-9]{2}:[0-9]{2}(?:[^:]|$)",  # no seconds
    r"^[0-9][0-9:.+-]*(?:[^0-9:.+-]|[+-][0-9]{2}(?:[^:]|$)|-00:00|\.(?:[0-9]{0,5}(?:[^0-9]|$)|[0-9]{7}|0{6}))",
)
_PATH: Final = (r"^$|//|(?:^|/)\./|/\.$|[^/]/$",)
_WINDOWS_PATH: Final = (
    r"^$|/|[^\\]\\\\|(?:^|[\\:])\.\\|[\\:]\.$|\\$",
    r"^\\\\(?:[\\?.]|[^\\]{0,255}(?:\\[^\\]*)?$)",
)
_NETWORK: Final = (r"^[0-9A-Fa-f]*[.:][^/]*$", r"/(?:0[0-9]|[0-9]{1,3}\.)")  # no length of the prefix, or a mask
_IPV6: Final = (
    r"[A-F%]|(?:^|:)0(?:[0-9a-f]|:0(?:[:/]|$)|::)|::0(?:[:/]|$)",  # zeros that the short form leaves out
    r"^(?=[^/]{0,32}::)(?:[^:]{0,4}+:){7}",  # "::" for a single group
    r"^::ffff:[0-9a-f]{1,4}:[0-9a-f]{1,4}(?:/|$)",  # a mapped IPv4 address without dots
    r"^(?!::ffff:[0-9]{1,3}\.).{0,30}:[0-9]{1,3}\.",  # any other address with dots
)
_HOST: Final = r"^[^/]{2,32}[/\\]{2}"
_WEB: Final = "^(?:https?|wss?|ftp):"
_OTHER_IPV4: Final = r"(?:(?:[0-9]{1,3}(?:\.[0-9]{1,3}){0,2}|[0-9.]{0,18}[0-9]{4})[:/]|(?:[0-9.]{0,14}\.)?0[0-9x])"
_URL: Final = (
    r'[^!-~]|["<>\\`]|/(?:\.|%2[Ee]){1,2}(?:[/?#]|$)',  # escaped characters, and the segments "." and ".."
    r"^(?:[^?#]*[{}^]|file:[^|]*\|)",
    r"^[^?#]*[?\\][^'#]*'",
    r"^(?:[^:]*[A-Z]|[a-z0-9+.-]{32}|file:(?:/{0,2}(?:[^/]|$)|////))",
    _HOST + r"(?::?@|[^/]*(?::@|@(?:[/?#]|$)|:(?:[/?#]|$)|:0[0-9]))",  # an empty part, or a padded port
    _HOST + r"[^/]*(?:[;=|\[\]^{}@]|:[^/:@]*:)[^/]*@",  # escaped characters in a user or password
    _HOST + r"[^/]*\[(?:[^/]*(?:[A-F.]|:0[0-9a-f]|:0:0|:0::|::0)|0|(?:[^:/]*:){7})",  # as in `_IPV6`
    _WEB + r"(?:/?(?:[^/]|$)|///|//[^/]*(?:[?#]|[0-9]\.[:/]|$))",  # no path
    r"^(?:(?:http|ws)://[^/]*:80|(?:https|wss)://[^/]*:443|ftp://[^/]*:21)/",
    _WEB + r"//[^/]*[A-Z%][^/@]{0,255}/",  # in the host
    _WEB + "//" + _OTHER_IPV4,
    _HOST + "[^/]*@" + _OTHER_IPV4,
)
_LACKS: Final = {  # a class such as RedisDsn adds its default for each of these parts
    "host": r"^[^/]*(?:$|/[^/]|/$|//(?:[/?#]|$))",
    "port": _HOST + r"(?:[^/]*@)?(?:[^/:@]{0,255}|\[[^/\]]{0,45}\])(?:[/?#]|$)",
    "path": _HOST + r"[^/]*(?:[?#]|/?$|/[?#])",
}
_MAILBOXES: Final = (
    "info|marketing|sales|support|abuse|noc|security|postmaster|hostmaster|usenet|news|webmaster|www|uucp|ftp"
)
# Lower-case Latin, Greek and Cyrillic, and the plain letters of Hebrew, Arabic, Japanese, Chinese and Korean.
_LATIN: Final = [*map(chr, range(0xDF, 0x1F0)), *map(chr, range(0x219, 0x21C)), *map(chr, range(0x1EA1, 0x1EFA))]
_KEPT_LETTERS: Final = "".join(one for one in _LATIN if one.islower() and is_normalized("NFKC", one)) + (
    "\u03ac-\u03ce\u0430-\u045f\u05d0-\u05ea\u0621-\u064a\u3041-\u3096\u30a1-\u30fc\u4e00-\u9fff\uac00-\ud7a3"
)
_EMAIL: Final = (
    f'[^!-~{_KEPT_LETTERS}]|["<]|xn--',
    r"^[^@]{1,254}@[^A-Z]*[A-Z]",
    rf"^(?=[a-z]{{0,9}}[A-Z])(?i:{_MAILBOXES})@",  # the names of RFC 2142 become lower case
)
_BY_CLASS: Final[dict[type, tuple[str, ...]]] = {  # a subclass stands before its base
    time: TIME_TEXTS,
    PureWindowsPath: _WINDOWS_PATH,
    PurePath: _PATH,
    IPv4Interface: _NETWORK,
    IPv4Network: _NETWORK,
    IPv6Interface: _IPV6 + _NETWORK,
    IPv6Network: _IPV6 + _NETWORK,
    IPv6Address: _IPV6,
}
_PARSED: Final[dict[type, str]] = {  # the texts that become another type, if its annotation stands beside one of `str`
    **dict.fromkeys((int, date, datetime), r"^[^A-Za-z0-9]*[0-9]"),
    **dict.fromkeys((float, Decimal), r"^[^A-Za-z0-9]*(?:[0-9]|(?i:inf|s?nan))"),
    UUID: r"^(?:urn:uuid:|\{)?[0-9A-Fa-f-]{32}",
    timedelta: r"^[+-]?[0-9Pp]",
    bool: r"^(?i:[01tfyn]|on|off|no|yes|true|false)$",
}
_BY_NAME_IN_PYDANTIC: Final = {
    "EmailStr": _EMAIL,
    "IPvAnyAddress": _IPV6,
    "IPvAnyInterface": _IPV6 + _NETWORK,
    "IPvAnyNetwork": _IPV6 + _NETWORK,
}


def changed_texts(shape: Shape) -> tuple[str, ...]:
    """List the regular expressions for the texts that a read of this shape can change."""
    patterns = [pattern for kind in _readers(shape) for pattern in _of_class(kind)]
    if shape.allows(str):  # so the type of a stored text does not show that it is converted
        patterns += [_PARSED[kind] for kind in _readers(shape) if kind in _PARSED]
    return tuple(dict.fromkeys(patterns))


def is_stored_as_text(kind: Any) -> bool:
    """Whether values of this class are stored as their text."""
    return issubclass(kind, (time, *STORED_AS_TEXT)) or is_url(kind) or _name_in_pydantic(kind) in _BY_NAME_IN_PYDANTIC


def _readers(shape: Shape) -> Iterator[Any]:
    """Yield the classes that a text can become. An annotation that also allows `str` keeps each text."""
    for one in map(Shape, shape.annotations):
        if not one.allows(str) and not one.allows(object):
            yield from (kind for kind, _ in one.options if kind is not Literal)


def _of_class(kind: Any) -> tuple[str, ...]:
    if is_url(kind):
        constraints = getattr(kind, "_constraints", None)
        lacks = [pattern for part, pattern in _LACKS.items() if getattr(constraints, f"default_{part}", None)]
        return (*_URL, *lacks, *([_HOST + "[^/]*,"] if hasattr(kind, "hosts") else []))
    if name := _name_in_pydantic(kind):
        return _BY_NAME_IN_PYDANTIC.get(name, ())
    return next((patterns for base, patterns in _BY_CLASS.items() if issubclass(kind, base)), ())


def _name_in_pydantic(kind: Any) -> str:
    return str(kind.__name__) if kind.__module__ == "pydantic.networks" else ""
