-- The table `struct`: packs values into bytes. A format has one option for each value, and options for order and alignment.
local checks, helpers = ...
local tonumber, unpack, concat, min, modf, frexp = tonumber, unpack, table.concat, math.min, math.modf, math.frexp
local find, match, rep, sub = string.find, string.match, string.rep, string.sub
local fail, refuse = checks.fail, checks.refuse
local struct = {}

local SIZES = {b = 1, B = 1, h = 2, H = 2, i = 4, I = 4, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1, c = 1}
local IS_SIGNED = {b = true, h = true, i = true, l = true, B = false, H = false, I = false, L = false, T = false}
local DEFAULT_COUNTS = {c = 1, i = 4, I = 4, ['!'] = 8} -- of the options that a number can follow
local IS_CONTROL = {['<'] = true, ['>'] = true, ['!'] = true, [' '] = true}

local parsed = setmetatable({}, {__mode = 'v'}) -- by format

-- The options of a format, each as its letter, its size, the byte order, and the alignment that is in force.
-- The size is 0 if it depends on the value.
local function options(form)
  local found = parsed[form]
  if found then return found end
  local place, is_big_endian, alignment = 1, false, 1
  found = {}
  while place <= #form do
    local option = sub(form, place, place)
    local size = SIZES[option] or 0
    place = place + 1
    if DEFAULT_COUNTS[option] then
      local digits = match(form, '^%d*', place)
      place, size = place + #digits, tonumber(digits) or DEFAULT_COUNTS[option]
      if size >= 2^31 then fail('integral size overflow') end
      if option == '!' then
        if frexp(size) ~= 0.5 then fail('alignment ' .. size .. ' is not a power of 2') end
        alignment, size = size, 0
      elseif option ~= 'c' and size > 32 then
        fail('integral size ' .. size .. ' is above the maximum of 32')
      end
    elseif option == '<' or option == '>' then
      is_big_endian = option == '>'
    end
    found[#found + 1] = {option, size, is_big_endian, alignment}
  end
  parsed[form] = found
  return found
end

-- The number of bytes between `offset` and the value of an option.
local function padding(offset, option, size, alignment)
  if alignment == 1 or size == 0 or option == 'c' then return 0 end
  local mask = min(size, alignment) - 1
  return helpers.band(mask + 1 - helpers.band(offset, mask), mask)
end

local function refuse_option(option, name) refuse(1, name, "invalid format option '" .. option .. "'") end

local function packed(option, size, is_big_endian, value, place)
  if option == 'c' or option == 's' then
    local text = checks.string(value, place, 'pack')
    if #text < size then refuse(place, 'pack', 'string too short') end
    return option == 's' and text .. '\0' or size == 0 and text or sub(text, 1, size)
  end
  if not SIZES[option] then refuse_option(option, 'pack') end
  local number = checks.number(value, place, 'pack')
  if IS_SIGNED[option] ~= nil then return helpers.integer_bytes(number, size, is_big_endian) end
  return helpers.float_bytes(1 / number == -1 / 0 and number == 0 and '-0' or number, size, is_big_endian)
end

function struct.pack(form, ...)
  local values, used, parts, length = {...}, 0, {}, 0
  for _, one in ipairs(options(checks.text(form, 1, 'pack'))) do
    local option, size, is_big_endian, alignment = unpack(one)
    if not IS_CONTROL[option] then
      local part, skipped = '\0', padding(length, option, size, alignment)
      if option ~= 'x' then
        used = used + 1
        part = packed(option, size, is_big_endian, values[used], used + 1)
      end
      parts[#parts + 1], length = skipped == 0 and part or rep('\0', skipped) .. part, length + skipped + #part
    end
  end
  return concat(parts)
end

-- Returns the values, and the position after them.
function struct.unpack(form, data, position)
  form, data = checks.text(form, 1, 'unpack'), checks.string(data, 2, 'unpack')
  position = checks.integer(position, 3, 'unpack', 1)
  if position == 0 then refuse(3, 'unpack', 'offset must be 1 or greater') end
  local values, count = {}, 0
  for _, one in ipairs(options(form)) do
    local option, size, is_big_endian, alignment = unpack(one)
    position = position + padding(position - 1, option, size, alignment)
    if option == 'c' and size == 0 then -- the value before is the size, and is not returned
      size = modf(tonumber(values[count]) or fail("format 'c0' needs a previous size"))
      count = count - 1
    end
    if not (position > 0 and size >= 0 and position + size <= #data + 1) then
      refuse(2, 'unpack', 'data string too short')
    end
    local value
    if option == 's' then
      size = (find(data, '\0', position, true) or fail('unfinished string in data')) - position + 1
      value = sub(data, position, position + size - 2)
    elseif option == 'c' then
      value = sub(data, position, position + size - 1)
    elseif option == 'f' or option == 'd' then
      value = helpers.float_of(sub(data, position, position + size - 1), is_big_endian)
    elseif IS_SIGNED[option] ~= nil then
      value = helpers.integer_of(sub(data, position, position + size - 1), is_big_endian, IS_SIGNED[option])
    elseif option ~= 'x' and not IS_CONTROL[option] then
      refuse_option(option, 'unpack')
    end
    if value then count, values[count + 1] = count + 1, value end
    position = position + size
  end
  values[count + 1] = position
  return unpack(values, 1, count + 1)
end

-- As in Redis, an unknown letter or digit counts nothing here.
function struct.size(form)
  local length = 0
  for _, one in ipairs(options(checks.text(form, 1, 'size'))) do
    local option, size, _, alignment = unpack(one)
    if option == 's' or option == 'c' and size == 0 then refuse(1, 'size', 'the format has no fixed size') end
    if not IS_CONTROL[option] and not find(option, '[0-9A-Za-z]') then refuse_option(option, 'size') end
    length = length + padding(length, option, size, alignment) + size
  end
  return length
end

return struct
