-- The table `cmsgpack`: MessagePack in which strings are raw bytes and an empty table is an array.
local checks, helpers, contents = ...
local next, select, type, unpack, concat, frexp = next, select, type, unpack, table.concat, math.frexp
local byte, char, sub = string.byte, string.char, string.sub
local fail, integer_bytes, float_bytes, float_of = checks.fail, helpers.integer_bytes, helpers.float_bytes, helpers.float_of
local cmsgpack = {_NAME = 'cmsgpack', _VERSION = 'lua-cmsgpack 0.4.0'}

local LEVELS = 16 -- a deeper table is packed as nil, so a table can contain itself
local LONG_BYTES = 100 -- a table of more bytes is unpacked sooner by the C code of the package msgpack
local BYTES = {}
for code = 0, 255 do BYTES[code] = char(code) end

-- Packing --------------------------------------------------------------------------------------------------------------

-- The type `code` and a number of 2 bytes, or the next type and a number of 4 bytes.
local function wide(code, number)
  if number < 2^16 then return char(code, number / 2^8, number % 2^8) end
  return char(code + 1, number / 2^24, number / 2^16 % 2^8, number / 2^8 % 2^8, number % 2^8)
end

-- Whether a float of 4 bytes holds the number exactly.
local function is_single(number)
  if number - number ~= 0 then return number == number end
  local fraction, exponent = frexp(number)
  return exponent <= 128 and fraction * 2^24 % 1 == 0 and number * 2^149 % 1 == 0
end

local function packed_number(number)
  if number % 1 ~= 0 or number >= 2^63 or number < -2^63 then
    return is_single(number) and '\202' .. float_bytes(number, 4, true) or '\203' .. float_bytes(number, 8, true)
  end
  if number >= -32 and number < 128 then return BYTES[number % 2^8] end
  if number >= 2^32 or number < -2^31 then return (number > 0 and '\207' or '\211') .. integer_bytes(number, 8, true) end
  if number > 0 then return number < 2^8 and char(0xCC, number) or wide(0xCD, number) end
  return number >= -2^7 and char(0xD0, number % 2^8) or wide(0xD1, number % (number >= -2^15 and 2^16 or 2^32))
end

-- Appends to the `count` strings in `parts`, and returns their new number.
local function put(parts, count, value, level)
  local kind = type(value)
  count = count + 1
  if kind == 'string' then
    local size = #value
    parts[count] = size < 32 and BYTES[0xA0 + size] or size < 2^8 and char(0xD9, size) or wide(0xDA, size)
    count = count + 1
    parts[count] = value
  elseif kind == 'number' then
    parts[count] = packed_number(value)
  elseif kind == 'table' and level < LEVELS then
    value, level = contents[value] or value, level + 1
    local size, last = 0, 0 -- the highest index, or false if a key is no index
    for key in next, value do
      size = size + 1
      last = last and type(key) == 'number' and key >= 1 and key % 1 == 0 and (key > last and key or last)
    end
    if last == size then
      parts[count] = size < 16 and BYTES[0x90 + size] or wide(0xDC, size)
      for place = 1, size do count = put(parts, count, value[place], level) end
    else
      parts[count] = size < 16 and BYTES[0x80 + size] or wide(0xDE, size)
      for key, one in next, value do count = put(parts, put(parts, count, key, level), one, level) end
    end
  else
    parts[count] = value == true and '\195' or value == false and '\194' or '\192'
  end
  return count
end

function cmsgpack.pack(...)
  local values, given, parts, count = {...}, select('#', ...), {}, 0
  if given == 0 then checks.refuse(1, 'pack', 'value expected') end
  for place = 1, given do count = put(parts, count, values[place], 0) end
  return concat(parts)
end

-- Unpacking ------------------------------------------------------------------------------------------------------------

-- The types after which a number follows, with its size. Redis lacks those of binary data, which are strings here.
local SIZES, KINDS = {}, {}
for kind, sizes in next, {
  string = {[0xC4] = 1, [0xC5] = 2, [0xC6] = 4, [0xD9] = 1, [0xDA] = 2, [0xDB] = 4},
  float = {[0xCA] = 4, [0xCB] = 8},
  unsigned = {[0xCC] = 1, [0xCD] = 2, [0xCE] = 4},
  signed = {[0xD0] = 1, [0xD1] = 2, [0xD2] = 4, [0xD3] = 8, [0xCF] = 8}, -- as in Redis, 2^64 - 1 becomes -1
  array = {[0xDC] = 2, [0xDD] = 4},
  map = {[0xDE] = 2, [0xDF] = 4},
} do
  for code, size in next, sizes do SIZES[code], KINDS[code] = size, kind end
end

local function missing() fail('Missing bytes in input.') end

-- The value at `place`, and the place after it.
local function read(data, place)
  local code, kind, number = byte(data, place) or missing(), nil, nil
  place = place + 1
  if code < 0x80 then return code, place
  elseif code < 0x90 then kind, number = 'map', code - 0x80
  elseif code < 0xA0 then kind, number = 'array', code - 0x90
  elseif code < 0xC0 then kind, number = 'string', code - 0xA0
  elseif code >= 0xE0 then return code - 256, place
  elseif code == 0xC0 then return nil, place
  elseif code == 0xC2 or code == 0xC3 then return code == 0xC3, place
  else
    local size = SIZES[code] or fail('Bad data format in input.')
    local last = place + size - 1
    if last > #data then missing() end
    kind = KINDS[code]
    if kind == 'float' then return float_of(sub(data, place, last), true), last + 1 end
    local a, b, c, d, e, f, g, h = byte(data, place, last)
    if kind == 'signed' and a >= 128 then a = a - 256 end
    number = d and a * 2^24 + b * 2^16 + c * 2^8 + d or b and a * 2^8 + b or a
    if h then number = number * 2^32 + (e * 2^24 + f * 2^16 + g * 2^8 + h) end
    place = last + 1
  end
  if kind == 'string' then
    if place + number - 1 > #data then missing() end
    return sub(data, place, place + number - 1), place + number
  elseif kind == 'array' then
    local items = {}
    for index = 1, number do items[index], place = read(data, place) end
    return items, place
  elseif kind == 'map' then
    local items, key = {}, nil
    for _ = 1, number do
      key, place = read(data, place)
      if key == nil or key ~= key then fail('the key of a map is nil or NaN') end
      items[key], place = read(data, place)
    end
    return items, place
  end
  return number, place
end

-- The next offset or -1, and at most `limit` values. If limit and offset are 0: all values, and no offset.
local function unpacked(data, limit, offset, name)
  data = checks.string(data, 1, name)
  if limit < 0 or offset < 0 then fail('The offset and the limit must not be negative.') end
  if offset > #data then fail('The offset is beyond the end of the input.') end
  local is_all, values, count, place = limit == 0 and offset == 0, {}, 0, offset + 1
  while place <= #data and (is_all or count < limit) do
    count = count + 1
    values[count], place = read(data, place)
  end
  if is_all then return unpack(values, 1, count) end
  return place > #data and -1 or place - 1, unpack(values, 1, count)
end

function cmsgpack.unpack(data)
  local items = type(data) == 'string' and #data > LONG_BYTES and helpers.plain_table(data)
  if items then return items end
  return unpacked(data, 0, 0, 'unpack')
end

function cmsgpack.unpack_one(data, offset)
  return unpacked(data, 1, checks.integer(offset, 2, 'unpack_one', 0), 'unpack_one')
end

function cmsgpack.unpack_limit(data, limit, offset)
  local name = 'unpack_limit'
  return unpacked(data, checks.integer(limit, 2, name), checks.integer(offset, 3, name, 0), name)
end

return cmsgpack
