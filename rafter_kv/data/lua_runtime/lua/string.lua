-- Replaces the functions of the library string that can crash or run for long in C, where no hook is
-- called. Each still uses the C function for input on which that is certain to be fast.
local common, patterns = ...
local find, match, gmatch, gsub = string.find, string.match, string.gmatch, string.gsub
local rep, sub, concat, type, floor = string.rep, string.sub, table.concat, type, math.floor
local check_string, limits = common.check_string, patterns.limits
local CHUNK_BYTES = 2 ^ 20
local IS_BYTE = {}
for code = 0, 255 do IS_BYTE[string.char(code)] = true end

function string.find(...)
    local text, pattern, _, is_plain = ...
    if type(text) == 'string' then
        if not is_plain then
            if #text <= limits[pattern] then return find(...) end
        elseif IS_BYTE[pattern] then -- that takes a single memchr
            if #text <= 16 * CHUNK_BYTES then return find(...) end
        elseif type(pattern) == 'string' and #text * (1 + #pattern / 64) <= CHUNK_BYTES then
            return find(...)
        end
    end
    return patterns.find(...)
end

function string.match(...)
    local text, pattern = ...
    if type(text) == 'string' and #text <= limits[pattern] then return match(...) end
    return patterns.match(...)
end

function string.gmatch(...)
    local text, pattern = ...
    -- Here '^' is no anchor, which the limit assumes.
    if type(text) == 'string' and #text <= limits[pattern] and sub(pattern, 1, 1) ~= '^' then return gmatch(...) end
    return patterns.gmatch(...)
end
string.gfind = string.gmatch

function string.gsub(...)
    local text, pattern, replacement = ...
    if type(text) == 'string' and #text <= limits[pattern]
        and (type(replacement) ~= 'string' or (#text + 1) * #replacement <= patterns.REPLACED_BYTES_MAX) then
        return gsub(...)
    end
    return patterns.gsub(...)
end

function string.rep(...)
    local text = check_string(1, 'rep', ...)
    local count = common.check_number(2, 'rep', select(2, ...))
    if count >= 0 and (#text + 1) * count <= 4096 then return rep(text, count) end
    count = common.to_int(count)
    local result = ''
    while count > 0 do
        if count % 2 == 1 then result = result .. text end
        count = floor(count / 2)
        if count > 0 then text = text .. text end
    end
    return result
end

for _, name in next, { 'lower', 'upper', 'reverse' } do
    local convert = string[name]
    string[name] = function(...)
        local text = check_string(1, name, ...)
        if #text <= CHUNK_BYTES then return convert(text) end
        local parts = {}
        for first = 1, #text, CHUNK_BYTES do
            local last = first + CHUNK_BYTES - 1
            parts[#parts + 1] = convert(name == 'reverse' and sub(text, -last, -first) or sub(text, first, last))
        end
        return concat(parts)
    end
end
