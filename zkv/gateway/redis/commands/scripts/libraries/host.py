"""What the libraries of a Lua state need from Python."""

from hashlib import sha1
from typing import Any

from zkv.gateway.redis.commands.scripts.libraries.arguments import command_word
from zkv.gateway.redis.commands.scripts.libraries.bit_library import BitLibrary
from zkv.gateway.redis.commands.scripts.libraries.json_library import JsonLibrary
from zkv.gateway.redis.commands.scripts.libraries.message_pack_library import MessagePackLibrary
from zkv.gateway.redis.commands.scripts.libraries.state import LuaState
from zkv.gateway.redis.commands.scripts.libraries.struct_library import StructLibrary


def library_host(lupa: Any, lua: Any) -> dict[bytes, Any]:
    """The entries of the table `host` from which prelude.lua builds the libraries."""
    state = LuaState(lupa, lua, lua.eval("newproxy()"))
    json_settings: dict[str, Any] = {}
    return {
        b"sha1hex": lambda text: sha1(command_word(text)).hexdigest().encode(),
        b"null": state.null,
        b"cjson": _functions(JsonLibrary(state, json_settings)),
        b"reset_json": json_settings.clear,
        b"has_json_settings": lambda: bool(json_settings),
        b"cmsgpack": _functions(MessagePackLibrary(state)),
        b"bit": _functions(BitLibrary()),
        b"struct": _functions(StructLibrary()),
    }


def _functions(library: object) -> dict[bytes, Any]:
    return {name.encode(): getattr(library, name) for name in dir(library) if name[0] != "_"}
