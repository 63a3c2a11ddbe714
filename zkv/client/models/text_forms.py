"""Describes the texts that a read changes although their class is stored as text, as "10:00" becomes "10:00:00".

Each class has regular expressions. Every valid text that a read changes matches one of them, and hardly any other does.
They become the filter of a guard index, which all writers test. So they use no lookaround that can need many steps, and
they read the same in PCRE and in Python.
"""

from collections.abc import Iterator
from datetime import time
from ipaddress import IPv4Interface, IPv4Network, IPv6Address, IPv6Interface, IPv6Network
from pathlib import PurePath, PureWindowsPath
from typing import Any, Final, Literal

from zkv.client.models.shapes import Shape, is_url

_TIME: Final = (
    r"^[0-9]{2}:[0-9]{2}(?:[^:]|$)",  # no seconds
    r"^[0-9][0-9:.+-]*(?:[^0-9:.+-]|[+-][0-9]{2}(?:[^:]|$)|-00:00|\.(?:[0-9]{0,5}(?:[^0-9]|$)|[0-9]{7}|0{6}))",
)
_PATH: Final = (r"^$|//|(?:^|/)\./|/\.$|[^/]/$",)
_WINDOWS_PATH: Final = (r"^$|/|^\\\\|[^\\]\\\\|(?:^|[\\:])\.\\|[\\:]\.$|\\$",)
_NETWORK: Final = (r"^[0-9A-Fa-f]*[.:][^/]*$", r"/(?:0[0-9]|[0-9]{1,3}\.)")  # no length of the prefix, or a mask
_MAPPED_IS_DOTTED: Final = "." in str(IPv6Address("::ffff:1.2.3.4"))  # it is from Python 3.13 on
_IPV6: Final = (
    r"[A-F%]|(?:^|:)0(?:[0-9a-f]|:0(?:[:/]|$)|::)|::0(?:[:/]|$)",  # zeros that the short form leaves out
    r"^(?=[^/]{0,32}::)(?:[^:]{0,4}+:){7}",  # "::" for a single group
    *(
        [r"^::ffff:[0-9a-f]{1,4}:[0-9a-f]{1,4}(?:/|$)", r"^(?!::ffff:[0-9]{1,3}\.).{0,30}:[0-9]{1,3}\."]
        if _MAPPED_IS_DOTTED
        else [r":[0-9]{1,3}\."]
    ),
)
_URL_PARTS: Final = ("host", "port", "path")  # a class such as RedisDsn adds its defaults for these
_WEB: Final = "^(?:https?|wss?|ftp):"
_URL: Final = (
    r'[^!-~]|["<>\\`]|/(?:\.|%2[Ee]){1,2}(?:[/?#]|$)',  # escaped characters, and the segments "." and ".."
    r"^[^?#]*[{}^|]",
    r"\?[^']*'",
    r"^(?:[^:]*[A-Z]|[a-z0-9+.-]{16}|file:(?:/{0,2}(?:[^/]|$)|////))",
    r"^[a-z0-9+.-]{1,15}://[^/]*(?:[@\[]|:(?:[/?#0]|$))",  # a user, IPv6, or an empty or padded port
    _WEB + r"(?:/?(?:[^/]|$)|///|//[^/]*(?:[A-Z%?#]|:(?:21|80|443)/|[0-9]\.[:/]|$))",  # the host, or no path
    _WEB + r"//(?:(?:[0-9]{1,10}\.){0,2}[0-9]{1,10}[:/]|(?:[0-9]{1,3}\.){0,3}0[0-9x])",  # another notation of IPv4
)
_MAILBOXES: Final = (
    "info|marketing|sales|support|abuse|noc|security|postmaster|hostmaster|usenet|news|webmaster|www|uucp|ftp"
)
_EMAIL: Final = (
    '[^!-~ß-öø-ÿа-яё\u4e00-\u9fff]|["<]|xn--',
    r"^[^@]{1,254}@[^A-Z]*[A-Z]",
    rf"^(?=[a-z]{{0,9}}[A-Z])(?i:{_MAILBOXES})@",  # the names of RFC 2142 become lower case
)
_BY_CLASS: Final[dict[type, tuple[str, ...]]] = {  # a subclass stands before its base
    time: _TIME,
    PureWindowsPath: _WINDOWS_PATH,
    PurePath: _PATH,
    IPv4Interface: _NETWORK,
    IPv4Network: _NETWORK,
    IPv6Interface: _IPV6 + _NETWORK,
    IPv6Network: _IPV6 + _NETWORK,
    IPv6Address: _IPV6,
}
_BY_NAME_IN_PYDANTIC: Final = {
    "EmailStr": _EMAIL,
    "IPvAnyAddress": _IPV6,
    "IPvAnyInterface": _IPV6 + _NETWORK,
    "IPvAnyNetwork": _IPV6 + _NETWORK,
}


def changed_texts(shape: Shape) -> tuple[str, ...]:
    """List the regular expressions for the texts that a read of this shape can change."""
    return tuple(dict.fromkeys(pattern for kind in _readers(shape) for pattern in _of_class(kind)))


def is_address(kind: Any) -> bool:
    """Whether this is a class of IP addresses or networks."""
    return kind.__module__ == "ipaddress" or kind.__name__.startswith("IPvAny")


def _readers(shape: Shape) -> Iterator[Any]:
    """Yield the classes that a text can become. A union with `str` keeps each text as it is."""
    for one in map(Shape, shape.annotations):
        if not one.allows(str) and not one.allows(object):
            yield from (kind for kind, _ in one.options if kind is not Literal)


def _of_class(kind: Any) -> tuple[str, ...]:
    if is_url(kind):
        defaults = [getattr(getattr(kind, "_constraints", None), f"default_{one}", None) for one in _URL_PARTS]
        return ("",) if any(defaults) or hasattr(kind, "hosts") else _URL  # "" matches all texts
    if kind.__module__ == "pydantic.networks":
        return _BY_NAME_IN_PYDANTIC.get(kind.__name__, ())
    return next((patterns for base, patterns in _BY_CLASS.items() if issubclass(kind, base)), ())
