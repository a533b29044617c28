-- The library cjson of Redis (lua-cjson 2.1.0): the same text for the same table, the same errors.
local common, fast_find = ...
local raise, null = common.raise, common.null
local find, sub, byte, char, format = fast_find or string.find, string.sub, string.byte, string.char, string.format
local gsub, concat, floor, huge = string.gsub, table.concat, math.floor, math.huge
local next, type, tonumber, select, rawget = next, type, tonumber, select, rawget

local ESCAPES = { ['"'] = '\\"', ['\\'] = '\\\\', ['/'] = '\\/', ['\b'] = '\\b', ['\t'] = '\\t',
    ['\n'] = '\\n', ['\f'] = '\\f', ['\r'] = '\\r', ['\127'] = '\\u007f' }
for code = 0, 31 do
    local letter = char(code)
    ESCAPES[letter] = ESCAPES[letter] or format('\\u%04x', code)
end
local ESCAPED = '[%c"\\/]'
local CHOICES = { off = 0, on = 1, null = 2 }
local INT_MAX = 2147483647
local UNESCAPED = { ['"'] = '"', ['\\'] = '\\', ['/'] = '/', b = '\b', t = '\t', n = '\n', f = '\f', r = '\r' }
local TOKENS = { ['{'] = 'T_OBJ_BEGIN', ['}'] = 'T_OBJ_END', ['['] = 'T_ARR_BEGIN', [']'] = 'T_ARR_END',
    [','] = 'T_COMMA', [':'] = 'T_COLON' }

local function utf8(code)
    if code <= 0x7F then return char(code) end
    if code <= 0x7FF then return char(0xC0 + floor(code / 64), 0x80 + code % 64) end
    if code <= 0xFFFF then
        return char(0xE0 + floor(code / 4096), 0x80 + floor(code / 64) % 64, 0x80 + code % 64)
    end
    return char(0xF0 + floor(code / 262144), 0x80 + floor(code / 4096) % 64,
        0x80 + floor(code / 64) % 64, 0x80 + code % 64)
end

local function new()
    local DEFAULTS = { sparse_convert = 0, sparse_ratio = 2, sparse_safe = 10, encode_depth = 1000,
        decode_depth = 1000, encode_invalid = 0, decode_invalid = 1, precision = 14, keep_buffer = 1 }
    local config, number_format, is_changed = {}, '%.14g', false
    local function reset()
        for name, value in next, DEFAULTS do config[name] = value end
        number_format, is_changed = '%.14g', false
    end
    reset()

    local function refuse(value, reason)
        raise('Cannot serialise ' .. common.type_name(value) .. ': ' .. reason)
    end

    local function number_text(value)
        if value ~= value or value == huge or value == -huge then
            if config.encode_invalid == 0 then refuse(value, 'must not be NaN or Inf') end
            if config.encode_invalid == 2 then return 'null' end
            if value ~= value then return 'nan' end
        end
        return format(number_format, value)
    end

    local function array_length(value)
        local max, items = 0, 0
        for key in next, value do
            if type(key) ~= 'number' or key < 1 or floor(key) ~= key then return -1 end
            if key > max then max = key end
            items = items + 1
        end
        if config.sparse_ratio > 0 and max > items * config.sparse_ratio and max > config.sparse_safe then
            if config.sparse_convert == 0 then refuse(value, 'excessively sparse array') end
            return -1
        end
        return max
    end

    local append

    local function append_table(value, parts, at, depth)
        depth = depth + 1
        if depth > config.encode_depth then
            raise('Cannot serialise, excessive nesting (' .. depth .. ')')
        end
        local length = array_length(value)
        if length > 0 then
            parts[at] = '['
            for place = 1, length do
                if place > 1 then
                    at = at + 1
                    parts[at] = ','
                end
                at = append(rawget(value, place), parts, at + 1, depth)
            end
            parts[at + 1] = ']'
            return at + 1
        end
        for key in next, value do
            if type(key) ~= 'string' and type(key) ~= 'number' then
                refuse(key, 'table key must be a number or string')
            end
        end
        parts[at] = '{'
        local is_first = true
        for key, item in next, value do
            if not is_first then
                at = at + 1
                parts[at] = ','
            end
            is_first = false
            at = at + 1
            local text = type(key) == 'number' and number_text(key) or gsub(key, ESCAPED, ESCAPES)
            parts[at] = '"' .. text .. '":'
            at = append(item, parts, at + 1, depth)
        end
        parts[at + 1] = '}'
        return at + 1
    end

    function append(value, parts, at, depth)
        local kind = type(value)
        if kind == 'string' then
            parts[at] = '"' .. gsub(value, ESCAPED, ESCAPES) .. '"'
        elseif kind == 'number' then
            parts[at] = number_text(value)
        elseif kind == 'boolean' then
            parts[at] = value and 'true' or 'false'
        elseif kind == 'table' then
            return append_table(value, parts, at, depth)
        elseif value == nil or value == null then
            parts[at] = 'null'
        else
            refuse(value, 'type not supported')
        end
        return at
    end

    local function encode(...)
        if select('#', ...) ~= 1 then common.raise_argument(1, 'encode', 'expected 1 argument') end
        local parts = {}
        append((...), parts, 1, 0)
        return concat(parts)
    end

    -- Decoding. A token is its name, its value, where it begins, and where the next one may begin.

    local function string_token(text, start)
        local at = start + 1
        local stop = find(text, '["\\%z]', at)
        if stop and byte(text, stop) == 34 then return 'T_STRING', sub(text, at, stop - 1), start, stop + 1 end
        local parts, count = {}, 0
        while true do
            stop = find(text, '["\\%z]', at)
            if not stop or byte(text, stop) == 0 then
                return 'T_ERROR', 'unexpected end of string', stop or #text + 1
            end
            count = count + 1
            parts[count] = sub(text, at, stop - 1)
            if byte(text, stop) == 34 then return 'T_STRING', concat(parts), start, stop + 1 end
            local letter = sub(text, stop + 1, stop + 1)
            count = count + 1
            if letter == 'u' then
                local _, last, digits = find(text, '^(%x%x%x%x)', stop + 2)
                local code = digits and tonumber(digits, 16)
                if code and code >= 0xD800 and code <= 0xDFFF then
                    local _, low_last, low = find(text, '^\\u(%x%x%x%x)', last + 1)
                    low = low and tonumber(low, 16)
                    if code < 0xDC00 and low and low >= 0xDC00 and low <= 0xDFFF then
                        code, last = (code - 0xD800) * 1024 + low - 0xDC00 + 0x10000, low_last
                    else
                        code = nil
                    end
                end
                if not code then return 'T_ERROR', 'invalid unicode escape code', stop end
                parts[count] = utf8(code)
                at = last + 1
            else
                parts[count] = UNESCAPED[letter]
                if not parts[count] then return 'T_ERROR', 'invalid escape code', stop end
                at = stop + 2
            end
        end
    end

    local function is_invalid_number(text, at)
        return find(text, '^%+', at) or find(text, '^%-?0[xX%d]', at)
            or find(text, '^%-?[iI][nN][fF]', at) or find(text, '^%-?[nN][aA][nN]', at)
    end

    local function number_token(text, start)
        local _, last, digits = find(text, '^[+-]?0[xX](%x+)', start)
        if last then
            local value = common.hexadecimal(digits)
            return 'T_NUMBER', byte(text, start) == 45 and -value or value, start, last + 1
        end
        _, last = find(text, '^[+-]?%d+%.?%d*', start)
        if not last then _, last = find(text, '^[+-]?%.%d+', start) end
        if last then
            local _, exponent_last = find(text, '^[eE][+-]?%d+', last + 1)
            last = exponent_last or last
            return 'T_NUMBER', tonumber(sub(text, start, last)), start, last + 1
        end
        local is_negative = byte(text, start) == 45
        _, last = find(text, '^[+-]?[iI][nN][fF][iI][nN][iI][tT][yY]', start)
        if not last then _, last = find(text, '^[+-]?[iI][nN][fF]', start) end
        if last then return 'T_NUMBER', is_negative and -huge or huge, start, last + 1 end
        _, last = find(text, '^[+-]?[nN][aA][nN]', start)
        if last then return 'T_NUMBER', is_negative and -common.nan or common.nan, start, last + 1 end
        return 'T_ERROR', 'invalid number', start
    end

    local function next_token(text, at)
        local start = find(text, '[^ \t\n\r]', at)
        if not start then return 'T_END', nil, #text + 1 end
        local letter = sub(text, start, start)
        if letter == '"' then return string_token(text, start) end
        if TOKENS[letter] then return TOKENS[letter], nil, start, start + 1 end
        if find(letter, '[-%d]') then
            if config.decode_invalid == 0 and is_invalid_number(text, start) then
                return 'T_ERROR', 'invalid number', start
            end
            return number_token(text, start)
        end
        if letter == '\0' then return 'T_END', nil, start end
        if sub(text, start, start + 3) == 'true' then return 'T_BOOLEAN', true, start, start + 4 end
        if sub(text, start, start + 4) == 'false' then return 'T_BOOLEAN', false, start, start + 5 end
        if sub(text, start, start + 3) == 'null' then return 'T_NULL', null, start, start + 4 end
        if find(letter, '[fiInNt+]') and config.decode_invalid ~= 0 and is_invalid_number(text, start) then
            return number_token(text, start)
        end
        return 'T_ERROR', 'invalid token', start
    end

    local function refuse_token(expected, kind, value, start)
        raise(format('Expected %s but found %s at character %d', expected, kind == 'T_ERROR' and value or kind, start))
    end

    local process

    local function descend(depth, at)
        if depth > config.decode_depth then
            raise(format('Found too many nested data structures (%d) at character %d', depth, at - 1))
        end
    end

    local function read_object(text, at, depth)
        descend(depth, at)
        local result = {}
        local kind, value, start, following = next_token(text, at)
        if kind == 'T_OBJ_END' then return result, following end
        while true do
            if kind ~= 'T_STRING' then refuse_token('object key string', kind, value, start) end
            local key = value
            kind, value, start, following = next_token(text, following)
            if kind ~= 'T_COLON' then refuse_token('colon', kind, value, start) end
            kind, value, start, following = next_token(text, following)
            result[key], following = process(text, depth, kind, value, start, following)
            kind, value, start, following = next_token(text, following)
            if kind == 'T_OBJ_END' then return result, following end
            if kind ~= 'T_COMMA' then refuse_token('comma or object end', kind, value, start) end
            kind, value, start, following = next_token(text, following)
        end
    end

    local function read_array(text, at, depth)
        descend(depth, at)
        local result = {}
        local kind, value, start, following = next_token(text, at)
        if kind == 'T_ARR_END' then return result, following end
        local place = 1
        while true do
            result[place], following = process(text, depth, kind, value, start, following)
            place = place + 1
            kind, value, start, following = next_token(text, following)
            if kind == 'T_ARR_END' then return result, following end
            if kind ~= 'T_COMMA' then refuse_token('comma or array end', kind, value, start) end
            kind, value, start, following = next_token(text, following)
        end
    end

    function process(text, depth, kind, value, start, following)
        if kind == 'T_STRING' or kind == 'T_NUMBER' or kind == 'T_BOOLEAN' or kind == 'T_NULL' then
            return value, following
        end
        if kind == 'T_OBJ_BEGIN' then return read_object(text, following, depth + 1) end
        if kind == 'T_ARR_BEGIN' then return read_array(text, following, depth + 1) end
        return refuse_token('value', kind, value, start)
    end

    local function decode(...)
        if select('#', ...) ~= 1 then common.raise_argument(1, 'decode', 'expected 1 argument') end
        local text = common.check_string(1, 'decode', ...)
        if #text >= 2 and (byte(text, 1) == 0 or byte(text, 2) == 0) then
            raise('JSON parser does not support UTF-16 or UTF-32')
        end
        local kind, value, start, following = next_token(text, 1)
        local result
        result, following = process(text, 0, kind, value, start, following)
        kind, value, start = next_token(text, following)
        if kind ~= 'T_END' then refuse_token('the end', kind, value, start) end
        return result
    end

    -- Settings. Each script begins with the first ones.

    local function check_count(max, name, ...)
        if select('#', ...) > max then common.raise_argument(max + 1, name, 'found too many arguments') end
    end

    local function integer(setting, place, name, min, max, value)
        if value ~= nil then
            value = common.check_integer(place, name, value)
            if value < min or value > max then
                common.raise_argument(1, name, format('expected integer between %.0f and %.0f', min, max))
            end
            config[setting], is_changed = value, true
        end
        return config[setting]
    end

    local function choice(setting, name, has_null, value)
        if value ~= nil then
            local number = value == true and 1 or value == false and 0 or CHOICES[value]
            if not number or number == 2 and not has_null then
                common.raise_argument(1, name, "invalid option '" .. common.check_string(1, name, value) .. "'")
            end
            config[setting], is_changed = number, true
        end
        if config[setting] == 2 then return 'null' end
        return config[setting] == 1
    end

    local library = {
        encode = encode,
        decode = decode,
        new = function() return (new()) end,
        null = null,
        _NAME = 'cjson',
        _VERSION = '2.1.0',
    }

    function library.encode_sparse_array(...)
        check_count(3, 'encode_sparse_array', ...)
        local convert, ratio, safe = ...
        return choice('sparse_convert', 'encode_sparse_array', false, convert),
            integer('sparse_ratio', 2, 'encode_sparse_array', 0, INT_MAX, ratio),
            integer('sparse_safe', 3, 'encode_sparse_array', 0, INT_MAX, safe)
    end

    function library.encode_max_depth(...)
        check_count(1, 'encode_max_depth', ...)
        return (integer('encode_depth', 1, 'encode_max_depth', 1, INT_MAX, (...)))
    end

    function library.decode_max_depth(...)
        check_count(1, 'decode_max_depth', ...)
        return (integer('decode_depth', 1, 'decode_max_depth', 1, INT_MAX, (...)))
    end

    function library.encode_number_precision(...)
        check_count(1, 'encode_number_precision', ...)
        local precision = integer('precision', 1, 'encode_number_precision', 1, 14, (...))
        number_format = '%.' .. precision .. 'g'
        return precision
    end

    function library.encode_keep_buffer(...)
        check_count(1, 'encode_keep_buffer', ...)
        return (choice('keep_buffer', 'encode_keep_buffer', false, (...)))
    end

    function library.encode_invalid_numbers(...)
        check_count(1, 'encode_invalid_numbers', ...)
        return (choice('encode_invalid', 'encode_invalid_numbers', true, (...)))
    end

    function library.decode_invalid_numbers(...)
        check_count(1, 'decode_invalid_numbers', ...)
        return (choice('decode_invalid', 'decode_invalid_numbers', false, (...)))
    end

    return library, function()
        if is_changed then reset() end
    end
end

return new()
