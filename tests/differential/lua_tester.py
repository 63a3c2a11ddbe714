"""Runs random calls of Lua's libraries on a server of the Redis protocol, and compares the results of two servers.

One script makes all calls of a seed. It describes each result with its type, all digits of numbers, and the entries of
tables in the order of `pairs`. It sorts them if a key is a table, which has an address, or a string of more than 31
bytes, of which Redis has another hash.
"""

from contextlib import closing
from random import Random

from tests.differential.lua_calls import call
from tests.differential.redis_servers import Client, Server, show

CALLS = 100  # of a seed

_SCRIPT = """
local function is_before(first, second) return redis.sha1hex(first) < redis.sha1hex(second) end -- in each locale
local function described(value)
  if value ~= value then return 'nan' end -- only some systems print its sign
  if type(value) == 'number' then return string.format('%.17g', value) end
  if type(value) == 'string' then return string.format('%q', value) end
  if type(value) ~= 'table' then return tostring(value) end
  local entries, is_unordered = {}, false
  for key, one in pairs(value) do
    entries[#entries + 1] = described(key) .. '=' .. described(one)
    is_unordered = is_unordered or type(key) == 'table' or type(key) == 'string' and #key > 31
  end
  if is_unordered then table.sort(entries, is_before) end
  return (getmetatable(value) and 'array' or '') .. '{' .. table.concat(entries, ' ') .. '}'
end
local function listed(is_done, ...)
  if not is_done then return 'error' end
  local values = {...}
  for place = 1, select('#', ...) do values[place] = described(values[place]) end
  return table.concat(values, ', ')
end
local function outcome(run) return listed(pcall(run)) end
local function code_of(reply) return type(reply) == 'table' and reply.err:match('^%u+') or reply end
"""


def calls(seed: int) -> list[str]:
    """The expressions of a seed."""
    rng = Random(seed)
    return [call(rng) for _ in range(CALLS)]


def transcript(server: Server, seed: int) -> list[str]:
    """The results of the calls of a seed."""
    outcomes = ",\n".join([f"outcome(function() return {one} end)" for one in calls(seed)])
    with closing(server.link(seed)) as link:
        reply = Client(link).ask("EVAL", f"{_SCRIPT} return {{{outcomes}}}", "0")
    assert reply.kind == "*", show(reply)
    return [show(one) for one in reply.value]


def difference(real: Server, own: Server, seed: int) -> str:
    """The shortest call with different results; empty if the seed has none."""
    results = zip(calls(seed), transcript(real, seed), transcript(own, seed), strict=True)
    found = [f"{one}\nRedis: {wanted}\nzkv:   {got}" for one, wanted, got in results if wanted != got]
    return min(found, key=len, default="")
