"""What scripts see, compared with the replies of a Redis server."""

import pytest

VALUES = [
    # cjson
    ("cjson.encode({1, 'a', true, cjson.null})", b'[1,"a",true,null]'),
    ("cjson.encode({a = {}})", b'{"a":{}}'),
    ("cjson.encode({nil, 1})", b"[null,1]"),
    ("cjson.encode({0.1, 1e20, 123456789012345678})", b"[0.1,1e+20,1.2345678901235e+17]"),
    ("cjson.encode('/\\n\\0\\127\\255')", b'"\\/\\n\\u0000\\u007f\xff"'),
    ('cjson.decode(\'{"a":[null,2.5,"\\\\u00e9"]}\').a[3]', "é".encode()),
    ("cjson.encode(('/\\n\\0\\127\\255'):rep(20))", b'"' + b"\\/\\n\\u0000\\u007f\xff" * 20 + b'"'),
    ("cjson.decode('[null]')[1] == cjson.null", 1),
    ("cjson.encode({[1] = 1, [100] = 1})", "excessively sparse array"),
    ("{cjson.decode('[1')}", "user_script:1: Expected a comma or a closing bracket at character 3"),
    ("select(2, pcall(cjson.decode, {}))", b"bad argument #1 to 'decode' (string expected, got table)"),
    ("{tostring(cjson.null), type(cjson.null), type(cjson.encode)}", [b"userdata: (nil)", b"userdata", b"function"]),
    ("{cjson.decode(12), cjson.decode('\"a\\tb\"')}", [12, b"a\tb"]),
    ("table.concat(cjson.decode('[nan, +1, 01, 0x10, -0, -Infinity]'), ' ')", b"nan 1 1 16 -0 -inf"),
    (r"""cjson.decode([[{"a\\": "\"\ud83d\ude00"}]])['a\\']""", '"\U0001f600'.encode()),
    (r"""cjson.decode([["\udc80"]])""", "valid escapes"),
    ("#cjson.encode(cjson.decode(('['):rep(1000) .. (']'):rep(1000)))", 2_000),
    ("cjson.decode(('['):rep(1001) .. (']'):rep(1001))", "too many nested"),
    ("cjson.encode({[1798002050828] = 1})", b'{"1798002050828":1}'),
    ("{cjson.new().encode_number_precision('3'), cjson.encode_number_precision()}", [3, 14]),
    ("cjson.decode_array_with_array_mt(true) and cjson.encode(cjson.decode('[[],{}]'))", b"[[],{}]"),
    # cmsgpack
    ("cmsgpack.pack({})", b"\x90"),
    ("cmsgpack.pack({a = 1}, 'x', 2 ^ 40)", b"\x81\xa1a\x01\xa1x\xcf\x00\x00\x01\x00\x00\x00\x00\x00"),
    ("cmsgpack.unpack('\\146\\192\\161x')[1] == nil", 1),
    ("cmsgpack.unpack('\\146\\192\\161x')[2]", b"x"),
    ("{cmsgpack.unpack_limit(cmsgpack.pack(1, 2, 3), 2)}", [2, 1, 2]),
    ("{cmsgpack.unpack_one(cmsgpack.pack(1, 2, 3), 2)}", [-1, 3]),
    ("cmsgpack.unpack(1)", 49),
    ("cmsgpack.unpack('\\207' .. ('\\255'):rep(8))", -1),
    ("cmsgpack.unpack('\\220\\0\\20' .. ('\\207' .. ('\\255'):rep(8)):rep(20))", [-1] * 20),
    ("cmsgpack.unpack('\\220\\0\\50' .. ('\\199\\0\\1'):rep(50))", "Bad data format"),
    ("cmsgpack.unpack('\\220\\0\\50' .. ('\\214\\255time'):rep(50))", "Bad data format"),
    ("cmsgpack.unpack(cmsgpack.pack({[true] = 1, [1] = 2, text = ('x'):rep(200)}))[true]", 1),
    ("#cmsgpack.unpack(cmsgpack.pack(cjson.decode('[' .. ('\"a\",'):rep(69999) .. '1]')))", 70_000),
    ("cmsgpack.unpack('\\146\\1')", "Missing bytes"),
    # bit and struct
    ("{struct.unpack('dLc0', struct.pack('dLc0', '12', '2', 42))}", [12, b"42", 19]),
    ("{struct.pack('>!4bi', 1, 2), struct.size('!bd')}", [b"\x01\0\0\0\0\0\0\x02", 16]),
    ("bit.band('0x10', {})", "bad argument #2 to 'band' (number expected, got table)"),
    ("{bit.band(-1, 255), bit.bor(1, 2), bit.bxor(5, 1), bit.bnot(0), bit.lshift(1, 31)}", [255, 3, 4, -1, -(2**31)]),
    ("{bit.rol(1, 33), bit.ror(1, 1), bit.bswap(1), bit.arshift(-16, 2)}", [2, -(2**31), 16_777_216, -4]),
    ("bit.tohex(255, -4)", b"00FF"),
    ("struct.pack('>I2<i2bsc2', 1, -2, 3, 'ab', 'cde')", b"\x00\x01\xfe\xff\x03ab\x00cd"),
    ("{struct.unpack('>Hc0d', struct.pack('>Hc0d', 2, 'ab', 1.5))}", [b"ab", 1, 13]),
    ("struct.size('>I4I8')", 12),
    ("struct.unpack('I4', 'a')", "data string too short"),
    # numbers, and the replies of commands
    ("redis.call('ECHO', 1798002050828 * 4096)", b"7364616400191488"),
    ("redis.call('ECHO', 1e20)", b"1e+20"),
    ("redis.call('ECHO', 0.1)", b"0.1"),
    ("redis.call('ECHO', -19.99)", b"-19.99"),
    ("redis.call('ECHO', 0.1 + 0.2)", b"0.30000000000000004"),
    ("redis.call('ECHO', 1e-7)", b"1e-7"),
    ("redis.call('ECHO', 2 ^ 63)", b"9223372036854776000"),
    ("redis.call('ECHO', 1e23)", b"99999999999999990000000"),
    ("redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')", [b"m", b"1.5"]),
    ("redis.call('SCAN', 0, 'MATCH', 'z*', 'TYPE', 'zset')", [b"0", [b"z"]]),
    ("redis.call('RPUSH', 'l', unpack(cjson.decode('[' .. ('1,'):rep(7996) .. '1]')))", 7_997),
    ("redis.call('ECHO', nil)", "must be strings or integers"),
    ("redis.call('CLUSTER', 'RESET')", "not allowed from script"),
    # the environment
    ("(function() for name, value in pairs(redis) do if value == redis.call then return name end end end)()", b"call"),
    ("{rawget(_G, 'cjson') == cjson, rawget(_G, 'none') == nil, next(bit) ~= nil}", [1, 1, 1]),
    ("{pairs(nil)}", "user_script:1: bad argument #1 to 'pairs' (table expected, got nil)"),
    ("loadstring('return x')()", "nonexistent global variable 'x'"),
    ("loadstring(string.char(27) .. 'Lua') == nil", 1),
    ("loadstring('redis = 1')()", "readonly table"),
    ("loadstring('string.rep = 1')()", "readonly table"),
    ("cjson.encode.__self__", "attempt to index"),
]


@pytest.mark.parametrize(("expression", "expected"), VALUES)
def test_an_expression_has_the_value_that_it_has_in_redis(redis, expression, expected):
    redis("ZADD", "z", 1.5, "m")
    reply = redis("EVAL", f"return {expression}", 1, "z")
    assert expected in reply if isinstance(expected, str) else reply == expected


def test_binary_data_of_message_pack_is_a_string_as_in_release_0_3_0(redis):
    assert redis("EVAL", r"return cmsgpack.unpack('\145\196\1a')", 0) == [b"a"]


def test_an_error_stands_for_the_deep_levels_of_a_result(redis):
    reply, levels = redis("EVAL", "local t = {} t[1] = t return t", 0), 0
    while isinstance(reply, list):
        reply, levels = reply[0], levels + 1
    assert (levels, str(reply)) == (101, "ERR reached lua stack limit")


def test_a_script_sees_version_2_of_the_protocol_until_it_asks_for_another(redis):
    redis("HELLO", 3)
    redis("ZADD", "z", 1.5, "m")
    assert redis("EVAL", "return redis.call('ZRANGE', 'z', 0, -1, 'WITHSCORES')", 0) == [b"m", b"1.5"]
    assert redis("EVAL", "redis.setresp(3); return redis.call('ZSCORE', 'z', 'm')", 0) == 1.5
    assert redis("EVAL", "redis.setresp(3); return redis.call('GET', 'none') == nil", 0) == 1
    assert redis("EVAL", "return redis.call('GET', 'none') == false", 0) == 1
