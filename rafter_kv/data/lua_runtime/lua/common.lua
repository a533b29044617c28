-- Argument checks and other helpers of the libraries. Each sandbox adds `check_order`.
--
-- Level 1 counts the instructions of the modules that it loads as steps of the script (see
-- legacy/sandbox.lua), so changes to these must keep the count.
local host, raise, null = ...
local type, select, tostring, tonumber = type, select, tostring, tonumber
local floor, ceil, format, sub = math.floor, math.ceil, string.format, string.sub

local common = { raise = raise, null = null, nan = tonumber('nan') or 0 / 0 }

function common.raise_argument(position, name, message)
    raise(format("bad argument #%d to '%s' (%s)", position, name, message))
end

function common.raise_type(position, name, expected, ...)
    local found = select('#', ...) == 0 and 'no value' or type((...))
    common.raise_argument(position, name, expected .. ' expected, got ' .. found)
end

function common.check_string(position, name, ...)
    local value = (...)
    if type(value) == 'string' then return value end
    if type(value) == 'number' then return tostring(value) end
    common.raise_type(position, name, 'string', ...)
end

function common.check_number(position, name, ...)
    local value = (...)
    if type(value) == 'number' then return value end
    local number = type(value) == 'string' and tonumber(value)
    if not number then common.raise_type(position, name, 'number', ...) end
    return number
end

function common.check_integer(position, name, ...)
    local number = common.check_number(position, name, ...)
    return number < 0 and ceil(number) or floor(number)
end

-- A number as C casts it to int.
function common.to_int(number)
    return (tonumber(format('%d', number)) % 2 ^ 32 + 2 ^ 31) % 2 ^ 32 - 2 ^ 31
end

function common.type_name(value)
    return type(value)
end

function common.hexadecimal(digits)
    local number = 0
    for at = 1, #digits do number = number * 16 + tonumber(sub(digits, at, at), 16) end
    return number
end

-- Bytes until a position is aligned: (size - (position & (size - 1))) & (size - 1).
-- Level 1 has no `host.padding`, so there other sizes than powers of 2 are an error.
function common.padding(position, size)
    if size <= 1 then return 0 end
    local power = 1
    while power < size do power = power * 2 end
    if power == size then return (size - position % size) % size end
    return host.padding(position, size) -- line 88
end

-- Numbers come to Python as integers where they have no fraction, which loses the sign of -0.
local function is_minus_zero(value)
    return value == 0 and 1 / value < 0
end

function common.pack_double(value, size, is_big)
    return host.pack_double(value, size, is_big, is_minus_zero(value))
end

function common.pack_short_double(value)
    return host.pack_short_double(value)
end

common.unpack_double = host.unpack_double

return common
