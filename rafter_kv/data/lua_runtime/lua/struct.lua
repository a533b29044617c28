-- The library struct of Redis: numbers and strings in the layout of C, on a machine of 64 bits.
local common = ...
local raise, raise_argument = common.raise, common.raise_argument
local byte, char, find, sub, rep, format = string.byte, string.char, string.find, string.sub, string.rep, string.format
local floor, concat, unpack, tonumber, type = math.floor, table.concat, unpack, tonumber, type
local WORD = 4294967296
local INT_MAX = 2147483647
local SIZES = { b = 1, B = 1, h = 2, H = 2, l = 8, L = 8, T = 8, f = 4, d = 8, x = 1 }
local INTEGERS = '^[bBhHlLTiI]$'

-- Read a count at `at` in a format; return it, or `default` without one, and the next position.
local function count_at(layout, at, default)
    local _, last, digits = find(layout, '^(%d+)', at)
    if not last then return default, at end
    local count = tonumber(digits)
    if count > INT_MAX then raise('integral size overflow') end
    return count, last + 1
end

local function size_of(option, layout, at)
    if SIZES[option] then return SIZES[option], at end
    if option == 'c' then return count_at(layout, at, 1) end
    if option == 'i' or option == 'I' then
        local size
        size, at = count_at(layout, at, 4)
        if size > 32 then raise(format('integral size %d is larger than limit of %d', size, 32)) end
        return size, at
    end
    return 0, at
end

-- Iterate over a format: `take(option, size, padding, is_big)` returns by how much the position grows.
local function walk(name, layout, position, take)
    local at, is_big, alignment = 1, false, 1
    layout = sub(layout, 1, (find(layout, '%z') or 0) - 1)
    while at <= #layout do
        local option = sub(layout, at, at)
        local size
        size, at = size_of(option, layout, at + 1)
        local padding = 0
        if size > 0 and option ~= 'c' then
            -- In C, `size & (size - 1)` of sizes that are no powers of 2 is as odd as this.
            local aligned = size > alignment and alignment or size
            padding = common.padding(position, aligned)
        end
        if option == '>' then
            is_big = true
        elseif option == '<' then
            is_big = false
        elseif option == '!' then
            alignment, at = count_at(layout, at, 8)
            local power = alignment
            while power > 1 do power = power / 2 end
            if power ~= 1 then raise(format('alignment %d is not a power of 2', alignment)) end
        elseif find(option, INTEGERS) or find(option, '^[xfdcs]$') then
            position = position + padding + take(option, size, padding, is_big, position + padding)
        elseif option ~= ' ' and not (name == 'size' and find(option, '^%w')) then
            raise_argument(1, name, "invalid format option '" .. option .. "'")
        end
    end
    return position
end

-- The two's complement of a number as two words of 32 bits, as a cast to long leaves it.
local function words(number)
    number = number < 0 and -floor(-number) or floor(number)
    if number ~= number or number < -9223372036854775808 or number >= 18446744073709551616 then
        return number > 0 and 0 or 2147483648, 0
    end
    return floor(number / WORD) % WORD, number % WORD
end

local function integer_text(number, size, is_big)
    local high, low = words(number)
    local bytes = {}
    for place = 1, size do
        bytes[is_big and size + 1 - place or place] = char(low % 256)
        low = floor(low / 256) + high % 256 * 16777216
        high = floor(high / 256)
    end
    return concat(bytes)
end

local function integer_at(data, at, size, is_big, is_signed)
    local high, low = 0, 0
    for place = 0, size - 1 do
        local value = byte(data, is_big and at + place or at + size - 1 - place)
        high = (high * 256 + floor(low / 16777216)) % WORD
        low = low % 16777216 * 256 + value
    end
    if is_signed then
        if size == 8 or size > 8 then
            if high >= 2147483648 then high = high - WORD end
        elseif size > 4 then
            if high >= 2 ^ (8 * size - 33) then high = high - 2 ^ (8 * size - 32) end
        elseif size > 0 and low >= 2 ^ (8 * size - 1) then
            low = low - 2 ^ (8 * size)
        end
    end
    return high * WORD + low
end

return {
    pack = function(...)
        local layout = common.check_string(1, 'pack', ...)
        local arguments = { ... }
        local parts, place = {}, 1
        walk('pack', layout, 0, function(option, size, padding, is_big)
            parts[#parts + 1] = rep('\0', padding)
            if option == 'x' then
                parts[#parts + 1] = '\0'
                return 1
            end
            place = place + 1
            local value = arguments[place]
            if option == 'c' or option == 's' then
                value = common.check_string(place, 'pack', arguments[place])
                if size == 0 then size = #value end
                if #value < size then raise_argument(place + 1, 'pack', 'string too short') end
                parts[#parts + 1] = sub(value, 1, size)
                if option == 's' then
                    parts[#parts + 1] = '\0'
                    size = size + 1
                end
                return size
            end
            value = common.check_number(place, 'pack', arguments[place])
            if option == 'f' or option == 'd' then
                parts[#parts + 1] = common.pack_double(value, size, is_big)
            else
                parts[#parts + 1] = integer_text(value, size, is_big)
            end
            return size
        end)
        return concat(parts)
    end,
    unpack = function(...)
        local layout = common.check_string(1, 'unpack', ...)
        local data = common.check_string(2, 'unpack', select(2, ...))
        local _, _, first = ...
        first = first == nil and 1 or common.check_integer(3, 'unpack', first)
        if first < 1 then raise_argument(3, 'unpack', 'offset must be 1 or greater') end
        local results, count = {}, 0
        local function need(position, size)
            if size > #data or position > #data - size then raise_argument(2, 'unpack', 'data string too short') end
        end
        local last = walk('unpack', layout, first - 1, function(option, size, _, is_big, position)
            need(position, size)
            if option == 'x' then return size end
            local value
            if option == 'c' then
                if size == 0 then
                    size = results[count]
                    if count == 0 or type(size) ~= 'number' then raise("format 'c0' needs a previous size") end
                    count = count - 1
                    size = size < 0 and 2 ^ 64 or floor(size)
                    need(position, size)
                end
                value = sub(data, position + 1, position + size)
            elseif option == 's' then
                local stop = find(data, '%z', position + 1)
                if not stop then raise('unfinished string in data') end
                value, size = sub(data, position + 1, stop - 1), stop - position
            elseif option == 'f' or option == 'd' then
                value = common.unpack_double(sub(data, position + 1, position + size), is_big)
            else
                value = integer_at(data, position + 1, size, is_big, find(option, '%l') ~= nil)
            end
            count = count + 1
            results[count] = value
            return size
        end)
        results[count + 1] = last + 1
        return unpack(results, 1, count + 1)
    end,
    size = function(...)
        return walk('size', common.check_string(1, 'size', ...), 0, function(option, size)
            if option == 's' then raise_argument(1, 'size', "option 's' has no fixed size") end
            if option == 'c' and size == 0 then raise_argument(1, 'size', "option 'c0' has no fixed size") end
            return size
        end)
    end,
}
