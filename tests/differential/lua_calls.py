"""Random calls of the functions of Lua's libraries, as expressions of Lua.

Most arguments suit their function. Some have another type, are missing, or are too many. The calls leave out what the
difference `lua-details` names: they unpack no binary data of MessagePack, and pack no keys of more than 31 bytes.
"""

import json
import struct
from collections.abc import Callable
from random import Random

import msgpack

Maker = Callable[[Random], str]

_LIMITS = [f"{sign}2^{bits}{step}" for sign in ("", "-") for bits in (5, 7, 8, 15, 16, 31, 32, 53, 62, 63, 64)
           for step in ("", "-1", "+1")]  # fmt: skip
_ODD_NUMBERS = ["0", "tonumber('-0')", "0.5", "-0.5", "1.5", "2.5", "0.1", "19.99", "1e14", "1e15", "1e23", "1e300",
                "-1e39", "5e-324", "2^-1022", "1e-7", "2^-149", "2^-150", "2^127", "2^128", "1/0", "-1/0",
                "tonumber('nan')"]  # fmt: skip
_NUMERIC_TEXTS = [b"12", b" 7 ", b"-3.9", b"0x10", b"1e2", b"+2", b".5", b"1_0", b"3\0", b"inf", b"nan", b"1e", b"2"]
_PIECES = [b"a", b"key", b" ", b"-", b"/", b'"', b"\\", b"\0", b"\t", b"\r\n", b"\x1f", b"\x7f", b"\xff", "é".encode(),
           b"[", b"]", b"^", b"%", b"~"]  # fmt: skip
_OTHERS = ["nil", "true", "false", "cjson.null", "tostring", "coroutine.create(function() end)", "{}"]
_JSON_WORDS = rb"""null true false nul True nan -nan NaN nan(1) inf -Infinity infinit +1 01 -01 0x1F 0x 1. .5 -.5 - 1e
    1E+2 -0 1e999 12345678901234567890 1_0 "\u00e9" "\ud83d\ude00" "\ud83d" "\udc80" "\ud83d\u0041" "\u12" "\u+123"
    "\x41" "\u0000" "\/\b\f" "\\" "\\\"" "\\ud800" "\U0041" 'a' [] {} [1,] {"a":1,"a":2} {1:2} {"a"} [[[1]]]""".split()
_OPTIONS = "b B h H l L T i I i1 I2 i3 I7 i8 I9 i16 i0 f d s c c0 c3 x < > ! !2 !4".split()  # noqa: SIM905
_ODD_OPTIONS = [" ", "!3", "!0", "i33", "c99999999999", "b2", "z", "=", "\0"]
_BINARY_TYPES = bytes.maketrans(b"\xc4\xc5\xc6", b"\xc1\xc7\xd4")


def call(rng: Random) -> str:
    """An expression that calls a random function."""
    name = rng.choice([*_FUNCTIONS, *_FREQUENT * 5])
    if name == "struct.pack":
        return _struct_pack(rng)
    if name == "settings":
        return _with_settings(rng)
    text = f"{name}({_arguments(rng, _FUNCTIONS[name])})"
    if name.startswith("math."):
        return f"(function() math.randomseed(1) return {{{text}}}, math.random() end)()"
    return f"code_of({text})" if name == "redis.pcall" else text


def _arguments(rng: Random, makers: list[Maker]) -> str:
    arguments = [_any(rng) if rng.random() < 0.12 and make is not _command else make(rng) for make in makers]
    chance = rng.random()
    if chance < 0.1:
        del arguments[rng.randint(0, len(arguments)) :]
    elif chance < 0.15:
        arguments.append(_any(rng))
    return ", ".join(arguments)


def _literal(data: bytes) -> str:
    return "'" + "".join([chr(one) if 32 <= one < 127 and one not in b"'\\" else f"\\{one:03}" for one in data]) + "'"


def _one_of(*texts: str) -> Maker:
    return lambda rng: rng.choice(texts)


def _number(rng: Random) -> str:
    any_double = struct.unpack("d", struct.pack("Q", rng.randrange(0x7FF << 52)))[0]
    decimal = round(rng.uniform(-1, 1) * 10 ** rng.randint(-5, 22), rng.randint(0, 12))
    whole = rng.randint(-(2**33), 2**33) >> rng.randrange(33)
    return str(rng.choice([rng.choice(_LIMITS), rng.choice(_ODD_NUMBERS), any_double, decimal, whole, whole]))


def _small(rng: Random) -> str:
    return rng.choice(["{}", "{}", "{}", "'{}'", "{}.7"]).format(
        rng.choice([-9, -1, 0, 0, 1, 1, 2, 2, 3, 4, 8, 14, 33])
    )


def _bytes(rng: Random) -> bytes:
    return b"".join(rng.choices(_PIECES, k=rng.randrange(6))) * rng.choice([1, 1, 1, 1, 1, 16, 100])


def _string(rng: Random) -> str:
    return _literal(rng.choice(_NUMERIC_TEXTS) if rng.random() < 0.3 else _bytes(rng))


def _table(rng: Random, depth: int = 0) -> str:
    size = rng.choice([1, 2, 3, 4, 17 if depth == 0 else 0])
    names = [_literal(_bytes(rng)[:31]) for _ in range(size)]
    keys = rng.choice([[], [], names, names, ["1", "2", "3", "5", "11", "40"], ["1", "0", "-1", "1.5", "true", "'a'"]])
    items = [(f"[{rng.choice(keys)}] = " if keys else "") + _any(rng, depth + 1) for _ in range(size)]
    text = "{" + ", ".join(items) + "}"
    if rng.random() < 0.05:
        return f"setmetatable({text}, {{{rng.choice(['__index = tostring', '__is_cjson_array = true'])}}})"
    return "{" * 16 + text + "}" * 16 if rng.random() < 0.03 else text


def _any(rng: Random, depth: int = 0) -> str:
    if rng.random() < 0.3 - 0.1 * depth:
        return _table(rng, depth)
    return rng.choice([_number, _small, _string, _string, _one_of(*_OTHERS[: 4 if depth else None])])(rng)


def _data(rng: Random, depth: int = 0) -> object:
    """A value of Python for JSON or MessagePack."""
    if rng.random() < 0.7 - 0.3 * depth:
        items = [_data(rng, depth + 1) for _ in range(rng.choice([0, 1, 2, 3, 5, 17]))]
        return items if rng.random() < 0.5 else {_bytes(rng)[:15].decode("latin-1"): one for one in items}
    whole = rng.randrange(-(2**63), 2**64) >> rng.choice([0, 8, 32, 33, 48, 49, 56, 57, 60])
    return rng.choice([None, True, False, whole, whole, rng.uniform(-9, 9), _bytes(rng).decode("latin-1")])


def _damaged(rng: Random, data: bytes, pieces: list[bytes]) -> bytes:
    if rng.random() < 0.7:
        return data
    place = rng.randint(0, len(data))
    return data[:place] + rng.choice([b"", *pieces]) + data[place + rng.choice([0, 1, len(data)]) :]


def _json(rng: Random) -> str:
    if rng.random() < 0.5:
        text = rng.choice([b"%b", b" [%b]\n", b'{"a" :\t%b,"b":1}']) % rng.choice(_JSON_WORDS)
    else:
        text = json.dumps(_data(rng), ensure_ascii=rng.random() < 0.5, indent=rng.choice([None, 1])).encode()
    return _literal(_damaged(rng, text, [*_PIECES, b",", b":", b"}", b"1"]))


def _packed(rng: Random) -> str:
    values = [_data(rng) for _ in range(rng.choice([0, 1, 1, 1, 2, 3]))]
    data = b"".join([msgpack.packb(one, use_single_float=rng.random() < 0.3) for one in values])
    return _literal(_damaged(rng, data, [rng.randbytes(2), b"\x81", b"\xdd", b"\xdb"]).translate(_BINARY_TYPES))


def _options(rng: Random) -> list[str]:
    return [rng.choice(_ODD_OPTIONS if rng.random() < 0.04 else _OPTIONS) for _ in range(rng.randrange(6))]


def _format(rng: Random) -> str:
    return _literal("".join(_options(rng)).encode())


def _record(rng: Random) -> str:
    return _literal(bytes(rng.choices([0, 0, 1, 2, 49, 63, 127, 128, 255], k=rng.choice([3, 60, 90, 90]))))


def _struct_pack(rng: Random) -> str:
    options = _options(rng)
    makers: list[Maker] = [_string if one[0] in "sc" else _number for one in options if one[0] not in "x<>! "]
    return f"struct.pack({_arguments(rng, [_one_of(_literal(''.join(options).encode())), *makers])})"


def _with_settings(rng: Random) -> str:
    """Redis keeps the settings of the global table for later scripts, so these are those of a new one."""
    name = rng.choice(list(_SETTINGS))
    setting = f"{{json.{name}({_arguments(rng, _SETTINGS[name])})}}"
    use = f"decode({_json(rng)})" if name.startswith("decode") else f"encode({rng.choice([_table, _number])(rng)})"
    return f"(function(json) return {setting}, outcome(function() return json.{use} end) end)(cjson.new())"


_command = _one_of("'ECHO'")
_switch = _one_of("true", "false", "'on'", "'off'", "'null'")
_SETTINGS: dict[str, list[Maker]] = {
    **{name: [_small] for name in ("encode_max_depth", "decode_max_depth", "encode_number_precision")},
    **{name: [_switch] for name in ("encode_invalid_numbers", "decode_invalid_numbers", "encode_keep_buffer")},
    "decode_array_with_array_mt": [_switch],
    "encode_sparse_array": [_switch, _small, _small],
}
_FUNCTIONS: dict[str, list[Maker]] = {
    "cjson.encode": [lambda rng: rng.choice([_table, _any])(rng)],
    "cjson.decode": [_json],
    "cmsgpack.pack": [_table, _any],
    "cmsgpack.unpack": [_packed],
    "cmsgpack.unpack_one": [_packed, _small],
    "cmsgpack.unpack_limit": [_packed, _small, _small],
    "struct.unpack": [_format, _record, _small],
    "struct.size": [_format],
    **{f"bit.{name}": [_number] for name in ("tobit", "bnot", "bswap")},
    **{f"bit.{name}": [_number, _number, _number] for name in ("band", "bor", "bxor")},
    **{f"bit.{name}": [_number, _small] for name in ("lshift", "rshift", "arshift", "rol", "ror", "tohex")},
    **{f"redis.{name}": [_command, _number] for name in ("call", "pcall", "acl_check_cmd")},
    **{f"redis.{name}": [_string] for name in ("sha1hex", "status_reply", "error_reply")},
    **{f"redis.{name}": [_small] for name in ("setresp", "set_repl")},
    "redis.log": [_one_of("-1", "-0.5", "0", "'1'", "1.9", "4"), _string],
    "redis.replicate_commands": [],
    "math.randomseed": [_number],
    "math.random": [_small, _one_of("40", "'99.5'", "2^20")],
}
_FREQUENT = ["cjson.encode", "cjson.decode", "cmsgpack.pack", "cmsgpack.unpack", "struct.pack", "struct.unpack",
             "settings", "redis.call"]  # fmt: skip
