"""Tests of the reasons that a client gives for a refused connection."""

import pytest
import zmq

from zkv.client.io import refused_handshakes as h

MISMATCH = zmq.PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH
PROTOCOL, AUTH, OTHER = (
    zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL,
    zmq.EVENT_HANDSHAKE_FAILED_AUTH,
    zmq.EVENT_HANDSHAKE_FAILED_NO_DETAIL,
)


@pytest.mark.parametrize(
    ("has_keys", "event", "value", "reason"),
    [
        (False, PROTOCOL, MISMATCH, h.NEEDS_KEYS),
        (True, PROTOCOL, MISMATCH, h.NO_KEYS),
        (True, AUTH, 400, h.UNKNOWN_KEY),
        (True, OTHER, 32, ""),
        (False, OTHER, 32, ""),
    ],
)
def test_first_failure_states_a_reason_if_libzmq_does(has_keys: bool, event: int, value: int, reason: str) -> None:
    assert h.Handshakes(has_keys=has_keys).failed(event, value, 0) == reason


def test_repeated_failure_is_a_refusal_only_for_a_client_with_keys() -> None:
    """A server that starts behind a proxy looks the same, so a client without keys goes on."""
    for has_keys, reason in ((True, h.OTHER_KEYS), (False, "")):
        handshakes = h.Handshakes(has_keys=has_keys)
        reasons = [handshakes.failed(OTHER, 32, now_ms) for now_ms in (0, h.REFUSED_MS // 2, h.REFUSED_MS)]
        assert reasons == ["", "", reason]


def test_handshakes_that_take_too_long_are_no_refusal() -> None:
    """An overloaded process does not reply in time."""
    handshakes = h.Handshakes(has_keys=True)
    assert {handshakes.failed(OTHER, 32, now_ms) for now_ms in range(0, 10_000, h.QUICK_MS + 1)} == {""}


def test_failed_attempt_with_the_second_key_keeps_the_connection() -> None:
    handshakes = h.Handshakes(has_keys=True)
    handshakes.succeeded()
    assert handshakes.failed(OTHER, 32, 0) == ""
    assert not handshakes.ended()
    assert handshakes.failed(OTHER, 32, h.REFUSED_MS) == ""
    assert not handshakes.ended()
    assert handshakes.ended()
    assert not handshakes.is_connected


def test_a_process_accepts_no_keys_if_its_secured_port_is_closed_twice() -> None:
    ports = h.SecuredPorts()
    assert ports.with_secured(["h:7401"]) == ("h:7401",)
    ports.use("h:7400", h.NO_KEYS)
    assert ports.with_secured(["h:7401"]) == ("h:7401", "h:7901")
    assert not ports.leave("h:7400", was_connected=False)
    assert ports.addresses == frozenset()
    ports.use("h:7400", h.NO_KEYS)
    assert ports.leave("h:7400", was_connected=False) == h.NO_KEYS
    ports.use("h:7400", h.NO_KEYS)
    assert not ports.leave("h:7400", was_connected=True)


def test_other_keys_are_reported_once_the_secured_port_is_closed() -> None:
    ports = h.SecuredPorts()
    ports.use("h:7400", h.OTHER_KEYS)
    assert ports.leave("h:7400", was_connected=False) == h.OTHER_KEYS
