"""Compares pairs of words in collations on two servers. Most pairs differ in one accent, letter, case, width or form.

python -m tests.differential.run collations --count 20000 --in-memory

The words have only characters of Unicode 8, the version that MongoDB knows.
"""

import random
import unicodedata
from collections.abc import Callable
from functools import cache

from tests.differential.mongo_programs import Document
from tests.differential.mongo_servers import Client, Server

PAIRS = 500  # of one seed

Pair = tuple[str, str]


def _characters(ranges: str) -> str:
    spans = [[int(code, 16) for code in span.split("-")] for span in ranges.split()]
    return "".join(chr(code) for span in spans for code in range(span[0], span[-1] + 1))


# The letters of each script, and the marks that they can have
SCRIPTS = {
    name: (_characters(letters), _characters(marks))
    for name, letters, marks in [
        ("English", "41-5A 61-7A", "301 308"),
        ("Latin", "41-5A 61-7A C0-17F 1E9E", "300-304 306-30C 327 328"),
        ("Vietnamese", "61-7A E2 EA F4 103 111 1A1 1B0 1EA0-1EF9", "300-303 306 309 31B 323"),
        ("Greek", "386 388-38A 391-3A1 3A3-3CE 1F00-1F15 1F80-1F87", "300 301 308 313 314 342 345"),
        ("Cyrillic", "400-45F 490-491 4D0-4F5 418 419 438 439", "301 306 308 323"),
        ("Armenian", "531-556 561-587", "301"),
        ("Georgian", "10A0-10C5 10D0-10F0", "301"),
        ("Hebrew", "5D0-5EA 5F0-5F2", "591-595 5B0-5BD 5C1 5C2"),
        ("Arabic", "621-63A 640-64A 67E 686 6A9 6AF 6CC FE8D-FE9C FEFB", "64B-655 670"),
        ("Devanagari", "905-939 958-961", "901-903 93C 93E-94D"),
        ("Bengali", "985-98C 995-9A8 9AA-9B0 9CE 9DC 9DD", "981-983 9BC 9BE-9C4 9C7 9C8 9CB-9CD 9D7"),
        ("Tamil", "B85-B8A B92-B95 BA8-BAA BAE-BB9", "BBE-BC2 BC6-BC8 BCA-BCD BD7"),
        ("Kannada", "C85-C8C C95-CA8", "C82 CBC CBE-CC4 CC6-CC8 CCA-CCD CD5 CD6"),
        ("Sinhala", "D85-D96 D9A-DB1", "D82 DCA DCF-DD4 DD9-DDF"),
        ("Thai", "E01-E2E E40-E44 E40-E44", "E30-E3A E47-E4D"),
        ("Lao", "E81 E82 E94-E97 E99-E9F EC0-EC4", "EB0-EB9 EC8-ECD"),
        ("Tibetan", "F40-F47 F49-F69", "F71 F72 F74 F7A-F80 F90-F97 FB2 FB3"),
        ("Ethiopic", "1200-1248", "135F"),
        ("Khmer", "1780-17A2", "17B6-17D2"),
        ("Kana", "3041-3096 30A1-30FA 30FC FF66-FF9F", "3099 309A"),
        ("Hangul", "AC00-AC40 D55C AE00 1100-1112 1161-1175 11A8-11C2 3131-3163", "302E"),
        ("Han", "4E00-4E0E 4E2D 56FD 570B 5B66 5B78 65E5 672C 8A9E 8BED 2F00-2F08 F900-F90F", "FE00"),
        ("numbers", "30-39 30-39 2C-2E 61 B2 B3 BD 660-669 966-96F 2160-2163 2460-2468 FF10-FF19", "20E3"),
        ("symbols", "20-2F 3A-40 5B-60 7B-7E A0-A9 B7 4C 6C 2010-2015 2018-201F 20AC 2122 1F600-1F60F", "FE0F"),
    ]
}
_ANYWHERE = " -'\u2019.1\0\xad\u200b\u200c\u200d\xb7"
_ROOT_LOCALES = ("en", "en", "en", "fr", "de")
_LOCALES = (*_ROOT_LOCALES, "es", "af", "en_US_POSIX", "de_AT@collation=phonebook")


@cache
def _relatives(letters: str) -> dict[str, list[str]]:
    """For each letter, those of the script that have the same base or follow it."""
    bases = [unicodedata.normalize("NFKD", letter)[0].casefold() for letter in letters]
    return {
        letter: [other for other, base in zip(letters, bases, strict=True) if base == own] + [*letters[at + 1 : at + 2]]
        for at, (letter, own) in enumerate(zip(letters, bases, strict=True))
    }


def _pair(rng: random.Random) -> Pair:
    letters, marks = SCRIPTS[rng.choice(list(SCRIPTS))]

    def word() -> str:
        sizes = rng.choices((0, 1, 2), (6, 3, 1), k=rng.randint(1, 5))
        return "".join(rng.choice(letters) + "".join(rng.choices(marks, k=size)) for size in sizes)

    one = word()
    at = rng.randrange(len(one))
    before, own, after = one[:at], one[at], one[at + 1 :]
    changes: list[Callable[[], str]] = [
        word,
        lambda: before + after,
        lambda: before + rng.choice(_relatives(letters).get(own, marks)) + after,
        lambda: before + rng.choice(_relatives(letters).get(own, marks)) + after,
        lambda: before + own + rng.choice(marks) + after,
        lambda: before + own + rng.choice(_ANYWHERE) + after,
        lambda: before + after[:1] + own + after[1:],
        lambda: before + (own if "\u10d0" <= own <= "\u10ff" else own.swapcase()) + after,  # those capitals are newer
        lambda: unicodedata.normalize(rng.choice(("NFC", "NFD", "NFKC", "NFKD")), one),
        lambda: "".join(chr(ord(kana) + 0x60) if "\u3041" <= kana <= "\u3096" else kana.lower() for kana in one),
    ]
    return one, rng.choice(changes)()


def program(seed: int) -> tuple[Document, list[Pair]]:
    """The locale and the options of a seed, and its pairs."""
    rng = random.Random(seed)
    locale = _LOCALES[seed % len(_LOCALES)]
    # In a language with its own order, MongoDB's `$cmp` can divide a number that has other digits than 0 to 9.
    names = ("normalization", "numericOrdering") if locale in _ROOT_LOCALES else ("normalization",)
    options = {name: True for name in names if rng.random() < 0.4}
    return {"locale": locale, **options}, [_pair(rng) for _ in range(PAIRS)]


def answers(server: Server, seed: int) -> list[list[int]]:
    """For the strengths 1 to 3, the order of each pair: -1, 0 or 1."""
    (collation, pairs), client = program(seed), Client(server.link(seed), "words")
    orders = {"$map": {"input": "$pairs", "in": {"$cmp": [{"$first": "$$this"}, {"$last": "$$this"}]}}}
    try:
        client.ask({"delete": "c", "deletes": [{"q": {}, "limit": 0}]})
        client.ask({"insert": "c", "documents": [{"pairs": pairs}]})
        command = {"aggregate": "c", "pipeline": [{"$project": {"orders": orders}}], "cursor": {}}
        replies = [client.read_all(command | {"collation": collation | {"strength": level}}) for level in (1, 2, 3)]
    finally:
        client.link.close()
    assert all(reply["ok"] for reply in replies), replies
    return [reply["found"][0]["orders"] for reply in replies]


def difference(real: Server, own: Server, seed: int) -> str:
    """A line for each pair with another order; empty if the seed has none."""
    collation, pairs = program(seed)
    return "\n".join(
        f"{collation}, strength {strength}: {pair!a}: MongoDB {wanted}, zkv {got}"
        for strength, orders in enumerate(zip(answers(real, seed), answers(own, seed), strict=True), 1)
        for pair, wanted, got in zip(pairs, *orders, strict=True)
        if wanted != got
    )
