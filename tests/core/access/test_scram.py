from base64 import b64decode

import pytest
from hypothesis import given, seed, settings
from hypothesis import strategies as st
from pymongo.saslprep import saslprep

from zkv.core.access.scram import (
    ITERATIONS_MIN,
    ClientLogin,
    LoginRefused,
    ServerLogin,
    Verifier,
    make_verifier,
    prepare,
    verifier_of,
)
from zkv.errors import InvalidRequest

SALT = bytes(range(16))
ADA = make_verifier("correct horse", SALT, ITERATIONS_MIN)
SECRET = b"secret of the server"


def server(nonce: str = "server") -> ServerLogin:
    return ServerLogin(lambda user: [ADA] * (user in ("ada", "a=b,c")), nonce=nonce, secret=SECRET)


def test_conversation_matches_the_example_of_rfc_7677() -> None:
    salt = b64decode("W22ZaJ0SNY7soEsUEjb6gQ==")
    stored = make_verifier("pencil", salt, 4096)
    login = ServerLogin(lambda _: [stored], nonce="%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", secret=SECRET)
    client = ClientLogin("user", "pencil", nonce="rOprNGfwEbeRWgbNEkqO")
    assert client.first == b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO"
    challenge = login.challenge(client.first)
    nonce = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0"
    assert challenge == nonce + b",s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096"
    final = client.prove(challenge)
    assert final == b"c=biws," + nonce + b",p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
    outcome = login.verify(final)
    assert outcome == b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="
    client.check(outcome)


def test_user_names_with_separators_are_escaped() -> None:
    login, client = server(), ClientLogin("a=b,c", "correct horse", nonce="client")
    client.check(login.verify(client.prove(login.challenge(client.first))))
    assert login.user == "a=b,c"


@pytest.mark.parametrize(("user", "password"), [("ada", "wrong"), ("eve", "correct horse"), ("", "x")])
def test_wrong_password_and_unknown_user_get_the_same_refusal(user: str, password: str) -> None:
    login, client = server(), ClientLogin(user, password, nonce="client")
    with pytest.raises(LoginRefused, match="the user is unknown or the password is wrong"):
        login.verify(client.prove(login.challenge(client.first)))


def test_challenge_does_not_show_whether_a_user_exists() -> None:
    """An unknown user always has the same salt, as a known one has."""
    first = ClientLogin("eve", "x", nonce="client").first
    assert server().challenge(first) == server().challenge(first)
    assert server().challenge(first) != server().challenge(first.replace(b"eve", b"bob"))


@pytest.mark.parametrize(
    "message",
    [
        b"",
        b"\xff",
        b"p=tls-unique,,n=ada,r=client",
        b"n,,n=ada,r=",
        b"n,,n=ada",
        b"n,a=root,n=ada,r=client",
        b"n,,n=a=b,r=client",
        b"n,,m=x,n=ada,r=client",
        b"n,,n=ada,r=" + b"x" * 5_000,
    ],
)
def test_invalid_first_messages_are_refused(message: bytes) -> None:
    with pytest.raises(LoginRefused):
        server().challenge(message)


@pytest.mark.parametrize(
    ("old", "new"),
    [(b"c=biws", b"c=eSws"), (b"client", b"another"), (b",p=", b",p=*"), (b",p=", b",p=AAAA"), (b",p", b"")],
)
def test_changed_proofs_are_refused(old: bytes, new: bytes) -> None:
    login, client = server(), ClientLogin("ada", "correct horse", nonce="client")
    final = client.prove(login.challenge(client.first))
    with pytest.raises(LoginRefused):
        login.verify(final.replace(old, new))


def test_proof_of_one_login_is_refused_in_the_next() -> None:
    client = ClientLogin("ada", "correct horse", nonce="client")
    login = server("one")
    final = client.prove(login.challenge(client.first))
    login.verify(final)
    repeated = server("two")
    repeated.challenge(client.first)
    with pytest.raises(LoginRefused):
        repeated.verify(final)


@pytest.mark.parametrize(
    "challenge",
    [
        b"r=other,s=AAAA,i=4096",
        b"r=client,s=AAAA,i=4096",
        b"r=clientserver,s=,i=4096",
        b"r=clientserver,s=AAAA,i=1",
        b"r=clientserver,s=AAAA,i=1000001",
        b"r=clientserver,s=AAAA,i=x",
        b"m=x,r=clientserver,s=AAAA,i=4096",
        b"e=other-error",
    ],
)
def test_client_refuses_challenges_that_are_not_secure(challenge: bytes) -> None:
    with pytest.raises(LoginRefused):
        ClientLogin("ada", "x", nonce="client").prove(challenge)


def test_client_refuses_a_server_without_the_verifier() -> None:
    client = ClientLogin("ada", "correct horse", nonce="client")
    client.prove(server().challenge(client.first))
    with pytest.raises(LoginRefused):
        client.check(b"v=" + b"A" * 44)


def test_password_is_checked_against_its_verifier() -> None:
    assert verifier_of("correct horse", [ADA]) == ADA
    assert not verifier_of("correct hors", [ADA])
    assert not verifier_of("", [ADA])
    assert "Verifier(...)" == f"{ADA}" == repr(Verifier(*ADA))


@seed(1)
@settings(max_examples=200, deadline=None)
@given(st.text(min_size=1, max_size=5) | st.text("aé\u00a0\u00ad\u2168\u0627א1 \x07", min_size=1, max_size=5))
@pytest.mark.release
def test_passwords_are_prepared_as_pymongo_prepares_them(password: str) -> None:
    try:
        expected = saslprep(password)
    except ValueError, IndexError:  # IndexError: nothing is left of the password
        with pytest.raises(InvalidRequest):
            prepare(password)
    else:
        assert prepare(password) == expected


def test_only_a_plain_password_can_have_any_length() -> None:
    assert prepare("a" * 10_000) == "a" * 10_000
    assert prepare("\u00e9" * 2_000) == "\u00e9" * 2_000
    with pytest.raises(InvalidRequest, match="can have 2000 characters"):
        prepare("a" + "\u0301" * 2_000)
