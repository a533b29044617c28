-- Replaces the functions of the library table that can crash, write to a read-only table, or run for
-- long in C, where no hook is called. Returns `unpack`.
local common, hidden, READ_ONLY = ...
local concat, foreach, insert, remove, sort = table.concat, table.foreach, table.insert, table.remove, table.sort
local type, select, tonumber, rawget, rawset, unpack, min = type, select, tonumber, rawget, rawset, unpack, math.min
local find = string.find
local MOVES_MAX = 200000
local JOINED_MAX = 4096
local SORTED_MAX = 2048 -- the worst order takes quadratic time

-- Return an optional argument as C reads it, nil if it is no number.
local function integer(value, default)
    if value == nil then return default end
    value = tonumber(value)
    if not value or value % 1 == 0 and value < 2 ^ 31 and value >= -2 ^ 31 then return value end
    return common.to_int(value)
end

function table.insert(...)
    local list, position, value = ...
    if hidden[list] then error(READ_ONLY, 0) end
    if select('#', ...) ~= 3 or type(list) ~= 'table' then return insert(...) end
    position = integer(position)
    if not position or #list - position < MOVES_MAX then return insert(...) end
    for at = #list, position, -1 do rawset(list, at + 1, rawget(list, at)) end
    rawset(list, position, value)
end

function table.remove(...)
    local list, position = ...
    position = position and type(list) == 'table' and #list > MOVES_MAX and integer(position)
    if not position or position < 1 or position >= #list then return remove(...) end
    local value = rawget(list, position)
    for at = position, #list do rawset(list, at, rawget(list, at + 1)) end
    return value
end

function table.concat(...)
    local list, separator, first, last = ...
    if type(list) ~= 'table' or not first and not last and #list <= JOINED_MAX then return concat(...) end
    first, last = integer(first, 1), integer(last, #list)
    if not first or not last then return concat(...) end
    local parts = {}
    for at = first, last, JOINED_MAX do
        parts[#parts + 1] = concat(list, separator, at, min(last, at + JOINED_MAX - 1))
    end
    return concat(parts, separator)
end

function table.foreach(list, ...)
    return foreach(hidden[list] or list, ...)
end

local function is_less(first, second)
    return first < second
end

-- Return whether all elements are numbers, or all are short strings. C compares those one
-- piece at a time if they have zero bytes.
local function are_quick_to_compare(list)
    local kind = type(rawget(list, 1))
    if kind ~= 'number' and kind ~= 'string' or getmetatable(list) ~= nil then return false end
    for at = 1, #list do
        local value = list[at]
        if type(value) ~= kind or kind == 'string' and #value > 64 then return false end
    end
    return kind == 'number' or not find(concat(list), '\0', 1, true)
end

function table.sort(...)
    local list, compare = ...
    if compare ~= nil or type(list) ~= 'table' then return sort(...) end
    -- No string is larger than the heap, which bounds the time of a comparison.
    if #list * gcinfo() < 2 ^ 14 or #list <= SORTED_MAX and are_quick_to_compare(list) then
        return sort(list)
    end
    return sort(list, is_less)
end

-- Lua 5.1 crashes if the length of the range overflows an int.
return function(...)
    local list, first, last = ...
    if first and type(list) == 'table' and (integer(last, #list) or 0) - (integer(first) or 0) >= 2 ^ 31 - 1 then
        common.raise('too many results to unpack')
    end
    return unpack(...)
end
