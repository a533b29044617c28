-- What a script sees: the globals of Redis, none of which it can change. Loaded once by each runtime,
-- under the name "=[C]", since all in here takes the place of what is written in C in Redis.
--
-- All replicas must get the same, so nothing shows an address in memory: neither `tostring`, nor the
-- order of a table whose keys have one. Memory is collected between scripts only (see run).
--
-- The instructions of this file count as steps of the script, and a replay must reach the step limit
-- where the first run did. So a change must keep the instruction count of its path, or add to `refund`.
-- Replies are part of the state too. A line whose number can appear in an error has that number fixed
-- by a comment: see `_pin_lines` in lua_state.py.
local host, sources = ...

local debug, string, table, math, coroutine = debug, string, table, math, coroutine
local getinfo, sethook, setfenv, setmetatable, getmetatable = debug.getinfo, debug.sethook, setfenv, setmetatable, getmetatable
local error, type, next, select, unpack, tostring, tonumber = error, type, next, select, unpack, tostring, tonumber
local pcall, xpcall, rawget, rawset, floor, ceil = pcall, xpcall, rawget, rawset, math.floor, math.ceil
local insert = table.insert
local loadstring, format, byte, sub, find = loadstring, string.format, string.byte, string.sub, string.find
local create, resume, running = coroutine.create, coroutine.resume, coroutine.running
local collect = collectgarbage
local null = newproxy()
local READ_ONLY = 'Attempt to modify a readonly table'
local ARGUMENTS_AT_ONCE = 200
local DEPTH_MAX = 100
local REPLY_BYTES_MAX = 512 * 2 ^ 20

local as_function = python.as_function

-- Errors --------------------------------------------------------------------------------------

-- Return what is known of the innermost function of the script itself, nil outside of it.
local function place()
    local level = 2
    while true do
        local info = getinfo(level, 'Sl')
        if not info or info.currentline > 0 and info.source ~= '=[C]' then return info end
        level = level + 1
    end
end

local function raise(message)
    local info = place()
    error((info and info.short_src .. ':' .. info.currentline .. ': ' or '') .. message, 0)
end

local function load_module(name, ...)
    return loadstring(sources[name], '=[C]')(...)
end

local common = load_module('common', host, raise, null)

-- Order ---------------------------------------------------------------------------------------

local IS_ORDERED = { string = true, number = true, boolean = true }

-- Refuse to go through a table in which an address decides about the order.
local function check_order(value)
    for key in next, value do
        if not IS_ORDERED[type(key)] then
            raise('the order of a table with a ' .. type(key) .. ' as a key differs between replicas')
        end
    end
end
common.check_order = check_order

-- Ends that a script cannot catch -----------------------------------------------------------------

-- Set when the script has reached a limit: the error line that the client gets.
local ended
local OUT_OF_MEMORY = 'not enough memory'

local function check_end(message)
    if ended then error(ended, 0) end
    if message == OUT_OF_MEMORY then
        ended = host.memory_is_short()
        error(ended, 0)
    end
end

-- Errors of redis.call are Python's exceptions; a script sees the table {err = …}.
local function seen(message)
    if type(message) == 'userdata' and message ~= null then
        local text, is_end = host.explain(message)
        if is_end then
            ended = text
            return text
        end
        return { err = text, ignore_error_stats_update = true }
    end
    return message
end

-- The hook that counts instructions. Each coroutine has its own.
local TICK = 10000
local is_running = false
-- Instructions that have run but are not steps. They postpone the next tick.
local refund, refunded = 0, 0
local function tick()
    if refund > refunded then
        local count = refund - refunded + 1 -- for the `return`
        refunded = refund
        sethook(tick, '', count)
        return
    end
    sethook(tick, '', TICK)
    if not is_running then return end
    local message = host.tick()
    if message then
        ended = message
        error(message, 0)
    end
end

-- Return a function that calls `action` without counting its instructions. `action` must not raise.
local function uncounted(action)
    local yield = coroutine.yield
    local call = coroutine.wrap(function()
        sethook()
        local result
        while true do result = action(yield(result)) end
    end)
    call()
    return call
end

-- Return a C function behind a check of its arguments. `check` returns an error text to refuse them.
local GUARD_INSTRUCTIONS = 21
local function guarded(name, action, check)
    check = uncounted(check)
    local function pass(ok, ...)
        if ok then return ... end
        check_end((...))
        -- Name the function and its caller, as the C function would. A tail call has lost both.
        local is_tail_call = (getinfo(3, 'S') or {}).what == 'tail'
        local called = is_tail_call and name or getinfo(2, 'n').name or '?'
        local message = string.gsub((...), "'%?'", { ["'?'"] = "'" .. called .. "'" }, 1)
        if is_tail_call then raise(message) end
        error(message, 3)
    end
    return function(...)
        refund = refund + GUARD_INSTRUCTIONS
        local refusal = check(...)
        if refusal then raise(refusal) end
        return select(1, pass(pcall(action, ...))) -- keeps this frame for `pass`
    end
end

-- Report each garbage collection. This measures work that takes few instructions, such as the
-- concatenation of long strings. The finalizer of an unreachable object creates the next one.
local sentinel = newproxy(true)
getmetatable(sentinel).__gc = uncounted(function()
    if is_running and select(2, pcall(host.collected)) then
        getmetatable(sentinel).__gc = function() sethook(tick, '', 2) end
    end
    pcall(newproxy, sentinel)
end)

-- The globals ---------------------------------------------------------------------------------

-- By what scripts see of it, each table that they cannot change.
local hidden = {}

local function read_only()
    error(READ_ONLY, 2)
end

local function protect(real, missing)
    if missing then setmetatable(real, { __index = missing }) end
    local visible = {}
    hidden[visible] = real
    return setmetatable(visible, { __index = real, __newindex = read_only, __metatable = false })
end

local globals = {}

local function pack_results(ok, ...)
    if ok then return true, ... end
    local message = seen((...))
    check_end(message)
    -- As in Redis, what `pcall` returns is the text.
    if type(message) == 'table' and type(message.err) == 'string' then return false, message.err end -- line 182
    return false, message
end

function globals.pcall(...)
    if select('#', ...) == 0 then common.raise_argument(1, 'pcall', 'value expected') end
    return pack_results(pcall(...)) -- line 188
end

local function pack_handled(ok, ...)
    if not ok then check_end((...)) end
    return ok, ...
end

function globals.xpcall(action, handler)
    return pack_handled(xpcall(action, function(message)
        message = seen(message)
        if ended or message == OUT_OF_MEMORY then return message end
        return handler(message) -- line 200
    end))
end

function globals.next(value, key)
    if type(value) ~= 'table' then common.raise_type(1, 'next', 'table', value) end
    local following, item = next(hidden[value] or value, key)
    if following ~= nil and not IS_ORDERED[type(following)] then check_order(value) end
    return following, item
end

function globals.pairs(...)
    local value = (...)
    if type(value) ~= 'table' then common.raise_type(1, 'pairs', 'table', ...) end
    if hidden[value] then return globals.next, value, nil end
    check_order(value)
    return next, value, nil
end

local ipairs_next = ipairs({})
function globals.ipairs(...)
    if type((...)) ~= 'table' then common.raise_type(1, 'ipairs', 'table', ...) end
    return ipairs_next, (...), 0
end

-- Numbers in the place of addresses, by the order in which a script asked for them.
local names, names_count = {}, 0
function globals.tostring(...)
    if select('#', ...) == 0 then common.raise_argument(1, 'tostring', 'value expected') end
    local value = (...)
    local kind = type(value)
    if kind == 'string' or IS_ORDERED[kind] or value == nil then return tostring(value) end
    if value == null then return 'userdata: (nil)' end
    local metatable = getmetatable(value)
    if type(metatable) == 'table' and rawget(metatable, '__tostring') then
        refund = refund + 11
        -- The field __metatable may have pretended that there is one.
        if rawget(debug.getmetatable(value), '__tostring') then return tostring(value) end
    end
    if not names[value] then
        names_count = names_count + 1
        names[value] = format('%s: 0x%012x', kind, names_count * 64)
    end
    return names[value]
end

local function check_table(name, value)
    if type(value) ~= 'table' then common.raise_type(1, name, 'table', value) end
end

function globals.rawset(value, key, item)
    check_table('rawset', value)
    if hidden[value] then error(READ_ONLY, 0) end
    return rawset(value, key, item)
end

function globals.rawget(value, key)
    check_table('rawget', value)
    return rawget(hidden[value] or value, key)
end

function globals.setmetatable(value, metatable)
    check_table('setmetatable', value)
    if metatable ~= nil and type(metatable) ~= 'table' then
        common.raise_argument(2, 'setmetatable', 'nil or table expected')
    end
    if hidden[value] then error(READ_ONLY, 0) end
    return setmetatable(value, metatable) -- line 263
end

function globals.getmetatable(value)
    if hidden[value] then return nil end
    return getmetatable(value)
end

local visible_globals

local function secure(code)
    refund = refund + 12
    host.secure_varargs(tostring(code))
    return code
end

local function compile(text, name)
    if byte(text) == 27 then return nil, 'bytecode is not loaded' end
    local code, message = loadstring(text, name) -- line 275
    return code and setfenv(secure(code), visible_globals), message
end

function globals.loadstring(...)
    local text = common.check_string(1, 'loadstring', ...)
    return compile(text, (select(2, ...)) or text)
end

function globals.load(read, name)
    local parts = {}
    while true do
        local part = read() -- line 287
        if part == nil or part == '' then break end
        if type(part) ~= 'string' then return nil, 'reader function must return a string' end
        parts[#parts + 1] = part
    end
    return compile(table.concat(parts), name or '=(load)')
end

-- How much memory is in use differs between replicas.
function globals.collectgarbage() return 0 end
function globals.gcinfo() return 0 end

for _, name in next, { 'assert', 'error', 'select', 'unpack', 'type', 'tonumber', 'rawequal', '_VERSION' } do
    globals[name] = _G[name]
end

local to_int = common.to_int

-- Lua 5.1 crashes if the length of the range overflows an int.
globals.unpack = guarded('unpack', unpack, function(list, first, last)
    first = tonumber(first)
    if first and type(list) == 'table' and to_int(tonumber(last) or #list) - to_int(first) >= 2 ^ 31 - 1 then
        return 'too many results to unpack'
    end
end)

-- `tostring` for error texts.
local function shown(value)
    refund = refund + 13
    if IS_ORDERED[type(value)] then return tostring(value) end
    return globals.tostring(value)
end

-- Coroutines -----------------------------------------------------------------------------------

local function counted(name, action)
    if type(action) ~= 'function' or getinfo(action, 'S').what == 'C' then
        common.raise_argument(1, name, 'Lua function expected')
    end
    local thread = create(action)
    sethook(thread, tick, '', TICK)
    return thread
end

local function pack_resumed(ok, ...)
    if ok then return true, ... end
    local message = seen((...))
    check_end(message)
    return false, message
end

local function pack_wrapped(ok, ...)
    if ok then return ... end
    local message = seen((...))
    check_end(message)
    if type(message) == 'string' then raise(message) end
    error(message, 0)
end

local coroutines = {
    create = function(action) return counted('create', action) end,
    resume = function(thread, ...) return pack_resumed(resume(thread, ...)) end, -- line 331
    wrap = function(action)
        local thread = counted('wrap', action)
        return function(...) return pack_wrapped(resume(thread, ...)) end -- line 334
    end,
    running = running,
    status = coroutine.status,
    yield = coroutine.yield,
}

local math, reset_random = load_module('math', common, host)

local tables = {}
for name, value in next, table do tables[name] = value end
-- The one of Lua could write where no metatable keeps watch.
function tables.insert(...)
    local value, position, item = ...
    if type(value) ~= 'table' then common.raise_type(1, 'insert', 'table', ...) end
    if hidden[value] then error(READ_ONLY, 0) end
    local count = select('#', ...)
    if count == 2 then
        rawset(value, #value + 1, position)
    elseif count == 3 then
        insert(value, common.check_integer(2, 'insert', position), item)
    else
        raise("wrong number of arguments to 'insert'")
    end
end
function tables.foreach(value, action)
    for key, item in globals.pairs(value) do
        local result = action(key, item) -- line 398
        if result ~= nil then return result end
    end
end

-- redis ---------------------------------------------------------------------------------------

local redis = {}
for _, name in next, { 'call', 'pcall', 'sha1hex', 'log', 'setresp', 'set_repl', 'acl_check_cmd' } do
    redis[name] = as_function(host[name])
end
for name, value in next, host.constants do redis[name] = value end

load_module('redis', redis)

-- Putting it together ----------------------------------------------------------------------------

-- Undoes what a script has set in cjson.
local reset_settings
local function load_library(name)
    local result, reset = load_module(name, common)
    reset_settings = reset or reset_settings
    return result
end

globals.coroutine = protect(coroutines)
globals.math = protect(math)
globals.table = protect(tables)
globals.string = protect(string)
globals.redis = protect(redis)
for _, name in next, { 'cjson', 'cmsgpack', 'struct', 'bit' } do globals[name] = protect(load_library(name)) end
getmetatable('').__metatable = protect({ __index = globals.string })

local function missing(_, name)
    raise("Script attempted to access nonexistent global variable '" .. shown(name) .. "'")
end
visible_globals = protect(globals, missing)
globals._G = visible_globals

local function handle(message)
    message = seen(message)
    if ended or message == OUT_OF_MEMORY then return message end
    local info = place()
    if type(message) ~= 'table' then message = { err = 'ERR ' .. shown(message) } end
    if info then
        message.source = info.source -- line 462
        message.line = info.currentline -- line 463
    end
    return message
end
globals.__redis__err__handler = handle

local function_environment, register_all = load_module('functions', globals, redis, protect, missing, seen)

-- Replies ---------------------------------------------------------------------------------------

-- A reply goes to Python as its shape, a letter for each value, and the values.
local function whole(number)
    return number < 0 and ceil(number) or floor(number)
end

local describe

local function describe_table(value, shapes, values, depth)
    if depth > DEPTH_MAX then
        shapes[#shapes + 1], values[#values + 1] = '-', 'ERR reached lua stack limit'
        return
    end
    local text = rawget(value, 'err')
    if type(text) == 'string' then
        shapes[#shapes + 1], values[#values + 1] = '-', text
        return
    end
    text = rawget(value, 'ok')
    if type(text) == 'string' then
        shapes[#shapes + 1], values[#values + 1] = '+', text
        return
    end
    local number = rawget(value, 'double')
    if type(number) == 'number' then
        shapes[#shapes + 1], values[#values + 1] = 'd', number
        return
    end
    text = rawget(value, 'big_number')
    if type(text) == 'string' then
        shapes[#shapes + 1], values[#values + 1] = 's', text
        return
    end
    local verbatim = rawget(value, 'verbatim_string')
    if type(verbatim) == 'table' and type(rawget(verbatim, 'format')) == 'string'
        and type(rawget(verbatim, 'string')) == 'string' then
        shapes[#shapes + 1], values[#values + 1] = 's', rawget(verbatim, 'string')
        return
    end
    local map, set = rawget(value, 'map'), rawget(value, 'set')
    if type(map) == 'table' then
        check_order(map)
        shapes[#shapes + 1] = '{'
        for key, item in next, map do
            describe(key, shapes, values, depth + 1)
            describe(item, shapes, values, depth + 1)
        end
    elseif type(set) == 'table' then
        check_order(set)
        shapes[#shapes + 1] = '('
        for key in next, set do describe(key, shapes, values, depth + 1) end
    else
        shapes[#shapes + 1] = '['
        local at = 1
        local item = rawget(value, 1)
        while item ~= nil do
            describe(item, shapes, values, depth + 1)
            at = at + 1
            item = rawget(value, at)
        end
    end
    shapes[#shapes + 1] = ']'
end

function describe(value, shapes, values, depth)
    local kind = type(value)
    if kind == 'table' then
        describe_table(value, shapes, values, depth)
    elseif kind == 'string' then
        shapes[#shapes + 1], values[#values + 1] = 's', value
    elseif kind == 'number' then
        shapes[#shapes + 1], values[#values + 1] = 'i', whole(value)
    else
        shapes[#shapes + 1] = kind ~= 'boolean' and 'n' or value and 't' or 'f'
    end
end

local function answer(value)
    local shapes, values = {}, {}
    describe(value, shapes, values, 0)
    local count, size = #values, 0
    for at = 1, count do
        if type(values[at]) == 'string' then size = size + #values[at] end
    end
    if size > REPLY_BYTES_MAX then return '!', 'ERR The reply of the script is larger than 512 MB' end
    local at = 1
    while count - at >= ARGUMENTS_AT_ONCE do
        host.take(unpack(values, at, at + ARGUMENTS_AT_ONCE - 1))
        at = at + ARGUMENTS_AT_ONCE
    end
    return table.concat(shapes), count, unpack(values, at, count)
end

local function answered(ok, ...)
    if ok then return ... end
    local message = (...)
    if type(message) ~= 'string' or message == OUT_OF_MEMORY then error(message, 0) end
    return '!', 'ERR ' .. message
end

-- What Python calls -------------------------------------------------------------------------------

local entry = {}

-- Have `return f()` at the end of a script be an ordinary call. What it calls may be written in Lua
-- here, and in C in Redis: then the frame of the script would be gone, and with it the line that
-- errors name. The functions inside a script keep their tail calls.
local CALL, TAIL_CALL, SET_LIST = 28, 29, 34
local function keep_frame(code, name)
    local dump = string.dump(code)
    local function number_at(at) -- of four bytes, the lowest first
        local a, b, c, d = byte(dump, at, at + 3)
        return a + 256 * (b + 256 * (c + 256 * d))
    end
    if sub(dump, 1, 12) ~= '\27LuaQ\0\1\4\8\4\8\0' then return code end
    -- Behind the header: the name, two lines, four bytes about the function, and its instructions.
    local first = 13 + 8 + number_at(13) + 12
    local last = first + 4 * number_at(first)
    local parts, done, at = {}, 0, first + 4
    while at <= last do
        local operation = byte(dump, at) % 64
        if operation == TAIL_CALL then
            parts[#parts + 1] = sub(dump, done + 1, at - 1)
            parts[#parts + 1] = string.char(byte(dump, at) - TAIL_CALL + CALL)
            done = at
        elseif operation == SET_LIST and floor(number_at(at) / 16384) % 512 == 0 then
            at = at + 4 -- a number follows, no instruction
        end
        at = at + 4
    end
    if done == 0 then return code end
    return loadstring(table.concat(parts) .. sub(dump, done + 1), name)
end

-- Compile a script or a library; return a function, or nil and an error.
function entry.compile(source, is_library)
    if byte(source) == 27 then return nil, 'bytecode is not loaded' end
    local name = is_library and '@user_function' or '@user_script'
    local code, message = loadstring(source, name)
    if not code then return nil, message end
    return setfenv(secure(keep_frame(code, name)), is_library and function_environment or visible_globals)
end

function entry.array(...)
    return { ... }
end

function entry.extend(array, length, ...)
    for at = 1, select('#', ...) do array[length + at] = (select(at, ...)) end
end

function entry.field(name, value)
    return { [name] = value }
end

function entry.error(text)
    return { err = text, ignore_error_stats_update = true }
end

function entry.map(keys, values, count)
    local map = {}
    for at = 1, count do map[keys[at]] = values[at] end
    return { map = map }
end

function entry.set(keys, count)
    local set = {}
    for at = 1, count do set[keys[at]] = true end
    return { set = set }
end

local function begin()
    refund = refund + 7
    ended = nil
    reset_random()
    if names_count > 0 then names, names_count = {}, 0 end
    is_running = true
end

-- Run the code of a library. Return a name, a description or false, and flags for each function; or
-- nil and an error.
function entry.register(code)
    begin()
    local ok, message, result = register_all(code)
    is_running = false
    if ended or message == OUT_OF_MEMORY then return nil, ended or host.memory_is_short() end
    if ok then return unpack(result) end -- line 756
    if type(message) == 'table' then message = message.err else message = 'ERR ' .. shown(message) end
    return nil, type(message) == 'string' and message or 'ERR unknown error'
end

-- Collect all memory that no script can reach any more.
function entry.collect()
    collect('collect')
    collect('stop')
end

-- Return what `entry.run` does: a plain value; or a shape and its values; or '!' and an error.
local function finish(ok, ...)
    is_running = false
    reset_settings()
    local message = (...)
    if ok then
        local kind = type(message)
        if kind == 'string' or kind == 'boolean' or kind == 'nil' then return message end
        if kind == 'number' then return whole(message) end
        return answered(pcall(answer, message))
    end
    if message == OUT_OF_MEMORY then message = host.memory_is_short() end
    if type(message) ~= 'table' then return '!', message end
    -- No metamethod may run here, where steps are not counted.
    local text = message
    for _ = 1, DEPTH_MAX do
        if type(text) ~= 'table' then break end
        text = rawget(text, 'err') or rawget(debug.getmetatable(text) or {}, '__index')
    end
    text = type(text) == 'string' and text or 'ERR unknown error'
    return '!', text, rawget(message, 'source'), rawget(message, 'line')
end

-- Collect memory also while a script runs. Each cycle runs at once, because the progress of an
-- incremental one depends on addresses.
function entry.collect_always()
    refund = refund + 10
    collect('setstepmul', 0)
    newproxy(sentinel)
    collect('restart')
end

-- Run a script. Its keys come first, and then its other arguments.
function entry.run(action, keys_count, ...)
    begin()
    if keys_count == 0 then
        globals.KEYS, globals.ARGV = {}, { ... }
    elseif keys_count == 1 then
        globals.KEYS, globals.ARGV = { (...) }, { select(2, ...) }
    else
        local arguments, count = { ... }, select('#', ...)
        globals.KEYS = { unpack(arguments, 1, keys_count) }
        globals.ARGV = { unpack(arguments, keys_count + 1, count) }
    end
    return finish(xpcall(action, handle))
end

-- Run a script whose arguments are in tables already.
function entry.run_with(action, keys, arguments)
    begin()
    globals.KEYS, globals.ARGV = keys, arguments
    return finish(xpcall(action, handle))
end

-- Run a function. The code of its library comes first, so that no call sees what another has left.
function entry.call(code, name, keys, arguments)
    begin()
    return finish(xpcall(function()
        local ok, message, result = register_all(code)
        if not ok then error(message, 0) end
        return result[name](keys, arguments)
    end, handle))
end

collect('stop')
sethook(tick, '', TICK)
return entry
