-- Puts a fast path in front of cmsgpack.pack, for maps and for arrays whose keys come in order. It leaves
-- unusual numbers and long strings to that function, and other tables as a whole.
local cmsgpack, concat_at_once, pack_short_double = ...
local pack_any, char, concat, frexp = cmsgpack.pack, string.char, table.concat, math.frexp
local type, select, next = type, select, next
local NESTING_MAX, KEYS_MAX = 16, 256
local PARTS_MAX = 2 ^ 18 -- that function needs fewer parts, and so less memory

local BYTES, STRING_HEADS = {}, {}
for code = 0, 255 do BYTES[code] = char(code) end
for length = 0, 31 do STRING_HEADS[length] = BYTES[0xA0 + length] end
local WORDS = { [true] = '\195', [false] = '\194' }

-- Return a type's byte and a number of 32 bits.
local function with_word(code, number)
    local low = number % 65536
    local high = (number - low) / 65536
    return char(code, (high - high % 256) / 256, high % 256, (low - low % 256) / 256, low % 256)
end

local function number_text(number)
    if number % 1 == 0 then
        if number < 0 or number >= 2 ^ 32 then return pack_any(number) end
        if number >= 65536 then return with_word(0xCE, number) end
        if number >= 256 then return char(0xCD, (number - number % 256) / 256, number % 256) end
        return number < 128 and BYTES[number] or char(0xCC, number)
    end
    local fraction, exponent = frexp(number < 0 and -number or number)
    fraction = fraction * 2 ^ 24
    if fraction % 1 ~= 0 or exponent < -125 then return pack_short_double(number) end
    return with_word(0xCA, (number < 0 and 2 ^ 31 or 0) + (exponent + 125) * 2 ^ 23 + fraction)
end

local function head_text(count, small, middle)
    if count <= 15 then return BYTES[small + count] end
    if count >= 65536 then return with_word(middle + 1, count) end
    return char(middle, (count - count % 256) / 256, count % 256)
end

-- The names of fields that were packed lately.
local packed_keys, key_count = {}, 0

local function pack_key(key)
    if type(key) ~= 'string' then return end
    if #key > 31 then return pack_any(key) end
    if key_count == KEYS_MAX then packed_keys, key_count = {}, 0 end
    packed_keys[key], key_count = STRING_HEADS[#key] .. key, key_count + 1
    return packed_keys[key]
end

-- Append a table after `parts[at]`, and return the last position; nothing if the table is unusual or large.
local function append(value, parts, at, level)
    local head, count, is_map = at + 1, 0, false
    at = head
    parts[head] = ''
    for key, item in next, value do
        if at > PARTS_MAX then return end
        count = count + 1
        if key ~= count or is_map then
            key = (is_map or count == 1) and (packed_keys[key] or pack_key(key))
            if not key then return end
            at, is_map = at + 1, true
            parts[at] = key
        end
        local kind = type(item)
        if kind == 'string' then
            local prefix = STRING_HEADS[#item] or #item < 256 and char(0xD9, #item)
            parts[at + 1] = prefix or pack_any(item)
            parts[at + 2] = prefix and item or ''
            at = at + 2
        elseif kind == 'table' then
            at = level + 1 < NESTING_MAX and append(item, parts, at, level + 1)
            if not at then return end
        else
            at = at + 1
            parts[at] = kind == 'number' and number_text(item) or WORDS[item] or '\192'
        end
    end
    parts[head] = is_map and head_text(count, 0x80, 0xDE) or head_text(count, 0x90, 0xDC)
    return at
end

function cmsgpack.pack(...)
    if select('#', ...) == 1 and type((...)) == 'table' then
        local parts = { nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil, nil }
        local count = append(..., parts, 0, 0)
        if count then return (count <= 4096 and concat_at_once or concat)(parts, '', 1, count) end
    end
    return pack_any(...)
end
