-- The library cmsgpack of Redis (lua-cmsgpack 0.4.0): the same bytes for the same values.
local common = ...
local raise, check_order, null = common.raise, common.check_order, common.null
local char, byte, sub, concat, floor = string.char, string.byte, string.sub, table.concat, math.floor
local next, type, select, unpack = next, type, select, unpack
local huge = math.huge
local WORD = 4294967296
local NESTING_MAX = 16

-- The lowest `size` bytes of a whole number from 0 on, the highest first.
local function big_endian(number, size)
    if size == 1 then return char(number % 256) end
    if size == 2 then return char(floor(number / 256) % 256, number % 256) end
    local low = number % WORD
    local text = char(floor(low / 16777216), floor(low / 65536) % 256, floor(low / 256) % 256, low % 256)
    if size == 4 then return text end
    return big_endian(floor(number / WORD), 4) .. text
end

local function integer_text(number)
    if number >= 0 then
        if number <= 127 then return char(number) end
        if number <= 0xFF then return '\204' .. char(number) end
        if number <= 0xFFFF then return '\205' .. big_endian(number, 2) end
        if number < WORD then return '\206' .. big_endian(number, 4) end
        return '\207' .. big_endian(number, 8)
    end
    if number >= -32 then return char(256 + number) end
    if number >= -128 then return '\208' .. char(256 + number) end
    if number >= -32768 then return '\209' .. big_endian(65536 + number, 2) end
    if number >= -2147483648 then return '\210' .. big_endian(WORD + number, 4) end
    -- Exact also where 2^64 + number is not.
    local low = number % WORD
    return '\211' .. big_endian(floor(number / WORD) + WORD, 4) .. big_endian(low, 4)
end

local function length_text(length, small, small_max, middle)
    if length <= small_max then return char(small + length) end
    if length <= 0xFFFF then return char(middle) .. big_endian(length, 2) end
    return char(middle + 1) .. big_endian(length, 4)
end

-- The length of a table whose keys are 1 to n, and nil for any other.
local function array_length(value)
    local max, count = 0, 0
    for key in next, value do
        if type(key) ~= 'number' or key <= 0 or floor(key) ~= key or key > 2147483647 then return nil end
        if key > max then max = key end
        count = count + 1
    end
    return max == count and count or nil
end

local append

local function append_table(value, parts, at, level)
    local length = array_length(value)
    if length then
        parts[at] = length_text(length, 0x90, 15, 0xDC)
        for place = 1, length do at = append(value[place], parts, at + 1, level + 1) end
        return at
    end
    check_order(value)
    local count = 0
    for _ in next, value do count = count + 1 end
    parts[at] = length_text(count, 0x80, 15, 0xDE)
    for key, item in next, value do
        at = append(key, parts, at + 1, level + 1)
        at = append(item, parts, at + 1, level + 1)
    end
    return at
end

function append(value, parts, at, level)
    local kind = type(value)
    if kind == 'table' and level == NESTING_MAX then kind = 'nil' end
    if kind == 'string' then
        local length = #value
        if length < 32 then
            parts[at] = char(0xA0 + length) .. value
        elseif length <= 0xFF then
            parts[at] = '\217' .. char(length) .. value
        else
            parts[at] = length_text(length, 0, -1, 0xDA) .. value
        end
    elseif kind == 'number' then
        if value >= -9223372036854775808 and value < 9223372036854775808 and floor(value) == value then
            parts[at] = integer_text(value)
        else
            parts[at] = common.pack_short_double(value)
        end
    elseif kind == 'boolean' then
        parts[at] = value and '\195' or '\194'
    elseif kind == 'table' then
        return append_table(value, parts, at, level)
    else
        parts[at] = '\192'
    end
    return at
end

local function pack(...)
    local count = select('#', ...)
    if count == 0 then common.raise_argument(0, 'pack', 'MessagePack pack needs input.') end
    local parts, at = {}, 0
    for place = 1, count do at = append((select(place, ...)), parts, at + 1, 0) end
    return concat(parts)
end

-- Decoding. Each function takes the text and a position, and returns a value and the next position.

local function missing()
    return raise('Missing bytes in input.')
end

local function number_at(text, at, size)
    if at + size - 1 > #text then missing() end
    local number = 0
    for place = at, at + size - 1 do number = number * 256 + byte(text, place) end
    return number, at + size
end

local function signed_at(text, at, size)
    local number, following = number_at(text, at, size)
    if byte(text, at) >= 128 then number = number - 2 ^ (8 * size) end
    return number, following
end

local function long_at(text, at)
    if at + 7 > #text then missing() end
    local high, low = signed_at(text, at, 4), number_at(text, at + 4, 4)
    return high * WORD + low, at + 8
end

local function string_at(text, at, length)
    if at + length - 1 > #text then missing() end
    return sub(text, at, at + length - 1), at + length
end

local value_at

local function array_at(text, at, length)
    local result = {}
    for place = 1, length do result[place], at = value_at(text, at) end
    return result, at
end

local function map_at(text, at, length)
    local result = {}
    for _ = 1, length do
        local key, value
        key, at = value_at(text, at)
        value, at = value_at(text, at)
        if key == nil then error('table index is nil', 0) end
        if key ~= key then error('table index is NaN', 0) end
        result[key] = value
    end
    return result, at
end

local function double_at(size)
    return function(text, at)
        if at + size - 1 > #text then missing() end
        return common.unpack_double(sub(text, at, at + size - 1), true), at + size
    end
end

local function sized(read, size)
    return function(text, at)
        local length
        length, at = number_at(text, at, size)
        return read(text, at, length)
    end
end

local function constant(value)
    return function(_, at) return value, at end
end

local function fixed(read, size)
    return function(text, at) return read(text, at, size) end
end

local READERS = {
    [0xC0] = constant(nil), [0xC2] = constant(false), [0xC3] = constant(true),
    [0xCA] = double_at(4), [0xCB] = double_at(8),
    [0xCC] = fixed(number_at, 1), [0xCD] = fixed(number_at, 2), [0xCE] = fixed(number_at, 4), [0xCF] = long_at,
    [0xD0] = fixed(signed_at, 1), [0xD1] = fixed(signed_at, 2), [0xD2] = fixed(signed_at, 4), [0xD3] = long_at,
    [0xD9] = sized(string_at, 1), [0xDA] = sized(string_at, 2), [0xDB] = sized(string_at, 4),
    [0xDC] = sized(array_at, 2), [0xDD] = sized(array_at, 4),
    [0xDE] = sized(map_at, 2), [0xDF] = sized(map_at, 4),
}

function value_at(text, at)
    local first = byte(text, at)
    if not first then missing() end
    if first < 0x80 then return first, at + 1 end
    if first >= 0xE0 then return first - 256, at + 1 end
    if first >= 0xA0 and first < 0xC0 then return string_at(text, at + 1, first - 0xA0) end
    if first < 0x90 then return map_at(text, at + 1, first - 0x80) end
    if first < 0xA0 then return array_at(text, at + 1, first - 0x90) end
    local read = READERS[first]
    if not read then raise('Bad data format in input.') end
    return read(text, at + 1)
end

local function unpack_some(name, limit, offset, ...)
    local text = common.check_string(1, name, ...)
    local is_all = limit == 0 and offset == 0
    if offset < 0 or limit < 0 then
        raise('Invalid request to unpack with offset of ' .. offset .. ' and limit of ' .. #text .. '.')
    elseif offset > #text then
        raise('Start offset ' .. offset .. ' greater than input length ' .. #text .. '.')
    end
    if is_all then limit = huge end
    local results, count, at = {}, 0, offset + 1
    while at <= #text and count < limit do
        count = count + 1
        results[count], at = value_at(text, at)
    end
    if count > 7900 then
        raise('stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)')
    end
    if is_all then return unpack(results, 1, count) end
    return at > #text and -1 or at - 1, unpack(results, 1, count)
end

return {
    pack = pack,
    unpack = function(...) return unpack_some('unpack', 0, 0, ...) end,
    unpack_one = function(...)
        local _, offset = ...
        offset = offset == nil and 0 or common.check_integer(2, 'unpack_one', offset)
        return unpack_some('unpack_one', 1, offset, (...))
    end,
    unpack_limit = function(...)
        local _, _, offset = ...
        local limit = common.check_integer(2, 'unpack_limit', select(2, ...))
        offset = offset == nil and 0 or common.check_integer(3, 'unpack_limit', offset)
        return unpack_some('unpack_limit', limit, offset, (...))
    end,
    _NAME = 'cmsgpack',
    _VERSION = 'lua-cmsgpack 0.4.0',
    _COPYRIGHT = 'Copyright (C) 2012, Salvatore Sanfilippo',
    _DESCRIPTION = 'MessagePack C implementation for Lua',
}
