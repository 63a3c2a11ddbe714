"""The languages of text indexes, with their stop words and their Snowball stemmers."""

from collections.abc import Callable
from functools import cache, partial
from importlib import import_module, resources
from types import ModuleType
from typing import Final

from zkv.documents.errors import Code, DocumentError

NONE: Final = "none"  # no stop words and no stems
_BY_CODE: Final = {
    "da": "danish",
    "nl": "dutch",
    "en": "english",
    "fi": "finnish",
    "fr": "french",
    "de": "german",
    "hu": "hungarian",
    "it": "italian",
    "nb": "norwegian",
    "pt": "portuguese",
    "ro": "romanian",
    "ru": "russian",
    "es": "spanish",
    "sv": "swedish",
    "tr": "turkish",
}
_LANGUAGES: Final = {**_BY_CODE, **{name: name for name in (NONE, *_BY_CODE.values())}}
_ALGORITHMS: Final = {"dutch": "dutch_porter"}  # MongoDB has the Dutch stemmer of Snowball 2
# 3.2.1 differs only in dropping the French `z'`, and `words` splits French at apostrophes before it stems.
_FIRST_VERSIONS: Final = {"3.2.1": "3.1.0"}


def language_named(name: str) -> str | None:
    """Return the full name of the language with this name or code, in any case, or None if it is not supported."""
    return _LANGUAGES.get(name.lower())


@cache
def stop_words(language: str) -> frozenset[str]:
    """Return the common words of the language that a text index leaves out.

    Stored entries depend on these lists, so they must not change.
    """
    lines = resources.files(__package__).joinpath("stop_words.txt").read_text("utf-8").splitlines()
    return frozenset(word for line in lines if line.startswith(f"{language}:") for word in line.split()[1:])


@cache
def stemmer(language: str) -> Callable[[str], str]:
    """Return the function that gives the stem of a word. Raises DocumentError."""
    if language == NONE:
        return str
    new = partial(_library().Stemmer, _ALGORITHMS.get(language, language), 0)
    idle = [new()]  # a stemmer keeps its word in itself, so without the GIL no two threads may use one at a time

    def stem(word: str) -> str:
        try:
            own = idle.pop()
        except IndexError:
            own = new()
        found: str = own.stemWord(word)
        idle.append(own)
        return found

    return stem


@cache
def stemmers_version() -> str:
    """Return the `first_version` of the installed stemmers. Another one can give other terms. Raises DocumentError."""
    return first_version(str(_library().version()))


def first_version(version: str) -> str:
    """Return the first version of PyStemmer that gives the same terms as this one. New indexes record it."""
    return _FIRST_VERSIONS.get(version, version)


def _library() -> ModuleType:
    try:
        return import_module("Stemmer")
    except ImportError:
        what = "text indexes need the package PyStemmer on the gateway: pip install PyStemmer"
        raise DocumentError(what, Code.NotImplemented) from None
