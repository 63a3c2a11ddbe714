"""SCRAM-SHA-256 (RFC 5802, RFC 7677): what is stored of a password, and both sides of a login.

A verifier proves a password but does not contain it. The password is never sent. Both sides prove what they know: the
client the password, the server the verifier. The caller sends the messages and supplies the random bytes.
"""

import hashlib
import hmac
import stringprep
import unicodedata
from base64 import b64decode, b64encode
from binascii import Error as Base64Error
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from zkv.errors import InvalidRequest

ITERATIONS: Final = 15_000  # of PBKDF2: about 5 ms for each guess
ITERATIONS_MIN: Final = 4_096  # RFC 7677; a client refuses less, for the proof would be easy to attack
ITERATIONS_MAX: Final = 1_000_000  # a client refuses more, for a server could keep it busy
SALT_BYTES: Final = 16
MESSAGE_BYTES_MAX: Final = 4_096
PASSWORD_CHARACTERS_MAX: Final = 2_000  # A password that is not plain ASCII has at most this many characters.

_PROHIBITED: Final = (  # RFC 4013, section 2.3
    stringprep.in_table_c12,
    stringprep.in_table_c21_c22,
    stringprep.in_table_c3,
    stringprep.in_table_c4,
    stringprep.in_table_c5,
    stringprep.in_table_c6,
    stringprep.in_table_c7,
    stringprep.in_table_c8,
    stringprep.in_table_c9,
    stringprep.in_table_a1,
)


class LoginRefused(Exception):
    """The login failed. The text is for logs: the peer must not learn whether the user exists."""


class Verifier(NamedTuple):
    """What is stored of a password."""

    salt: bytes
    iterations: int
    stored_key: bytes
    server_key: bytes

    def __repr__(self) -> str:
        return "Verifier(...)"  # it must not get into logs


def make_verifier(password: str, salt: bytes, iterations: int = ITERATIONS) -> Verifier:
    """Return the verifier of a password. `salt`: SALT_BYTES random bytes. Raises InvalidRequest."""
    salted = _salted(password, salt, iterations)
    return Verifier(salt, iterations, _hash(_mac(salted, b"Client Key")), _mac(salted, b"Server Key"))


def decoy_verifier(user: str, secret: bytes) -> Verifier:
    """Return a verifier for an unknown user, so that a login takes the same steps and the same time.

    No password matches it. It is always the same for one user and `secret`, as with a user that exists.
    """
    seed = _mac(secret, user.encode(errors="surrogatepass"))
    return Verifier(seed[:SALT_BYTES], ITERATIONS, _mac(seed, b"stored key"), _mac(seed, b"server key"))


def verifier_of(password: str, verifiers: Sequence[Verifier]) -> Verifier | None:
    """Return the verifier that matches this password, or None.

    `verifiers` must not be empty, and all must have the same salt and iterations. The check takes several ms, without
    the global interpreter lock.
    """
    try:
        found = make_verifier(password, verifiers[0].salt, verifiers[0].iterations)
    except InvalidRequest:  # no such password can be set
        return None
    return next((one for one in verifiers if hmac.compare_digest(found.stored_key, one.stored_key)), None)


def prepare(password: str) -> str:
    """Return the password as SASLprep (RFC 4013) writes it, so that it is the same on every keyboard.

    Raises InvalidRequest if it is empty, too long, or has characters that SASLprep excludes.
    """
    if not password:
        raise InvalidRequest("the password is empty")
    if password.isascii() and password.isprintable():
        return password
    if len(password) > PASSWORD_CHARACTERS_MAX:  # `normalize` keeps the GIL, and its time can grow with the square
        raise InvalidRequest(f"a password that is not plain ASCII can have {PASSWORD_CHARACTERS_MAX} characters")
    mapped = "".join(
        " " if stringprep.in_table_c12(one) else one for one in password if not stringprep.in_table_b1(one)
    )
    text = unicodedata.ucd_3_2_0.normalize("NFKC", mapped)
    if not text:
        raise InvalidRequest("the password has only invisible characters")
    is_right_to_left = stringprep.in_table_d1(text[0])
    if is_right_to_left and not stringprep.in_table_d1(text[-1]):
        raise InvalidRequest("the password mixes directions of writing")
    excluded = stringprep.in_table_d2 if is_right_to_left else stringprep.in_table_d1
    if any(is_excluded(one) for one in text for is_excluded in (*_PROHIBITED, excluded)):
        raise InvalidRequest("the password has a character that SASLprep excludes, such as a control character")
    return text


class ServerLogin:
    """The server's side of one login.

    `find` returns the verifiers of a user, which have the same salt; none for an unknown user. `nonce`: a random text,
    as of `secrets.token_urlsafe`. `secret`: random bytes that stay the same, see `decoy_verifier`. After `verify`,
    `verifier` belongs to the password that the client has proved.
    """

    def __init__(self, find: Callable[[str], Sequence[Verifier]], *, nonce: str, secret: bytes) -> None:
        self._find = find
        self._own_nonce = nonce
        self._secret = secret
        self.user = ""

    def challenge(self, first: bytes) -> bytes:
        """Return the reply to the client's first message. Raises LoginRefused if the message is invalid."""
        flag, _, rest = _text(first).partition(",")
        authorized, _, self._first = rest.partition(",")
        if flag not in ("n", "y"):
            raise LoginRefused("channel binding is not supported")
        name, _, nonce = self._first.partition(",")
        if name[:2] != "n=" or nonce[:2] != "r=" or len(nonce) <= 2 or "," in nonce:
            raise LoginRefused("the first message of SCRAM is invalid")
        if authorized not in ("", "a=" + name[2:]):
            raise LoginRefused("a login for another user is not supported")
        self._header = f"{flag},{authorized},"
        self.user = _unescape(name[2:])
        self._known = self._find(self.user)
        self.verifier = self._known[0] if self._known else decoy_verifier(self.user, self._secret)
        self._nonce = nonce[2:] + self._own_nonce
        salt = b64encode(self.verifier.salt).decode()
        self._challenge = f"r={self._nonce},s={salt},i={self.verifier.iterations}"
        return self._challenge.encode()

    def verify(self, final: bytes) -> bytes:
        """Check the client's proof after `challenge`, and return the server's own proof as the reply.

        Raises LoginRefused if the message is invalid, the user is unknown or the proof is wrong.
        """
        without_proof, found, proof = _text(final).rpartition(",p=")
        if not found or without_proof != f"c={b64encode(self._header.encode()).decode()},r={self._nonce}":
            raise LoginRefused("the last message of SCRAM is invalid")
        signed = f"{self._first},{self._challenge},{without_proof}".encode()
        proved = [one for one in self._known or [self.verifier] if _is_proof(_decode(proof), signed, one)]
        if not proved or not self._known:
            raise LoginRefused("the user is unknown or the password is wrong")
        self.verifier = proved[0]
        return b"v=" + b64encode(_mac(self.verifier.server_key, signed))


class ClientLogin:
    """The client's side of one login. `nonce`: see ServerLogin. Raises InvalidRequest if the password is invalid."""

    def __init__(self, user: str, password: str, *, nonce: str) -> None:
        self._password = prepare(password)
        self._nonce = nonce
        self._first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r={self._nonce}"

    @property
    def first(self) -> bytes:
        """The client's first message of SCRAM, with the user's name and the nonce."""
        return f"n,,{self._first}".encode()

    def prove(self, challenge: bytes) -> bytes:
        """Return the reply to the server's challenge. It takes several ms. Raises LoginRefused if that is invalid."""
        text = _text(challenge)
        fields = dict(part.split("=", 1) for part in text.split(",") if "=" in part)
        nonce, salt, iterations = fields.get("r", ""), _decode(fields.get("s", "")), fields.get("i", "")
        if not nonce.startswith(self._nonce) or len(nonce) == len(self._nonce) or not salt or "m" in fields:
            raise LoginRefused("the server's challenge is invalid")
        if not iterations.isdecimal() or not ITERATIONS_MIN <= int(iterations) <= ITERATIONS_MAX:
            raise LoginRefused("the server asks for a number of iterations that is not secure")
        salted = _salted(self._password, salt, int(iterations))
        client_key = _mac(salted, b"Client Key")
        without_proof = f"c=biws,r={nonce}"
        signed = f"{self._first},{text},{without_proof}".encode()
        self._expected = b"v=" + b64encode(_mac(_mac(salted, b"Server Key"), signed))
        proof = _xor(client_key, _mac(_hash(client_key), signed))
        return f"{without_proof},p={b64encode(proof).decode()}".encode()

    def check(self, outcome: bytes) -> None:
        """Check the server's last message. Raises LoginRefused unless it proves that the server has the verifier."""
        if not hmac.compare_digest(outcome, self._expected):
            raise LoginRefused("the server does not know the password")


def _is_proof(proof: bytes, signed: bytes, verifier: Verifier) -> bool:
    return hmac.compare_digest(_hash(_xor(_mac(verifier.stored_key, signed), proof)), verifier.stored_key)


def _salted(password: str, salt: bytes, iterations: int) -> bytes:
    return hashlib.pbkdf2_hmac("sha256", prepare(password).encode(), salt, iterations)


def _mac(key: bytes, text: bytes) -> bytes:
    return hmac.digest(key, text, "sha256")


def _hash(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def _xor(left: bytes, right: bytes) -> bytes:
    if len(left) != len(right):
        raise LoginRefused("the proof has a wrong length")
    return bytes(one ^ other for one, other in zip(left, right, strict=True))


def _text(message: bytes) -> str:
    if len(message) > MESSAGE_BYTES_MAX:
        raise LoginRefused("the message is too large")
    try:
        return message.decode()
    except UnicodeDecodeError as error:
        raise LoginRefused("the message is no UTF-8") from error


def _decode(text: str) -> bytes:
    try:
        return b64decode(text, validate=True)
    except (Base64Error, ValueError) as error:
        raise LoginRefused("the message has invalid base64") from error


def _unescape(name: str) -> str:
    parts = name.split("=")
    if any(part[:2] not in ("2C", "3D") for part in parts[1:]):
        raise LoginRefused("the name of the user is not escaped")
    return parts[0] + "".join({"2C": ",", "3D": "="}[part[:2]] + part[2:] for part in parts[1:])
