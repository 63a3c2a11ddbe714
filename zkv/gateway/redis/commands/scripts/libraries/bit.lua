-- The table `bit`: operations on integers of 32 bits. The results have a sign.
local checks, helpers = ...
local abs, floor, frexp, min = math.abs, math.floor, math.frexp, math.min
local select, format, sub, number = select, string.format, string.sub, checks.number
local bit = {}

-- An argument as 32 bits without a sign. The sum rounds it to the nearest integer, which is then in the last bits of the
-- double. An argument beyond 2^51 gives those bits too, although they are not its own.
local function bits(value, place, name)
  local sum = number(value, place, name) + (2^52 + 2^51)
  if sum >= 2^52 and sum < 2^53 then return sum % 2^32 end
  return sum - sum == 0 and abs((frexp(sum))) * 2^53 % 2^32 or 0
end

local function signed(whole) return whole < 2^31 and whole or whole - 2^32 end

function bit.tobit(value) return signed(bits(value, 1, 'tobit')) end
function bit.bnot(value) return signed(2^32 - 1 - bits(value, 1, 'bnot')) end

for _, name in ipairs({'band', 'bor', 'bxor'}) do
  local combine = helpers[name]
  bit[name] = function(...)
    local values = {...}
    local result = bits(values[1], 1, name)
    for place = 2, select('#', ...) do result = combine(result, bits(values[place], place, name)) end
    return signed(result)
  end
end

local function rotated(whole, factor) return whole * factor % 2^32 + floor(whole * factor / 2^32) end

for name, shift in pairs({
  lshift = function(whole, factor) return whole * factor % 2^32 end,
  rshift = function(whole, factor) return floor(whole / factor) end,
  arshift = function(whole, factor) return floor(signed(whole) / factor) end,
  rol = rotated,
  ror = function(whole, factor) return rotated(whole, 2^32 / factor) end,
}) do
  bit[name] = function(value, by) return signed(shift(bits(value, 1, name), 2^(bits(by, 2, name) % 32))) end
end

function bit.bswap(value)
  local whole, result = bits(value, 1, 'bswap'), 0
  for _ = 1, 4 do whole, result = floor(whole / 256), result * 256 + whole % 256 end
  return signed(result)
end

-- The last digits in base 16. A negative count asks for capital letters.
function bit.tohex(value, ...)
  local whole, count = bits(value, 1, 'tohex'), select('#', ...) == 0 and 8 or signed(bits(..., 2, 'tohex'))
  return sub(format(count < 0 and '%08X' or '%08x', whole), 9 - min(abs(count), 8))
end

return bit
