-- Converts arguments as the C functions of Lua do: a numeric string is a number, and a number is a string.
-- `place` and `name` are those of the argument and the function, for the error.
local error, type, tonumber, find, sub, getinfo = error, type, tonumber, string.find, string.sub, debug.getinfo
local own_source = getinfo(1, 'S').source
local checks = {}

-- Raises an error with the line of the script that has called the library, unless that call is very far up the stack.
function checks.fail(message)
  for level = 2, 50 do
    local frame = getinfo(level, 'S')
    if not frame then break end
    if frame.source ~= own_source and frame.what ~= 'tail' then error(message, level) end
  end
  error(message, 0)
end

function checks.refuse(place, name, reason)
  checks.fail('bad argument #' .. place .. " to '" .. name .. "' (" .. reason .. ')')
end

function checks.refuse_type(value, place, name, wanted)
  checks.refuse(place, name, wanted .. ' expected, got ' .. type(value))
end

function checks.number(value, place, name)
  return tonumber(value) or checks.refuse_type(value, place, name, 'number')
end

-- An integer of 64 bits. `default` stands for nil.
function checks.integer(value, place, name, default)
  if value == nil and default then return default end
  local number = checks.number(value, place, name)
  if not (number >= -2^63 and number < 2^63) then return -2^63 end
  return number - number % (number < 0 and -1 or 1)
end

-- An integer of which only 32 bits are kept.
function checks.int(value, place, name)
  local low = checks.integer(value, place, name) % 2^32
  return low < 2^31 and low or low - 2^32
end

-- A string, or nil for a value that is neither a string nor a number.
function checks.as_string(value)
  local kind = type(value)
  return kind == 'string' and value or kind == 'number' and value .. '' or nil
end

function checks.string(value, place, name)
  return checks.as_string(value) or checks.refuse_type(value, place, name, 'string')
end

-- A string of C, which ends at its first zero byte.
function checks.text(value, place, name)
  local text = checks.string(value, place, name)
  local zero = find(text, '\0', 1, true)
  return zero and sub(text, 1, zero - 1) or text
end

return checks
