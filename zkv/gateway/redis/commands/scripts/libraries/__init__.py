"""The tables of functions that scripts have besides `redis`: cjson, cmsgpack, bit and struct.

They are written in Lua, so a script's values stay in Lua and follow its rules. `checks.lua` converts their arguments.
`host` loads them, and has the work on single strings and numbers that Lua 5.1 cannot do, or does slowly.
Where C leaves a result undefined, as for a number that is too large for an integer, the result is that on x86-64.
"""
