-- The library math with the random number generator of Redis (lrand48), seeded by the host.
-- Returns the library, and a function that makes it ask for a new seed.
local common, host = ...
local raise, floor, select = common.raise, math.floor, select

local low, middle, high
local function draw()
    if not low then
        local seed = host.seed()
        low, middle, high = 0x330E, seed % 65536, floor(seed / 65536)
    end
    -- x = (x * 0x5DEECE66D + 0xB) modulo 2^48, in words of 16 bits.
    local first = low * 0xE66D + 0xB
    local second = floor(first / 65536) + low * 0xDEEC + middle * 0xE66D
    high = (floor(second / 65536) + low * 5 + middle * 0xDEEC + high * 0xE66D) % 65536
    low, middle = first % 65536, second % 65536
    return high * 32768 + floor(middle / 2)
end

local library = {}
for name, value in next, math do library[name] = value end
function library.random(...)
    local fraction = draw() % 2147483647 / 2147483647
    local count = select('#', ...)
    if count == 0 then return fraction end
    local first, last = common.check_integer(1, 'random', ...), nil
    if count == 1 then
        if first < 1 then common.raise_argument(1, 'random', 'interval is empty') end
        return floor(fraction * first) + 1
    elseif count == 2 then
        last = common.check_integer(2, 'random', (select(2, ...)))
        if first > last then common.raise_argument(2, 'random', 'interval is empty') end
        return floor(fraction * (last - first + 1)) + first
    end
    raise('wrong number of arguments')
end
function library.randomseed(...)
    local seed = common.check_integer(1, 'randomseed', ...) % 4294967296
    low, middle, high = 0x330E, seed % 65536, floor(seed / 65536)
end

return library, function() low = nil end
