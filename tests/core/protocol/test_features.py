"""The table of features agrees with the range of accepted protocols."""

from zkv.core.protocol import features
from zkv.core.protocol.versions import PROTOCOL_VERSION, is_compatible

TABLE = [value for value in vars(features).values() if isinstance(value, features.Feature)]


def test_oldest_protocol_is_the_first_that_is_accepted() -> None:
    assert next(filter(is_compatible, range(PROTOCOL_VERSION + 1))) == features.OLDEST_PROTOCOL


def test_each_feature_has_an_accepted_protocol_and_its_own_text() -> None:
    """When the protocol is raised, this shows the features whose branches can be deleted."""
    assert {feature.since for feature in TABLE} == {features.OLDEST_PROTOCOL, PROTOCOL_VERSION}
    assert len({feature.text for feature in TABLE}) == len(TABLE)
