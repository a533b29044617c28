-- redis.register_function, and the globals that the code of a function library sees.
-- `handle` is the error handler under which that code runs.
local globals, redis, protect, missing, handle = ...
local error, type, select, setfenv, xpcall, table, find = error, type, select, setfenv, xpcall, table, string.find

-- The code of a library sees less while it registers its functions than they do when they run.
local registered
local FLAGS = { ['no-writes'] = true, ['allow-oom'] = true, ['allow-stale'] = true, ['no-cluster'] = true,
    ['allow-cross-slot-keys'] = true }

local function refuse(text)
    error({ err = 'ERR ' .. text }, 0)
end

local function read_flags(flags)
    if type(flags) ~= 'table' then
        refuse('flags argument to redis.register_function must be a table representing function flags')
    end
    local found = {}
    for at = 1, #flags do
        local flag = type(flags[at]) == 'string' and flags[at]:lower()
        if not FLAGS[flag] then refuse('unknown flag given') end
        found[at] = flag
    end
    return table.concat(found, ',')
end

local function read_named(options)
    if type(options) ~= 'table' then
        refuse('calling redis.register_function with a single argument is only applicable to Lua table '
            .. '(representing named arguments).')
    end
    local name, callback, description, flags = nil, nil, false, ''
    for key, value in globals.pairs(options) do
        if type(key) ~= 'string' then refuse('named argument key given to redis.register_function is not a string') end
        local option = key:lower()
        if option == 'function_name' then
            if type(value) ~= 'string' then
                refuse('function_name argument given to redis.register_function must be a string')
            end
            name = value
        elseif option == 'description' then
            if type(value) ~= 'string' then
                refuse('description argument given to redis.register_function must be a string')
            end
            description = value
        elseif option == 'callback' then
            if type(value) ~= 'function' then
                refuse('callback argument given to redis.register_function must be a function')
            end
            callback = value
        elseif option == 'flags' then
            flags = read_flags(value)
        else
            refuse('unknown argument given to redis.register_function')
        end
    end
    if not name then refuse('redis.register_function must get a function name argument') end
    if not callback then refuse('redis.register_function must get a callback argument') end
    return name, callback, description, flags
end

local function register(...)
    if not registered then refuse('redis.register_function can only be called on FUNCTION LOAD command') end
    local count = select('#', ...)
    local name, callback, description, flags = (...), nil, false, ''
    if count == 1 then
        name, callback, description, flags = read_named(name)
    elseif count == 2 then
        callback = select(2, ...)
        if type(name) ~= 'string' then refuse('first argument to redis.register_function must be a string') end
        if type(callback) ~= 'function' then
            refuse('second argument to redis.register_function must be a function')
        end
    else
        refuse('wrong number of arguments to redis.register_function')
    end
    if not find(name, '^[%w_]+$') then
        refuse('Library names can only contain letters, numbers, or underscores(_) '
            .. 'and must be at least one character long')
    end
    if registered[name] then refuse('Function already exists in the library') end
    registered[name] = callback
    registered[#registered + 1] = name
    registered[#registered + 1] = description
    registered[#registered + 1] = flags
end

-- `register` for a library that has been accepted, without the checks that it has passed then.
local OPTIONS, next = { function_name = true, callback = true, description = true, flags = true }, next
local function register_again(name, callback)
    if not registered then return register() end
    if not callback then
        for key in next, name do
            if not OPTIONS[key] then return register(name) end
        end
        name, callback = name.function_name, name.callback
    end
    registered[name] = callback
end

local loading_redis, function_redis, function_globals = { register_function = register }, {}, {}
for name, value in next, redis do
    if name == 'log' or type(value) ~= 'function' and not find(name, '^REPL') then loading_redis[name] = value end
    if name ~= 'breakpoint' and name ~= 'debug' and name ~= 'replicate_commands' then function_redis[name] = value end
end
for name, value in next, globals do function_globals[name] = value end
function_globals.__redis__err__handler = nil
function_globals.redis = protect(function_redis)
function_globals.server = function_globals.redis
local loading_api = protect(loading_redis, missing)
local while_loading = protect({ redis = loading_api, server = loading_api }, missing)
local reloading_redis = {}
for name, value in next, loading_redis do reloading_redis[name] = value end
reloading_redis.register_function = register_again
local reloading_api = protect(reloading_redis, missing)
local while_reloading = protect({ redis = reloading_api, server = reloading_api }, missing)
local while_running = protect(function_globals, missing)
local function_environment = protect({})
function_globals._G = function_environment
-- The same functions see one or the other: `protect` has hidden the metatable from scripts alone.
local see = debug.getmetatable(function_environment)

-- Run the code of a library. Return whether it succeeded, its error, and a table with the functions
-- by name, which also lists the name, the description or false, and the flags of each.
local function register_all(code)
    setfenv(code, function_environment)
    see.__index, registered = while_loading, {}
    local ok, message = xpcall(code, handle)
    local result = registered
    see.__index, registered = while_running, nil
    return ok, message, result
end

-- Like `register_all`, before a call. The table has only the functions by name.
local function register_all_again(code)
    setfenv(code, function_environment)
    see.__index, registered = while_reloading, {}
    local ok, message = xpcall(code, handle)
    local result = registered
    see.__index, registered = while_running, nil
    return ok, message, result
end

return function_environment, register_all, register_all_again
