"""The commands that subscribe to channels, unsubscribe from them, and list them."""

from collections.abc import Sequence
from contextlib import suppress

from zkv.core.access.rules import Right
from zkv.errors import ZkvError
from zkv.gateway.redis.cluster.events.channel_names import databases_of
from zkv.gateway.redis.cluster.pubsub import KINDS, Channels
from zkv.gateway.redis.commands.flags import WHILE_SUBSCRIBED
from zkv.gateway.redis.commands.registry import check_channel, wrong_arity
from zkv.gateway.redis.commands.required_rights import ANY_USER, LISTEN
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import Glob, compile_glob
from zkv.gateway.redis.protocol.replies import Push, RedisError, Reply, above_limit, encode
from zkv.gateway.redis.protocol.time_slices import in_time_slices
from zkv.gateway.redis.server.sessions.registry import NO_REPLY, Handler, Words, session_command
from zkv.gateway.redis.server.sessions.session import Session


async def _current_channels(session: Session) -> Channels:
    """Report this gateway's subscriptions, and wait for all earlier messages. Then return the channels.

    Raises RedisError if that fails, or if the client may no longer listen.
    """
    try:
        await session.relay.report()
        await session.relay.catch_up()
    except ZkvError as error:
        raise error_reply(error.with_effect("none")) from error
    session.rights.require_channels(Right.READ)
    return session.subscriptions.channels


def _subscribe(kind: str) -> Handler:
    async def run(session: Session, words: Words) -> Reply:
        new = [name for name in dict.fromkeys(words) if name not in session.subscriptions.names[kind]]
        patterns = await _compiled(session, new) if kind == "psubscribe" else {}
        if kind != "psubscribe":
            check_channel(max(words, key=len))
        confirmations: list[Reply] = []
        session.subscriptions.channels.require_room(kind, new, session.subscriptions.size)
        session.subscriptions.reserve(new)
        with session.subscriptions.channels.expecting(kind, new):
            try:
                await _follow_events(session, kind, new)
                channels = await _current_channels(session)
                channels.add_patterns(patterns)
            except RedisError:
                session.subscriptions.cancel(new)
                raise
            for name in words:
                session.subscriptions.add(kind, name)
                confirmations.append(Push([kind.encode(), name, session.subscriptions.count(kind)]))
        _confirm(session, confirmations)
        return NO_REPLY

    return run


async def _follow_events(session: Session, kind: str, names: Sequence[bytes]) -> None:
    found = [databases_of(kind, name) for name in names]
    databases = dict.fromkeys([database for some in found for database in some])
    try:
        if databases and session.mode.name != "sentinel":
            await session.info.events.follow(databases, [some[0] for some in found if len(some) == 1])
    except ZkvError as error:
        raise error_reply(error.with_effect("none")) from error


async def _compiled(session: Session, patterns: Sequence[bytes]) -> dict[bytes, Glob]:
    """Compile patterns for new subscriptions. Raises RedisError if they exceed the limit of the connection."""
    compiled, cost = {}, sum(map(session.subscriptions.channels.cost_of, session.subscriptions.names["psubscribe"]))
    async for pattern in in_time_slices(patterns):
        compiled[pattern] = compile_glob(pattern)
        cost += compiled[pattern].cost
        if cost > limits.CONNECTION_PATTERNS_MAX:
            raise above_limit("the set of subscriptions of the connection", limits.CONNECTION_PATTERNS_MAX, "patterns")
    return compiled


def _confirm(session: Session, confirmations: Sequence[Reply]) -> None:
    if session.wire.is_open():
        session.wire.write(b"".join([encode(one, session.version) for one in confirmations]))


def _unsubscribe(kind: str) -> Handler:
    async def run(session: Session, words: Words) -> Reply:
        try:
            if session.subscriptions.names[kind]:
                await session.relay.catch_up()
        except ZkvError:  # the subscriber would miss messages that were published before
            session.is_closing = True
            return NO_REPLY
        names: Sequence[bytes | None] = words or list(session.subscriptions.names[kind]) or [None]
        confirmations: list[Reply] = []
        for name in names:
            if name is not None:
                session.subscriptions.remove(kind, name)
            word = kind.replace("subscribe", "unsubscribe").encode()
            confirmations.append(Push([word, name, session.subscriptions.count(kind)]))
        with suppress(ZkvError):  # the other gateways learn it later
            await session.relay.report()
        _confirm(session, confirmations)
        return NO_REPLY

    return run


for _kind, _what in zip(KINDS, ("channels", "the channels that match patterns", "shard channels"), strict=True):
    _begin = session_command(_kind, -2, f"Receive the messages of {_what}", right=LISTEN, flags=WHILE_SUBSCRIBED)
    _begin(_subscribe(_kind))
    _name = _kind.replace("subscribe", "unsubscribe")
    _end = session_command(_name, -1, f"Stop the messages of {_what}", right=ANY_USER, flags=WHILE_SUBSCRIBED)
    _end(_unsubscribe(_kind))


async def _names(session: Session, kind: str, words: Words) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("pubsub|channels" if kind == "subscribe" else "pubsub|shardchannels"))
    wanted = compile_glob(words[0] if words else b"*")
    names = (await _current_channels(session)).names(kind, everywhere=_is_whole(session))
    return [name async for name in in_time_slices(names) if wanted.fullmatch(name)]


async def _counts(session: Session, kind: str, names: Words) -> Reply:
    channels, is_whole = await _current_channels(session), _is_whole(session)
    return [one for name in names for one in (name, channels.subscribers(kind, name, everywhere=is_whole))]


def _is_whole(session: Session) -> bool:
    """Whether PUBSUB counts the subscribers of all gateways. In cluster mode it does not: clients add up the counts."""
    return session.mode.name != "cluster"


@session_command("pubsub|channels", -2, "List the channels with subscribers", right=LISTEN)
async def _pubsub_channels(session: Session, words: Words) -> Reply:
    return await _names(session, "subscribe", words)


@session_command("pubsub|shardchannels", -2, "List the shard channels with subscribers", right=LISTEN)
async def _pubsub_shardchannels(session: Session, words: Words) -> Reply:
    return await _names(session, "ssubscribe", words)


@session_command("pubsub|numsub", -2, "Count the subscribers of channels", right=LISTEN)
async def _pubsub_numsub(session: Session, words: Words) -> Reply:
    return await _counts(session, "subscribe", words)


@session_command("pubsub|shardnumsub", -2, "Count the subscribers of shard channels", right=LISTEN)
async def _pubsub_shardnumsub(session: Session, words: Words) -> Reply:
    return await _counts(session, "ssubscribe", words)


@session_command("pubsub|numpat", 2, "Count the patterns with subscribers", right=LISTEN)
async def _pubsub_numpat(session: Session, words: Words) -> Reply:
    return len((await _current_channels(session)).names("psubscribe", everywhere=_is_whole(session)))
