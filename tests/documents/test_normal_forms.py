"""Long texts get the library's normal forms, though the library sees only pieces of them."""

from unicodedata import normalize

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkv.documents.collation import normal_forms
from zkv.documents.collation.normal_forms import composed, decomposed

LETTERS = "an\u00f1\u1ec7\ufb01\uac01\u1100\u1161\u11a8"
ACCENTS = "\u0301\u0303\u0323\u0327\u0338\u0344\u0f73\uff9e"  # the last three decompose into accents


@given(st.text(LETTERS + ACCENTS, max_size=30) | st.text("a" + ACCENTS, max_size=30), st.integers(1, 5))
def test_pieces_give_the_same_forms(text: str, piece: int) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(normal_forms, "_PIECE_CHARACTERS", piece)
        assert composed(text) == normalize("NFC", text)
        assert decomposed("NFD", text) == normalize("NFD", text)
        assert decomposed("NFKD", text) == normalize("NFKD", text)
