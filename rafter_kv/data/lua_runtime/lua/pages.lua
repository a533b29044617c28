-- Passes tables to and from Python in pages of many values: a call costs as much as ten values.
-- `Tables` in tables.py writes pages, and `ReplyReader` in replies.py reads them.
local KB_MAX = ...
local select, unpack, gcinfo, getmetatable = select, unpack, gcinfo, getmetatable
local VALUES_MIN, VALUES_MAX = 4, 1024

local pages = {}

-- Tables grow by single assignments, as in Redis: their sizes decide what `#` and `next` return.
local function assign(into, offset, flat, first, last)
    offset = offset + 1 - first
    for at = first, last do into[offset + at] = flat[at] end
    return into
end

-- Add a page to the table `into`, or to a new one, and return that.
--
-- Of the `last` values of the page, the first `count` are the elements that follow `offset`; or keys
-- and values, if that is negative. A nested table is given as its number of values, negative for keys
-- and values, and these follow in the order of the tables. The page ends with the places of the tables.
function pages.fill(into, offset, count, last, ...)
    local flat = { ... }
    for index = select('#', ...), last + 1, -1 do
        local place = flat[index]
        local size = flat[place]
        if size <= 0 then
            local map = {}
            for at = last + size + 1, last, 2 do map[flat[at]] = flat[at + 1] end
            flat[place], last = map, last + size
        else
            local first = last - size + 1
            local a, b, c, d = flat[first], flat[first + 1], flat[first + 2], flat[first + 3]
            -- These constructors give the same sizes as assignments, in one step.
            if size < 2 or a == nil or b == nil then
                flat[place] = assign({}, 0, flat, first, last)
            elseif size < 4 or c == nil or d == nil then
                flat[place] = size == 2 and { a, b } or assign({ a, b }, 2, flat, first + 2, last)
            else
                flat[place] = assign({ a, b, c, d }, 4, flat, first + 4, last)
            end
            last = first - 1
        end
    end
    into = into or {}
    if offset >= 0 then return assign(into, offset, flat, 1, count) end
    for at = 1, count, 2 do into[flat[at]] = flat[at + 1] end
    return into
end

-- Return the position of the next page, and the values of a plain array from `first` on. The
-- array ends at the first nil. Return nothing for other tables, and if pages would be too short.
function pages.items(value, first)
    local fitting = KB_MAX / gcinfo() -- lupa copies each string, and each can be as large as the heap
    if first == 1 and (fitting < VALUES_MIN or getmetatable(value) ~= nil or value.err or value.ok
        or value.double or value.map or value.set or value.big_number or value.verbatim_string) then
        return
    end
    local last = first + (fitting < VALUES_MAX and fitting - fitting % 1 or VALUES_MAX)
    if last > #value then last = #value + 1 end
    return last + 1, unpack(value, first, last)
end

return pages
