"""Regular expressions match as PCRE does, and none takes long."""

import re

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from zkv.documents.errors import Code, DocumentError
from zkv.documents.regex import compile_pattern
from zkv.documents.regex.automaton import Automaton
from zkv.documents.regex.nodes import python_source
from zkv.documents.regex.parser import parse

MATCHES: list[tuple[str, str, str, bool]] = [
    (r"^\w$", "", "é", False),  # only ASCII letters are word characters
    ("É", "i", "é", True),
    (r"a\z", "", "a\n", False),
    (r"a\Z", "", "a\n", True),
    ("a$", "", "a\n", True),
    ("^b", "", "a\nb", False),
    ("^b", "m", "a\nb", True),
    ("a.b", "", "a\nb", False),
    ("a.b", "s", "a\nb", True),
    ("a b # and more", "x", "ab", True),
    ("a(?i)B|C", "", "c", True),
    ("(?<n>a)(?P=n)", "", "aa", True),
    (r"\Qa.b\E", "", "axb", False),
    ("[[:digit:]x]", "", "5", True),
    (r"[\w-]", "", "-", True),
    ("a{,2}b", "", "ab", False),
    ("a++a", "", "aaa", False),
    (r"\x{62}", "", "b", True),
    ("[[:^alpha:]]", "", "a b", True),
    ("[[:^alpha:]]", "", "abc", False),
    ("^i$", "i", "\u0131", False),
    ("[h-j]", "i", "\u0130", False),
    ("[a-z]", "i", "\u212a", True),  # the Kelvin sign is a case of k
    (r"[\w]", "i", "\u212a", False),
    (r"(a)\1", "i", "aA", True),
    (r"^\p{Lu}\P{L}$", "", "É1", True),
    (r"\cJ", "", "\n", True),
    (r"\101", "", "A", True),
    (r"a\Rb", "", "a\r\nb", True),
    ("(?<=a|bc)d", "", "bcd", True),
    ("(?<!a|bc)d", "", "bcd", False),
    ("^a +$", "x", "aaa", True),
]


@pytest.mark.parametrize(("pattern", "options", "text", "wanted"), MATCHES)
def test_syntax_is_that_of_pcre(pattern: str, options: str, text: str, wanted: bool) -> None:
    assert compile_pattern(pattern, options).searcher()(text) is wanted


@pytest.mark.parametrize(
    "pattern",
    [
        "(",
        "a)",
        "*",
        "a**",
        "[a",
        r"[\d-z]",
        "[b-a]",
        r"\y",
        "a{2,1}",
        "a{2}{3}",
        "[:alpha:]",
        r"\x{d800}",
        r"\pL" * 99,
        "(" * 100 + ")" * 100,
    ],
)
def test_invalid_pattern_is_refused(pattern: str) -> None:
    with pytest.raises(DocumentError) as error:
        compile_pattern(pattern)
    assert error.value.code == 51091


PARTS = st.sampled_from(["a", "b", ".", r"\w", "[^a]", "^", "$", r"\b", r"\B", r"\z", r"\Z", r"\n"])
PATTERNS = st.recursive(
    PARTS,
    lambda inner: st.one_of(
        st.lists(inner, max_size=3).map("".join),
        st.lists(inner, min_size=1, max_size=2).map(lambda items: f"({'|'.join(items)})"),
        st.tuples(inner, st.sampled_from(["*", "+", "?", "{2}", "{1,2}"])).map(lambda pair: f"(?:{pair[0]}){pair[1]}"),
    ),
    max_leaves=6,
)


@seed(1)
@settings(max_examples=100)
@given(
    pattern=PATTERNS, options=st.sampled_from(["", "m", "s"]), texts=st.lists(st.text("ab \n", max_size=6), max_size=5)
)
def test_automaton_finds_what_backtracking_finds(pattern: str, options: str, texts: list[str]) -> None:
    node = parse(pattern, options)
    automaton, expression = Automaton(node), re.compile(python_source(node))
    assert [automaton.finds(text) for text in texts] == [expression.search(text) is not None for text in texts]


@pytest.mark.parametrize("pattern", ["^(a+)+$", "(a|a)*b?c", "(.*)(.*)(.*)(.*)(.*)[bc]", r"(\w+\s?)+$", "a{99}b"])
def test_pattern_that_backtracks_for_years_is_quick(pattern: str) -> None:
    assert not compile_pattern(pattern).searcher()("a" * 20_000 + "!")


@pytest.mark.parametrize("pattern", ["(?=a)(a+)+c", "(((((((){50}){50}){50}){50}){50}){50})a"])
def test_too_many_steps_are_refused(pattern: str) -> None:
    text = "".join("ab"[bit == "1"] for number in range(6_000) for bit in f"{number:b}")
    with pytest.raises(DocumentError) as error:
        compile_pattern(pattern).searcher()(text + "c")
    assert error.value.code == Code.ExceededMemoryLimit


def test_automaton_with_many_states_drops_them_and_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.regex.automaton._KEPT_BYTES", 50_000)
    text = "".join("ab"[bit == "1"] for number in range(200) for bit in f"{number:b}")
    matches = compile_pattern("(a|b)*a(a|b){12}c").searcher()
    assert matches(f"{text}a{'b' * 12}c")
    assert not matches(f"{text}{'b' * 13}c")


@pytest.mark.parametrize("pattern", [r"^(?=.*[A-Z])(?=.*\d).{8,}$", "^(?!.*b).*c", "^((?!b).)*$", "a", "^a"])
def test_usual_patterns_take_long_texts(pattern: str) -> None:
    assert compile_pattern(pattern).searcher()("aA1" * 100_000 + "c")
