-- The library bit of Redis (Lua BitOp 1.0.2): operations on 32 bits.
local common = ...
local frexp, floor, select, type, tonumber = math.frexp, math.floor, select, type, tonumber
local WORD = 4294967296

-- By 16 * a + b, what two numbers of four bits become.
local AND, OR, XOR = {}, {}, {}
for a = 0, 15 do
    for b = 0, 15 do
        local both, either, weight = 0, 0, 1
        local x, y = a, b
        for _ = 1, 4 do
            if x % 2 + y % 2 == 2 then both = both + weight end
            if x % 2 + y % 2 >= 1 then either = either + weight end
            x, y, weight = floor(x / 2), floor(y / 2), 2 * weight
        end
        AND[16 * a + b], OR[16 * a + b], XOR[16 * a + b] = both, either, either - both
    end
end

-- The bits of argument `place`: the number, rounded, modulo 2^32, as adding 2^52 + 2^51 leaves it.
local function bits(name, place, ...)
    local value = select(place, ...)
    local number = tonumber(value)
    if not number or type(value) == 'boolean' then
        common.raise_type(place, name, 'number', select(place, ...))
    end
    local mantissa = frexp(number + 6755399441055744)
    if mantissa ~= mantissa or mantissa == 1 / 0 or mantissa == -1 / 0 then return 0 end
    return (mantissa < 0 and -mantissa or mantissa) * 9007199254740992 % WORD
end

local function signed(word)
    return word >= 2147483648 and word - WORD or word
end

local function combine(name, results)
    return function(...)
        local word = bits(name, 1, ...)
        for place = 2, select('#', ...) do
            local other, result, weight = bits(name, place, ...), 0, 1
            for _ = 1, 8 do
                local low, other_low = word % 16, other % 16
                result = result + results[16 * low + other_low] * weight
                word, other, weight = (word - low) / 16, (other - other_low) / 16, 16 * weight
            end
            word = result
        end
        return signed(word)
    end
end

local function shift(name, move)
    return function(...)
        return signed(move(bits(name, 1, ...), bits(name, 2, ...) % 32))
    end
end

local function rotate(word, count)
    local high = floor(word / 2 ^ (32 - count))
    return word * 2 ^ count % WORD + high
end

return {
    tobit = function(...) return signed(bits('tobit', 1, ...)) end,
    bnot = function(...) return signed(WORD - 1 - bits('bnot', 1, ...)) end,
    band = combine('band', AND),
    bor = combine('bor', OR),
    bxor = combine('bxor', XOR),
    lshift = shift('lshift', function(word, count) return word * 2 ^ count % WORD end),
    rshift = shift('rshift', function(word, count) return floor(word / 2 ^ count) end),
    arshift = shift('arshift', function(word, count) return floor(signed(word) / 2 ^ count) % WORD end),
    rol = shift('rol', rotate),
    ror = shift('ror', function(word, count) return rotate(word, (32 - count) % 32) end),
    bswap = function(...)
        local word = bits('bswap', 1, ...)
        local result = 0
        for _ = 1, 4 do
            result, word = result * 256 + word % 256, floor(word / 256)
        end
        return signed(result)
    end,
    tohex = function(...)
        local word = bits('tohex', 1, ...)
        local digits = select('#', ...) < 2 and 8 or signed(bits('tohex', 2, ...))
        local text = string.format(digits < 0 and '%08X' or '%08x', word)
        digits = math.min(8, math.abs(digits))
        return digits == 0 and '' or text:sub(-digits)
    end,
}
