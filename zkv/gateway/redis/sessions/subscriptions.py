"""Subscriptions to channels."""

from collections.abc import Sequence

from zkv.core.access.rules import Right
from zkv.errors import ZkvError
from zkv.gateway.redis.commands.flags import WHILE_SUBSCRIBED
from zkv.gateway.redis.commands.needs import ANY_USER, LISTEN
from zkv.gateway.redis.commands.registry import wrong_arity
from zkv.gateway.redis.execution import error_reply
from zkv.gateway.redis.pubsub import KINDS, Channels
from zkv.gateway.redis.replies import Push, RedisError, Reply
from zkv.gateway.redis.sessions.registry import NO_REPLY, Handler, Words, session_command
from zkv.gateway.redis.sessions.session import ITEM_BYTES, Session


def _channels(session: Session) -> Channels:
    """The channels, if the client may listen now. Raises RedisError."""
    session.rights.require_channels(Right.READ)
    return session.channels


def _size(name: bytes) -> int:
    return len(name) + 2 * ITEM_BYTES  # the session has it, and so have the channels


def _subscribe(kind: str) -> Handler:
    async def run(session: Session, words: Words) -> Reply:
        try:
            await session.relay.catch_up()
        except ZkvError as error:
            raise error_reply(error) from error
        _channels(session)
        new = [name for name in dict.fromkeys(words) if name not in session.subscriptions[kind]]
        session.hold("subscriptions", sum(map(_size, new)))
        for name in words:
            if name not in session.subscriptions[kind]:
                session.subscriptions[kind][name] = None
                session.channels.subscribe(kind, name, session.receive)
            session.receive(Push([kind.encode(), name, _subscribed(session, kind)]))
        return NO_REPLY

    return run


def _unsubscribe(kind: str) -> Handler:
    async def run(session: Session, words: Words) -> Reply:
        try:
            if session.subscriptions[kind]:
                await session.relay.catch_up()
        except ZkvError:  # the subscriber would miss messages that were published before
            session.is_closing = True
            return NO_REPLY
        names: Sequence[bytes | None] = words or list(session.subscriptions[kind]) or [None]
        for name in names:
            if name is not None and name in session.subscriptions[kind]:
                del session.subscriptions[kind][name]
                session.hold("subscriptions", -_size(name))
                session.channels.unsubscribe(kind, name, session.receive)
            word = kind.replace("subscribe", "unsubscribe").encode()
            session.receive(Push([word, name, _subscribed(session, kind)]))
        return NO_REPLY

    return run


def _subscribed(session: Session, kind: str) -> int:
    if kind == "ssubscribe":
        return len(session.subscriptions[kind])
    return len(session.subscriptions["subscribe"]) + len(session.subscriptions["psubscribe"])


for _kind, _what in zip(KINDS, ("channels", "the channels that match patterns", "shard channels"), strict=True):
    _begin = session_command(_kind, -2, f"Receive the messages of {_what}", right=LISTEN, flags=WHILE_SUBSCRIBED)
    _begin(_subscribe(_kind))
    _name = _kind.replace("subscribe", "unsubscribe")
    _end = session_command(_name, -1, f"Stop the messages of {_what}", right=ANY_USER, flags=WHILE_SUBSCRIBED)
    _end(_unsubscribe(_kind))


def _names(session: Session, kind: str, words: Words) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("pubsub|channels" if kind == "subscribe" else "pubsub|shardchannels"))
    return list(_channels(session).names(kind, words[0] if words else b"*"))


@session_command("pubsub|channels", -2, "List the channels with subscribers", right=LISTEN)
async def _pubsub_channels(session: Session, words: Words) -> Reply:
    return _names(session, "subscribe", words)


@session_command("pubsub|shardchannels", -2, "List the shard channels with subscribers", right=LISTEN)
async def _pubsub_shardchannels(session: Session, words: Words) -> Reply:
    return _names(session, "ssubscribe", words)


@session_command("pubsub|numsub", -2, "Count the subscribers of channels", right=LISTEN)
async def _pubsub_numsub(session: Session, words: Words) -> Reply:
    channels = _channels(session)
    return [one for name in words for one in (name, channels.subscribers("subscribe", name))]


@session_command("pubsub|shardnumsub", -2, "Count the subscribers of shard channels", right=LISTEN)
async def _pubsub_shardnumsub(session: Session, words: Words) -> Reply:
    channels = _channels(session)
    return [one for name in words for one in (name, channels.subscribers("ssubscribe", name))]


@session_command("pubsub|numpat", 2, "Count the patterns with subscribers", right=LISTEN)
async def _pubsub_numpat(session: Session, words: Words) -> Reply:
    return _channels(session).patterns()
