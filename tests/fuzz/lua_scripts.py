"""Generates Lua scripts that pass odd values to every library function, and return odd values."""

import random

NUMBERS = [
    "0", "1", "2", "3", "-1", "7.5", "255", "8000", "0/0", "1/0", "-1/0", "2^53", "2^63", "1e300",
]  # fmt: skip
EDGES = ["2^31", "2^31 - 1", "-2^31", "2^32 + 1", "1e8"]
STRINGS = [
    "''", "'a'", "'12'", "'%'", "'(a*)b?'", "'%s%d%q'", "'!4bi3s'", "'c0'", "'>d'", "'return ...'",
    r"'\0\255\r\n'", r"'\146\1\129\161a\192'", r"'\221\255\255\255\255'", r"'\129\192\1'",
    """'{"a":[1,null,true]}'""", "'not enough memory'", "('ab'):rep(300)", "('['):rep(1100)",
    r"('\145'):rep(300) .. '\1'", "KEYS[1]",
]  # fmt: skip
OTHERS = [
    "nil", "true", "false", "cjson.null", "{}", "ARGV", "_G", "redis", "a", "b", "cycle", "wide",
    "coroutine.running()", "coroutine.create(function() end)",
]  # fmt: skip
FIELDS = [
    "err", "ok", "double", "map", "set", "big_number", "verbatim_string", "format", "string",
    "source", "line",
]  # fmt: skip
EVENTS = ["index", "newindex", "call", "tostring", "concat", "lt", "metatable", "gc"]
COMMANDS = ["get", "set", "rpush", "lrange", "hset", "hgetall", "sadd", "zadd", "del", "select"]
LIBRARIES = {
    "_G": "assert error getmetatable ipairs load loadstring next pairs pcall rawequal rawget "
    "rawset select setmetatable tonumber tostring type unpack xpcall __redis__err__handler",
    "redis": "call pcall sha1hex log setresp set_repl acl_check_cmd error_reply status_reply",
    "string": "byte char find format gmatch gsub len lower match rep reverse sub",
    "table": "concat foreach foreachi insert maxn remove sort",
    "coroutine": "create resume status wrap yield",
    "cjson": "encode decode new encode_max_depth encode_sparse_array encode_invalid_numbers",
    "cmsgpack": "pack unpack unpack_one unpack_limit",
    "struct": "pack unpack size",
    "math": "random randomseed floor",
    "bit": "band tohex rol",
}
FUNCTIONS = [f"{name}.{each}" for name, names in LIBRARIES.items() for each in names.split()]
PRELUDE = (
    "local a, b, cycle = {1, 2}, 'b', {} cycle[1] = cycle "
    f"local function wide({', '.join(f'p{number}' for number in range(60))}, ...) return ... end "
)
TEMPLATES = [
    "{%v, %v}", "{%k = %v}", "{%k = %v, %k = %v}", "{%k = {[%v] = %v}}", "{[%v] = %v}",
    "setmetatable({%v}, {__%e = %v})", "function(...) %s return %v end", "%f", "%f()", "%f(%v)",
    "%f(%v, %v)", "%f(%v, %v, %v)", "select(2, pcall(%f, %v))", "{pcall(%f, %v, %v)}",
    "{pcall(%f, %v, %v, %v)}", "redis.pcall(%c, KEYS[1])", "redis.call(%c, %v, %v)",
    "redis.pcall(%c, KEYS[1], %v, %v)", "coroutine.wrap(function() %s return %v end)()",
    "{coroutine.resume(coroutine.create(wide))}", "{xpcall(function() %s end, %v)}",
    "unpack(a, %n, %n)", "cjson.decode(cjson.encode(%v))", "cmsgpack.unpack(cmsgpack.pack(%v))",
]  # fmt: skip
STATEMENTS = [
    "a = %v;", "b = %v;", "pcall(function() %s %s end);", "pcall(function() a[%v] = %v end);",
    "pcall(function() a = %v end);", "error(%v);", "redis.setresp(3);", "",
    "for i = 1, 30 do %s end",
]  # fmt: skip
COSTLY_STATEMENTS = [
    "while true do %s end",
    "for i = 1, 2e5 do end",
    "b = 'x' for i = 1, 40 do b = b .. b %s end",
    "b = ('x'):rep(1e4):rep(300) for i = 1, 99 do a = {a, b .. i} %s end",
    "for i = 1, 300 do a = {%k = a, a} end",
    "local function f() pcall(f) %s end f();",
    "local function f() coroutine.resume(coroutine.create(f)) %s end f();",
    "local function f() %s f() end f();",
]
UNCOUNTED_STATEMENTS = [
    "b = %f(%v, %n, %v);",
    "b = ('a'):rep(1e5):find(('a?'):rep(1e5));",
    "b = ('a'):rep(99):gsub(('a*'):rep(20) .. 'b', %v);",
    "a, b = {}, ('x'):rep(1e6) for i = 1, 7000 do a[i] = b end b = %f(unpack(a));",
    "a = {('x'):rep(1e4), %v} for i = 1, 50 do a = {a, a} end",
]
"""Work inside one C function. Level 1 does not bound it: that would change what old entries do."""


def generate(generator: random.Random, rare_statements: list[str]) -> bytes:
    """Return a script. About one statement in twenty is one of `rare_statements`."""
    words = {
        "k": FIELDS,
        "e": EVENTS,
        "f": FUNCTIONS,
        "n": NUMBERS + 3 * EDGES,
        "c": [f"'{name}'" for name in COMMANDS],
    }

    def fill(kind: str, depth: int) -> str:
        if kind in words:
            return generator.choice(words[kind])
        if kind == "s":
            choices = rare_statements if generator.random() < 0.05 else STATEMENTS
            return expand(generator.choice(choices), depth - 1) if depth > 0 else ""
        if generator.random() * 3 < depth:
            return expand(generator.choice(TEMPLATES), depth - 1)
        return generator.choice(generator.choice((NUMBERS, STRINGS, OTHERS)))

    def expand(template: str, depth: int) -> str:
        first, *rest = template.split("%")
        return first + "".join(fill(part[0], depth) + part[1:] for part in rest)

    return (PRELUDE + expand("%s %s return %v", generator.randint(1, 4))).encode()
