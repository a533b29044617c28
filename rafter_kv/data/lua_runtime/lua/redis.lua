-- Adds to the table `redis` the functions that need no server.
local redis = ...
local select, type, byte, sub, find = select, type, string.byte, string.sub, string.find

local function wrong_arguments()
    return { err = 'ERR wrong number or type of arguments' }
end

function redis.status_reply(...)
    if select('#', ...) ~= 1 or type((...)) ~= 'string' then return wrong_arguments() end
    return { ok = (...) }
end

function redis.error_reply(...)
    if select('#', ...) ~= 1 or type((...)) ~= 'string' then return wrong_arguments() end
    local text = (...)
    if byte(text) == 45 then text = sub(text, 2) end
    if not find(text, ' ', 1, true) then text = 'ERR ' .. text end
    return { err = text }
end

function redis.replicate_commands() return true end
function redis.breakpoint() return false end
function redis.debug() end
