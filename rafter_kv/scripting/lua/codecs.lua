-- Puts the fast paths of codecs.py in front of cjson and cmsgpack.
-- Returns the function that resets the settings of cjson.
local host, cjson, reset_settings, cmsgpack = ...
local type, gcinfo = type, gcinfo
local KB_MAX, MSGPACK_BYTES_MAX = host.BYTES_MAX / 1024, host.MSGPACK_BYTES_MAX

local unpack_fast, unpack_any = host.unpack_msgpack, cmsgpack.unpack
function cmsgpack.unpack(...)
    local data = ...
    local value = type(data) == 'string' and #data <= MSGPACK_BYTES_MAX and gcinfo() < KB_MAX and unpack_fast(data)
    if value then return value end
    return unpack_any(...)
end

return reset_settings
