"""The login of one client. All of its requests carry the token that the login returns.

If a process does not know the token, it replies that the login has ended, and the client logs in again. The client
keeps its token until that new login is refused, because the process may only be late in learning of the user.
"""

from typing import Final

from zkv.core.access.scram import ClientLogin, LoginRefused
from zkv.core.client.attempts import NEVER
from zkv.core.link_waits import wait_ms
from zkv.core.message import Message
from zkv.core.protocol.access_messages import Login, LoginReply, UserRequest
from zkv.core.protocol.connection_string import Credentials
from zkv.core.protocol.messages import Hello
from zkv.core.raft.ready import Rng

ATTEMPT_MS: Final = 1_000  # a login without a reply for this long begins again, perhaps at another process
PAUSE_MS: Final = 1_000  # after a login, whether it was refused or not
REDIRECT_MS: Final = 20  # a client connects to the leading coordinator in this time
_FIRST_ID: Final = 2**62  # the ids of other requests are lower
_NONCE_MAX: Final = 2**128


class UserSession:
    """Logs one client in, and again whenever a process reports that the login has ended.

    `token` is b"" while the client is not logged in. `refusal` says why the last login was refused, or is "".
    """

    def __init__(self, credentials: Credentials, rng: Rng) -> None:
        self.token = b""
        self.refusal = ""
        self._credentials = credentials
        self._rng = rng
        self._is_needed = True  # a login must begin
        self._login: ClientLogin | None = None  # the one in progress
        self._has_proved = False
        self._number = _FIRST_ID
        self._address = ""
        self._began_ms = 0
        self._next_ms = 0  # when the next login may begin
        self.prefers_nodes = False  # the coordinators have no leader, and one of them has not accepted the login

    def next_ms(self) -> int:
        """When the next login is due."""
        return self._next_ms if self._is_needed else NEVER

    def begin(self, address: str, now_ms: int, distance_ms: int = 0) -> list[Message]:
        """Begin a login at this address if one is due, and return its first message in a list; otherwise []."""
        if now_ms < self.next_ms():
            return []
        self._number += 1
        self._address, self._has_proved = address, False
        self._began_ms, self._next_ms = now_ms, now_ms + wait_ms(ATTEMPT_MS, distance_ms)
        nonce = f"{self._rng.randrange(0, _NONCE_MAX):032x}"
        self._login = ClientLogin(self._credentials.user, self._credentials.password, nonce=nonce)
        return [Login(self._number, self._login.first)]

    def postpone(self, now_ms: int) -> None:
        """Delay the login briefly, because there is no connection yet."""
        self._next_ms = now_ms + REDIRECT_MS

    def redirected(self, number: int, leader: str, now_ms: int) -> None:
        """Abandon the login `number`, which reached a coordinator that does not lead, and retry after REDIRECT_MS.

        If that coordinator knows no `leader`, the next login prefers a node.
        """
        if number == self._number:
            self._login, self._next_ms, self.prefers_nodes = None, now_ms + REDIRECT_MS, not leader

    def receive(self, address: str, reply: LoginReply, now_ms: int) -> tuple[list[Message], str]:
        """Continue the login with a reply, and store the token when it succeeds.

        Returns the messages to send next, and why the login is refused or "". A reply with the id 0 reports that the
        login has ended, and makes a new one due.
        """
        if reply.id == 0:
            self._is_needed = self._is_needed or now_ms >= self._next_ms
        login = self._login
        if reply.id != self._number or address != self._address or login is None:
            return [], ""
        try:
            if reply.error:
                raise LoginRefused(reply.error)
            if not self._has_proved:
                self._has_proved, self._next_ms = True, now_ms + wait_ms(ATTEMPT_MS, now_ms - self._began_ms)
                return [Login(self._number, login.prove(reply.data))], ""
            login.check(reply.data)
        except LoginRefused as refused:
            self._ended(b"", now_ms)
            self._is_needed = True
            self.refusal = f"the login of {self._credentials.user} is refused: {refused}"
            return [], self.refusal
        self._ended(reply.token, now_ms)
        self.refusal = ""
        return [], ""

    def wrap(self, message: Message) -> Message:
        """Wrap a message in a UserRequest with the login's token. A Login or a Hello is returned unchanged."""
        if isinstance(message, Login | Hello):
            return message
        return UserRequest(self.token, message)  # type: ignore[arg-type]  # a client sends nothing else

    def _ended(self, token: bytes, now_ms: int) -> None:
        self.token, self._login, self._is_needed = token, None, False
        self._next_ms = now_ms + PAUSE_MS
