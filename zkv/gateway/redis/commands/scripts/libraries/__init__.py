"""The tables of functions that scripts have besides `redis`: cjson, cmsgpack, bit and struct."""
