"""The table of features agrees with the range of accepted protocols."""

from zkv.core.protocol import features
from zkv.core.protocol.versions import PROTOCOL_VERSION, is_compatible

TABLE = [value for value in vars(features).values() if isinstance(value, features.Feature)]


def test_each_accepted_peer_has_the_features_of_the_oldest_protocol() -> None:
    assert next(filter(is_compatible, range(PROTOCOL_VERSION + 1))) == features.OLDEST_PROTOCOL


def test_each_feature_has_a_known_protocol_and_its_own_text() -> None:
    assert all(features.OLDEST_PROTOCOL <= feature.since <= PROTOCOL_VERSION for feature in TABLE)
    assert len({feature.text for feature in TABLE}) == len(TABLE)
