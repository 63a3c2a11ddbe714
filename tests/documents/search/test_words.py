"""The rule of `search` for words, in many scripts, and the order of its best results."""

import gzip
import hashlib
import random
import unicodedata
from importlib import resources
from typing import Any

import pytest

from tests.documents.search.scripts import DIFFERENT, FORMS, SAME, drawn_text
from zkv.documents.search import table
from zkv.documents.search.letters import kinds, lower
from zkv.documents.search.vocabulary import _Pieces, line, search_vocabulary, sequences
from zkv.documents.search.words import is_stop_word, runs
from zkv.documents.text.fields import Text, TextFields, vocabulary
from zkv.documents.text.search import TextSearch, search_filter, search_of, with_search


def bound(typed: str, language: str = "english", *, has_own_words: bool = True) -> TextSearch:
    search = search_of(with_search(search_filter(typed)))
    assert search is not None
    options = {"default_language": language, "language_override": "language", "weights": {"text": 1}}
    search.use(TextFields(options), has_own_words=has_own_words)
    return search


def finds(typed: str, text: Any, language: str = "english") -> bool:
    return bound(typed, language).matches({"text": text})


def test_the_table_is_pinned() -> None:
    content = gzip.decompress(resources.files("zkv.documents.search").joinpath(table.FILE).read_bytes())
    assert hashlib.sha256(content).hexdigest()[:16] == "fa30af7b529cdd45", "stored entries depend on the table"


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 10))])
def test_each_word_and_prefix_finds_its_text_in_each_normal_form(seed: int) -> None:
    rng = random.Random(seed)
    for _ in range(30):
        (text, words), language = drawn_text(rng), rng.choice(("english", "none", "russian", "french", "turkish"))
        for word in words:
            for typed in [*(word[:end] for end in range(1, len(word) + 1)), f"{word} {rng.choice(words)}."]:
                forms = [unicodedata.normalize(rng.choice(FORMS), one) for one in (typed, text)]
                assert finds(forms[0], forms[1], language), (forms, language)


@pytest.mark.parametrize("language", ["english", "none"])
def test_other_forms_of_a_word_match_and_other_words_do_not(language: str) -> None:
    for pairs, expected in (SAME, True), (DIFFERENT, False):
        for pair in pairs:
            for form in FORMS[:2]:
                one, other = unicodedata.normalize(form, pair[0]), pair[1]
                assert finds(f"{one}.", other, language) == finds(f"{other}.", one, language) == expected, pair


@pytest.mark.parametrize(
    ("text", "found", "missed"),
    [
        ("Server is down", ["down", "is", "down server", "server i"], ["the server", "server is not down"]),
        ("Sent but lost", ["but", "bu"], ["butted"]),
        ("Can't log in", ["cant", "can\u2019t log", "can log"], []),
        ("🔥Hotfix of Acme™", ["hotfix", "🔥", "acme", "hotfix 🎉", "tm"], ["🎉", "acmetm", "", "+"]),
        ("report_final 50€ a\u200bb", ["final", "50", "b", "ab"], ["reportfinal"]),
        ("请重跑build脚本 iPhoneом v2", ["build", "脚本", "重跑 build", "跑", "iphone.", "v2"], ["2", "跑脚"]),  # noqa: RUF001
        ("e-mail-address", ["mail", "email", "email address", "emailaddress", "e-ma"], ["address-e-x"]),
        ("O'Brien's car", ["obrien", "brien", "o'brien", "obriens car"], ["o'neill"]),
        ("James called", ["james's", "james\u2019s"], []),
        ("Model-X e-mail", ["model-x"], ["model-s", "model-s mail", "e-s"]),
        ("Vitamin-C in OBrien emails", ["vitamin-c", "o'brien's", "e-mailed"], ["vitamin-e."]),
        ("I-D card of Model-S", ["i", "ids", "model-s"], []),
        ("✅ Done ⚠\ufe0f", ["✅", "⚠", "done"], ["❌"]),
        ("東京と京都", ["東京", "京都", "と京都", "都", "京都 東京"], ["東京都", "京東"]),
        ("서버가 다운되었습니다", ["서버 다운"], ["버서"]),
        ("iPhone15를 第3章", ["iphone15 를", "iphone15를", "第3章", "3 章"], ["第4章"]),
        ("a\U0001faeab \u20c150 天\U000323b0気", ["b", "50", "\U000323b0気"], []),  # characters of Unicode 17
        ("สวัสดี\u200bครับ", ["ครับ", "ดีครับ", "คร"], ["ครบ"]),
        ("Cook wanted", ["c", "c ", "c\u3000", "c\n", "wanted c"], ["c#", "c++", "c wanted"]),
    ],
)
def test_a_text_is_found_by_its_words(text: str, found: list[str], missed: list[str]) -> None:
    assert [typed for typed in [*found, *missed] if finds(typed, text)] == found


def test_an_index_without_the_words_of_search_keeps_its_rule() -> None:
    search = bound("not paid", has_own_words=False)
    assert (search.matches({"text": "Invoice paid"}), search.reorders) == (True, False)


@pytest.mark.parametrize(
    ("typed", "texts"),
    [
        ("not paid", ["Invoice not paid", "Paid, not shipped"]),
        ("late invoices ref", ["Late invoice refused", ["Late invoice", "refused"]]),
        ("email server", ["The e-mail server", "A server for email"]),
        ("Is it down?", ["Is it down.", "It is down?"]),
        ("C#", ["Needs \uff23\uff03, Go", "C developer"]),
        ("c# developer", ["C# developer", "Developer for C#", "C developer", "Developer for C"]),
        ("3.2.1", ["Version 3.2.1.", "Version 3.2.1.5", "Version 1.2.3"]),
        ("3.2.1\tout\n", ["3.2.1 out", "Out: 3.2.1", "1.2.3 is out"]),
        ("a12", ["Order A12", "Order A123"]),
        ("東京 天気", ["東京天気予報", "東京の天気"]),
    ],
)
def test_the_typed_code_and_words_side_by_side_are_closest(typed: str, texts: list[Any]) -> None:
    search, documents = bound(typed), [{"text": text} for text in texts]
    distances = list(map(search.distance, documents))
    assert search.reorders
    assert all(map(search.matches, documents))
    assert distances == sorted({0, *distances})
    for text, distance in zip(texts, distances, strict=True):
        own = [Text(one, "english", 1) for one in (text if isinstance(text, list) else [text])]
        assert search.distance_of(line(own)) == distance


def test_one_plain_word_needs_no_other_order() -> None:
    assert [typed for typed in ("invoice", '"invoice"', "東京都", "") if bound(typed).reorders] == []


@pytest.mark.parametrize("repeats", [1, 400])
def test_both_rules_give_plain_words_the_same_scores(repeats: int) -> None:
    body = "The well-known invoices, and an invoice_id 🔥 that isn't shipped. " * repeats
    texts = [Text("invoice", "english", 3), Text("refund", "english", 2), Text(body, "english", 1)]
    own, shared = search_vocabulary(texts), vocabulary(texts)
    differing = {term for term, score in shared.scores.items() if own.scores.get(term) != score}
    assert differing == {"invoic", "invoice_id"}
    assert max(own.scores[word.term] for word in own.words if is_stop_word(word)) < min(shared.scores.values()) / 10


def test_the_remembered_pieces_are_bounded_by_their_words(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.documents.search.vocabulary._CACHED_TERMS", 100)
    known = _Pieces("english")
    for first in range(0x4E00, 0x4E20):
        assert known["".join(map(chr, range(first, first + 30)))]
        assert sum(len(one.terms) for one in known.values()) <= 100


def test_the_shortcuts_of_a_vocabulary_find_the_words_of_the_rule() -> None:
    rng = random.Random(0)
    for _ in range(200):
        text = unicodedata.normalize(rng.choice(FORMS), drawn_text(rng)[0])
        found, texts = list(runs(text, "english")), [Text(text, "english", 1)]
        assert search_vocabulary(texts).words == {one.word for run in found for one in run.indexed}, text
        assert line(texts).split(" \n")[:-1] == list(dict.fromkeys(sequences(found))), text


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 4))])
def test_a_focus_changes_no_score_and_no_distance(seed: int) -> None:
    rng = random.Random(seed)
    plain = "dying died dy d a I the The then e-mail email mail can't Bob's 3.2 C# 🔥 - skies sky"
    for _ in range(150):
        words = rng.sample(plain.split(), 6) + drawn_text(rng)[1][: rng.choice((0, 3))]
        language, typed = (
            rng.choice(("english", "english", "german")),
            " ".join(rng.choices(words, k=rng.randint(1, 3))),
        )
        texts = [" ".join(rng.choices(words, k=rng.randint(1, 12))) for _ in range(2)]
        typed, found = typed[: len(typed) - rng.randrange(3)], []
        for needs_all in (False, True):
            search: Any = bound(typed, language)
            search._typed.focus._needs_all |= needs_all
            found.append([ask({"text": texts}) for ask in (search.score, search.matches, search.distance)])
        assert found[0] == found[1], (typed, texts)


def test_all_characters_make_the_same_plain_words_in_both_canonical_forms() -> None:
    def words(text: str) -> list[Any]:
        return [one.word for run in runs(text, "none") for one in run.indexed]

    for character in map(chr, [*range(0x3400), *range(0xA000, 0xAE00), *range(0xF900, 0x10500)]):
        for text in character, f"a{character}b", f"天{character}":
            found = words(text)
            assert found == words(unicodedata.normalize("NFD", text)), ascii(text)
            assert all(word.term and table.SEPARATOR not in kinds(word.term + word.spelling) for word in found)


def test_marks_compose_as_in_unicode() -> None:
    rng = random.Random(0)
    letters = "\u0915\u0928\u093c\u094d\u0bc6\u0bbe\u0dd9\u0dcf\u0dca\u0e01\u0e38\u0e48\u1100\u1161\u11a8\u304b\u3099"
    for _ in range(2_000):
        text = "".join(rng.choices(letters, k=rng.randint(1, 6)))
        assert lower(text, "none") == unicodedata.normalize("NFC", text), ascii(text)
