"""The commands by which clients of Sentinels find a master and its replicas."""

from collections.abc import Mapping

from zkv.gateway.redis.commands.required_rights import ANY_USER
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, RedisError, Reply
from zkv.gateway.redis.server.sessions.registry import Words, session_command
from zkv.gateway.redis.server.sessions.session import Session
from zkv.gateway.redis.server.topology.modes import Address
from zkv.gateway.redis.server.topology.sentinel_mode import SentinelMode


def _sentinel(session: Session, name: bytes | None = None) -> SentinelMode:
    mode = session.mode
    if not isinstance(mode, SentinelMode):
        raise RedisError("ERR unknown command 'sentinel': use the address of `zkv gateway --sentinel`")
    if name is not None and name.decode("latin-1") not in mode.names:
        raise RedisError("ERR No such master with that name")
    return mode


def _entry(name: str, address: Address, flags: str, more: Mapping[str, object]) -> Reply:
    fields = {"name": name, "ip": address.host, "port": address.port, "runid": address.node_id, "flags": flags, **more}
    return {key.encode(): str(value).encode() for key, value in fields.items()}


def _master(mode: SentinelMode, name: str) -> Reply:
    more = {
        "role-reported": "master",
        "num-slaves": len(set(mode.others.values())),
        "num-other-sentinels": len(mode.others),
        "quorum": 1,
    }
    return _entry(name, mode.master, "master" if mode.is_current() else "s_down,o_down,master", more)


@session_command("role", 1, "Name the role: master or sentinel", right=ANY_USER)
async def _role(session: Session, words: Words) -> Reply:
    if isinstance(session.mode, SentinelMode):
        return [b"sentinel", [name.encode() for name in session.mode.names]]
    return [b"master", 0, []]


@session_command("sentinel|get-master-addr-by-name", 3, "Return the address of this gateway", right=ANY_USER)
async def _address(session: Session, words: Words) -> Reply:
    mode = _sentinel(session)
    if words[0].decode("latin-1") not in mode.names:
        return NULL_ARRAY
    if not mode.is_current():
        raise RedisError("MASTERDOWN zkv: this gateway does not reach the cluster; ask another Sentinel")
    return [mode.master.host.encode(), b"%d" % mode.master.port]


@session_command("sentinel|masters", 2, "Describe this gateway as the master of each name", right=ANY_USER)
async def _masters(session: Session, words: Words) -> Reply:
    mode = _sentinel(session)
    return [_master(mode, name) for name in mode.names]


@session_command("sentinel|master", 3, "Describe this gateway as the master", right=ANY_USER)
async def _one_master(session: Session, words: Words) -> Reply:
    return _master(_sentinel(session, words[0]), words[0].decode("latin-1"))


@session_command("sentinel|replicas", 3, "Describe the other gateways as replicas", right=ANY_USER)
@session_command("sentinel|slaves", 3, "Describe the other gateways as replicas", right=ANY_USER)
async def _replicas(session: Session, words: Words) -> Reply:
    mode = _sentinel(session, words[0])
    more = {"master-link-status": "ok", "master-host": mode.master.host, "master-port": mode.master.port}
    return [_entry(str(one), one, "slave", more) for one in dict.fromkeys(mode.others.values())]


@session_command("sentinel|sentinels", 3, "Describe the other Sentinels", right=ANY_USER)
async def _sentinels(session: Session, words: Words) -> Reply:
    return [_entry(one.node_id, one, "sentinel", {}) for one in _sentinel(session, words[0]).others]


@session_command("sentinel|myid", 2, "Name this Sentinel", right=ANY_USER)
async def _myid(session: Session, words: Words) -> Reply:
    return _sentinel(session).address.node_id.encode()
