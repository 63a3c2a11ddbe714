"""No branch for an older peer outlives the last release that needs it."""

import ast
from pathlib import Path

import pytest

import zkv
from zkv.core.protocol import features, new_forms
from zkv.core.protocol.features import OLDEST_PROTOCOL, Feature
from zkv.core.protocol.settings import SETTINGS
from zkv.core.protocol.versions import PROTOCOL_VERSION, is_compatible

TABLE = [value for value in vars(features).values() if isinstance(value, Feature)]
TABLE += [Feature(setting.since, setting.text) for setting in SETTINGS.values() if setting.since]
TABLE += [Feature(*form) for form in new_forms.NEW_FORMS]


def bare_comparisons(source: str) -> list[int]:
    """Return the lines that compare a protocol with a number or with OLDEST_PROTOCOL. 0 means "not stated"."""
    lines = []
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Compare):
            sides = [node.left, *node.comparators]
            values = [one for side in sides for one in (side.elts if isinstance(side, ast.Tuple) else [side])]
            has_number = any(isinstance(one, ast.Constant) and type(one.value) is int and one.value for one in values)
            text = ast.unparse(node)
            if "OLDEST_PROTOCOL" in text or (has_number and "protocol" in text):
                lines.append(node.lineno)
    return lines


def test_oldest_protocol_is_the_first_that_is_admitted() -> None:
    assert next(filter(is_compatible, range(PROTOCOL_VERSION + 1))) == OLDEST_PROTOCOL


def test_each_new_form_is_in_the_table_and_in_the_manual() -> None:
    declared = [value for value in vars(new_forms).values() if isinstance(value, new_forms.NewForm)]
    assert sorted(declared) == sorted(new_forms.NEW_FORMS)
    page = (Path(zkv.__file__).parents[1] / "docs/operate/upgrade.md").read_text()
    assert [form.text for form in declared if f"| {form.text} |" not in page] == []


def test_some_admitted_peer_lacks_each_feature() -> None:
    outlived = [feature.text for feature in TABLE if feature.since <= OLDEST_PROTOCOL]
    assert outlived == [], "delete these features with their branches; of a setting, delete only `since`"


def test_each_feature_has_a_known_protocol_and_its_own_text() -> None:
    assert all(feature.since <= PROTOCOL_VERSION for feature in TABLE)
    assert len({feature.text for feature in TABLE}) == len(TABLE)


@pytest.mark.parametrize(
    ("source", "is_bare"),
    [
        ("peer.protocol < 9", True),
        ("9 <= protocol_of(node)", True),
        ("hello.protocol in (8, 9)", True),
        ("since > max(stated, features.OLDEST_PROTOCOL - 1)", True),
        ("peer.protocol < NEW.since", False),
        ("peer.protocol == 0", False),
    ],
)
def test_bare_comparison_is_found(source: str, is_bare: bool) -> None:
    assert bool(bare_comparisons(source)) is is_bare


@pytest.mark.slow
def test_protocols_are_compared_only_with_features() -> None:
    sources = {path: path.read_text(encoding="utf-8") for path in Path(zkv.__file__).parent.rglob("*.py")}
    found = [
        f"{path}:{line}"
        for path, text in sources.items()
        if "protocol" in text.lower()
        for line in bare_comparisons(text)
    ]
    assert found == [], "declare a Feature, and compare with its `since`"
