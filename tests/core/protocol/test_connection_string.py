"""Connection strings, and errors that do not cite the password."""

import pytest

from zkv.core.protocol.connection_string import Credentials, Target, parse_target, without_passwords
from zkv.errors import InvalidRequest


@pytest.mark.parametrize(
    ("text", "target"),
    [
        ("h:7400", Target("h:7400")),
        ("h:7400,[::1]:7400", Target("h:7400,[::1]:7400")),
        ("zkv://h:7400", Target("h:7400")),
        (
            "zkv://ann:x@h:7400,i:7400/?keys=/k/client.keys",
            Target("h:7400,i:7400", Credentials("ann", "x"), "/k/client.keys"),
        ),
        ("zkv://ann@[::1]:7400/", Target("[::1]:7400", Credentials("ann", ""))),
        ("zkv://ann%40shop:a%3Ab%2Fc%3F@h:1?keys=a%20b", Target("h:1", Credentials("ann@shop", "a:b/c?"), "a b")),
        ("zkv://ann:p@ss:w@h:1", Target("h:1", Credentials("ann", "p@ss:w"))),
    ],
)
def test_a_connection_string_names_addresses_user_and_keys(text: str, target: Target) -> None:
    assert parse_target(text) == target


@pytest.mark.parametrize("text", ["zkv://:secret@h:1", "zkv://ann:secret@h:1/?tls=1", "zkv://ann:a?secret@h:1"])
def test_an_invalid_one_is_refused_without_the_password(text: str) -> None:
    with pytest.raises(InvalidRequest) as refused:
        parse_target(text)
    assert "secret" not in str(refused.value)


def test_the_password_does_not_get_into_logs() -> None:
    assert "secret" not in repr(parse_target("zkv://ann:secret@h:1"))


@pytest.mark.parametrize(
    ("given", "shown"),
    [
        ("zkv://ann:secret@h:1", "zkv://ann:...@h:1"),
        ("zkv://ann:secret", "zkv://ann:..."),
        ("zkv://ann:12 se,cret/", "zkv://ann:..."),
        ("zkv://h:7400,g:7400/?keys=k", "zkv://h:7400,g:7400/?keys=k"),
        ("zkv://[::1]:7400", "zkv://[::1]:7400"),
    ],
)
@pytest.mark.parametrize("form", ["no such command '{}'", "extra argument ({})", "no table {}"])
def test_message_hides_the_password(given, shown, form):
    assert without_passwords(form.format(given), [given]) == form.format(shown)
