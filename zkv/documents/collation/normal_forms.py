"""Normalizes long Unicode texts in pieces, so that other operations can run meanwhile.

`unicodedata.normalize` cannot pause, and its time grows with the square of the number of accents on one letter.
"""

from itertools import takewhile
from typing import Final, Literal
from unicodedata import combining, normalize

from zkv.documents.meter import ordered, tick

_PIECE_CHARACTERS: Final = 512


def composed(text: str) -> str:
    """Return the text in Unicode's normal form NFC.

    A long text is first decomposed in pieces, because composing takes only linear time once the accents are in order.
    """
    return normalize("NFC", text if len(text) <= _PIECE_CHARACTERS else decomposed("NFD", text))


def decomposed(form: Literal["NFD", "NFKD"], text: str) -> str:
    """Return the text in the normal form NFD or NFKD. A long text is normalized in pieces, with ticks between them."""
    if len(text) <= _PIECE_CHARACTERS:
        return normalize(form, text)
    parts: list[str] = []
    accents: list[str] = []  # after the last letter; the next piece can have more of them
    for start in range(0, len(text), _PIECE_CHARACTERS):
        tick()
        piece = normalize(form, text[start : start + _PIECE_CHARACTERS])
        leading = [*takewhile(combining, piece)]
        accents += leading
        if len(leading) < len(piece):
            end = len(piece) - len([*takewhile(combining, reversed(piece))])
            parts += "".join(ordered(accents, combining)), piece[len(leading) : end]
            accents = [*piece[end:]]
    return "".join(parts) + "".join(ordered(accents, combining))
