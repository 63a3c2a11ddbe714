-- The table `cjson`: JSON in which strings are bytes and an empty table is an object.
-- Returns the table, and a function that restores its default settings and says whether a script had changed one.
local checks, helpers, contents, read_only = ...
local next, rawget, select, setmetatable, tonumber, type = next, rawget, select, setmetatable, tonumber, type
local byte, find, format, gsub, match, sub = string.byte, string.find, string.format, string.gsub, string.match, string.sub
local concat, metatable_of, fail, quoted = table.concat, debug.getmetatable, checks.fail, helpers.quoted

-- Scripts build names from the text of null, so it must not have an address.
local null = newproxy(true)
getmetatable(null).__tostring = function() return 'userdata: (nil)' end
getmetatable(null).__metatable = false

local INT_MAX = 2^31 - 1
local ARRAY_MARK = read_only({__is_cjson_array = true}) -- in a metatable: the table is an array, also if it is empty
local DEFAULTS = {
  encode_max_depth = 1000, decode_max_depth = 1000, encode_number_precision = 14,
  encode_invalid_numbers = false, decode_invalid_numbers = true, decode_array_with_array_mt = false,
  encode_keep_buffer = true, -- has no effect on results
  converts_sparse = false,
  sparse_ratio = 2,   -- an array is sparse if it is so many times longer than its number of items,
  sparse_length = 10, -- and longer than this
}

-- Encoding -------------------------------------------------------------------------------------------------------------

local PLAIN, SPECIAL = '^[ !#-.0-[%]^-~\128-\255]*$', '[%z\1-\31"/\\\127]'
local ESCAPES = setmetatable({}, {__index = function(escapes, special)
  escapes[special] = sub(quoted(special), 2, -2)
  return escapes[special]
end})

local function number_text(number, settings)
  if number - number ~= 0 then
    local choice = settings.encode_invalid_numbers or fail('Cannot serialise number: must not be NaN or Inf')
    return choice == 'null' and 'null' or number ~= number and 'nan' or number > 0 and 'inf' or '-inf'
  end
  local digits = settings.encode_number_precision
  if digits == 14 and number % 1 == 0 and number > 0 and number < 1e14 then return format('%d', number) end -- quicker
  return format(digits == 14 and '%.14g' or '%.' .. digits .. 'g', number)
end

-- The length of a table as an array, or nil if it is an object.
local function array_length(items, settings)
  local metatable = metatable_of(items)
  if metatable and metatable.__is_cjson_array then return #items end
  local count, last = 0, 0
  for key in next, items do
    if type(key) ~= 'number' or key < 1 or key > INT_MAX or key % 1 ~= 0 then return nil end
    count, last = count + 1, key > last and key or last
  end
  local ratio = settings.sparse_ratio
  if ratio > 0 and last > count * ratio and last > settings.sparse_length then
    return not settings.converts_sparse and fail('Cannot serialise table: excessively sparse array') or nil
  end
  return last > 0 and last or nil
end

-- Appends `before` and a value to the `count` strings in `parts`, and returns their new number.
local function put(parts, count, before, value, depth, settings)
  local kind, text = type(value), nil
  if kind == 'string' then
    if #value < 64 then -- a call of Python pays only for a longer string
      if not find(value, PLAIN) then value = gsub(value, SPECIAL, ESCAPES) end
      parts[count + 1] = before .. '"' .. value .. '"'
      return count + 1
    end
    text = quoted(value)
  elseif kind == 'number' then
    text = number_text(value, settings)
  elseif kind == 'table' then
    value, depth = contents[value] or value, depth + 1
    if depth > settings.encode_max_depth then fail('Cannot serialise, excessive nesting (' .. depth .. ')') end
    local length, separator = array_length(value, settings), ''
    count = count + 1
    parts[count] = before .. (length and '[' or '{')
    if length then
      for place = 1, length do
        count, separator = put(parts, count, separator, rawget(value, place), depth, settings), ','
      end
    else
      for key, one in next, value do
        if type(key) == 'number' then
          key = number_text(key, settings)
        elseif type(key) ~= 'string' then
          fail('Cannot serialise ' .. type(key) .. ': table key must be a number or string')
        end
        count, separator = put(parts, put(parts, count, separator, key), ':', one, depth, settings), ','
      end
    end
    parts[count + 1] = length and ']' or '}'
    return count + 1
  elseif kind == 'boolean' then
    text = value and 'true' or 'false'
  else
    text = (value == nil or value == null) and 'null' or fail('Cannot serialise ' .. kind .. ': type not supported')
  end
  parts[count + 1], parts[count + 2] = before, text
  return count + 2
end

local function encode(value, settings)
  local parts = {}
  put(parts, 0, '', value, 0, settings)
  return concat(parts)
end

-- Decoding. No code of a script runs meanwhile, so the functions share these variables. ----------------------------------

local text, options
local masked -- the text without escaped quotes, or nil if it has no backslash
local escaped, escaped_count -- the values of the strings that have an escape, and how many of them were read

local QUOTE, COMMA, COLON, ARRAY, ARRAY_END, OBJECT, OBJECT_END, POINT = byte('",:[]{}.', 1, -1)
local IS_SPACE = {[9] = true, [10] = true, [13] = true, [32] = true}
local WORDS = {['true'] = true, ['false'] = false, null = null}

local function expected(what, place) fail('Expected ' .. what .. ' at character ' .. place .. ' of the JSON text') end

-- The first byte from `place` on that is no space, and its place.
local function token(place)
  local code = byte(text, place)
  if not IS_SPACE[code] then return code, place end
  place = match(text, '^[ \t\n\r]*()', place)
  return byte(text, place), place
end

local function read_string(place)
  local last = find(masked or text, '"', place + 1, true) or expected('the end of a string', #text + 1)
  local content = sub(text, place + 1, last - 1)
  if masked and find(content, '\\', 1, true) then
    escaped_count = escaped_count + 1
    content = escaped[escaped_count] or expected('a string with valid escapes', place)
  end
  return content, last + 1
end

-- Numbers have all forms of C, such as +1, 01, 0x1F and nan, unless a setting forbids them.
local function read_word(code, place)
  local word = match(text, '^[0-9a-z.A-Z+()_-]*', place)
  local value = WORDS[word]
  if value == nil then
    value = code ~= POINT and tonumber(word) or expected('a value', place)
    if not options.decode_invalid_numbers and (find(word, '^%-?[+iInN]') or find(word, '^%-?0[0-9xX]')) then
      expected('a number in the form of JSON', place)
    end
  end
  return value, place + #word
end

-- The value that begins with the byte `code` at `place`, and the place after it.
local function read(depth, code, place)
  if code == QUOTE then return read_string(place) end
  if code ~= ARRAY and code ~= OBJECT then return read_word(code, place) end
  if depth >= options.decode_max_depth then fail('Found too many nested data structures (' .. depth + 1 .. ')') end
  local items, key, last = {}, 0, code == ARRAY and ARRAY_END or OBJECT_END
  if code == ARRAY and options.decode_array_with_array_mt then setmetatable(items, ARRAY_MARK) end
  code, place = token(place + 1)
  if code == last then return items, place + 1 end
  while true do
    if last == ARRAY_END then
      key = key + 1
    else
      if code ~= QUOTE then expected('a key', place) end
      key, place = read_string(place)
      code, place = token(place)
      if code ~= COLON then expected('a colon', place) end
      code, place = token(place + 1)
    end
    items[key], place = read(depth + 1, code, place)
    code, place = token(place)
    if code == last then return items, place + 1 end
    if code ~= COMMA then expected('a comma or a closing bracket', place) end
    code, place = token(place + 1)
  end
end

local function decode(given, settings)
  text, options = checks.text(given, 1, 'decode'), settings
  if #text == 1 and type(given) == 'string' and #given > 1 then fail('The JSON text must not be UTF-16 or UTF-32') end
  masked = find(text, '\\', 1, true) and helpers.without_escaped_quotes(text)
  escaped, escaped_count = masked and helpers.escaped_strings(text), 0
  local value, place = read(0, token(1))
  if token(place) then expected('the end', place) end
  text, masked, escaped = nil, nil, nil
  return value
end

-- Settings -------------------------------------------------------------------------------------------------------------

local function between(lowest, highest)
  return function(value, place, name)
    local number = checks.int(value, place, name)
    if number >= lowest and number <= highest then return number end
    checks.refuse(place, name, 'expected integer between ' .. lowest .. ' and ' .. highest)
  end
end

local function switch(value, place, name)
  if type(value) == 'boolean' then return value end
  local word = checks.text(value, place, name)
  if word == 'null' and name == 'encode_invalid_numbers' then return word end
  if word ~= 'on' and word ~= 'off' then checks.refuse(place, name, "invalid option '" .. word .. "'") end
  return word == 'on'
end

local CONVERSIONS = { -- of the settings that have a function of the same name
  encode_max_depth = between(1, INT_MAX), decode_max_depth = between(1, INT_MAX), encode_number_precision = between(1, 14),
  encode_invalid_numbers = switch, decode_invalid_numbers = switch, decode_array_with_array_mt = switch,
  encode_keep_buffer = switch,
}
local size = between(0, INT_MAX)

local function at_most(count, name, ...)
  if select('#', ...) > count then checks.refuse(count + 1, name, 'found too many arguments') end
  return ...
end

-- A table `cjson` with its own settings, and the function that restores them.
local function new()
  local cjson, settings = {null = null, _NAME = 'cjson', _VERSION = '2.1.0'}, DEFAULTS

  local function setting(key, convert, value, place, name)
    if value ~= nil then
      if settings == DEFAULTS then settings = setmetatable({}, {__index = DEFAULTS}) end
      settings[key] = convert(value, place, name)
    end
    return settings[key]
  end

  for name, run in next, {encode = encode, decode = decode} do
    cjson[name] = function(...)
      if select('#', ...) ~= 1 then checks.refuse(1, name, 'expected 1 argument') end
      return run(..., settings)
    end
  end
  for name, convert in next, CONVERSIONS do
    cjson[name] = function(...) return setting(name, convert, at_most(1, name, ...), 1, name) end
  end
  function cjson.encode_sparse_array(...)
    local name = 'encode_sparse_array'
    local converts, ratio, length = at_most(3, name, ...)
    return setting('converts_sparse', switch, converts, 1, name), setting('sparse_ratio', size, ratio, 2, name),
      setting('sparse_length', size, length, 3, name)
  end
  function cjson.new() return (new()) end

  return cjson, function()
    local changed = settings
    settings = DEFAULTS
    if changed == DEFAULTS then return false end
    changed.encode_keep_buffer = nil
    return next(changed) ~= nil
  end
end

return new()
