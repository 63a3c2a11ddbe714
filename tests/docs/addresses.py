"""Keeps examples on the cluster of their test: a developer's own servers may listen on the default ports."""

import re
from collections.abc import Mapping

# The ports of `zkv up`, and their neighbours for further processes.
PORT = re.compile(r"(?:(?<=127\.0\.0\.1:)|(?<=localhost:)|(?<=port=)|(?<=-p )|(?<=--port ))(\d{4,5})\b")

_ELSEWHERE = {
    "names another host": r"\b(?!127\.0\.0\.1\b)\d+\.\d+\.\d+\.\d+\b|://(?:[^\s/@]*@)?(?![^\s/]*@|127\.0\.0\.1|localhost)\w",
    "has an address without a port": r"://(?:[^\s/@]*@)?(?:127\.0\.0\.1|localhost)(?!:\d)",
    "has a range of ports": r":\d{4,5}-\d{4,5}\b",
    "leaves the port to a default": (
        r"\b(?:Redis|MongoClient)(?:\[[^(]*\])?\((?![^)]*(?:port=|://|_uri))"
        r"|\b(?:redis-cli|redis-benchmark|mongosh|mongo(?:dump|restore|import|export))\b(?!.*(?:-p |--port |://))"
        r"|(?:\bzkv|\bbin)[ /]up\b"
    ),
}


def refusal(code: str) -> str:
    """Why the code could reach something other than the cluster of its test, or ""."""
    code = re.sub(r"(^|\s)# .*", "", code)
    for reason, pattern in _ELSEWHERE.items():
        if found := re.search(pattern, code):
            return f"{reason}: {found[0]}"
    return ""


def with_ports(text: str, ports: Mapping[str, int]) -> str:
    """The text with each port of the page replaced by that of the test."""
    return PORT.sub(lambda found: str(ports[found[0]]), text)
