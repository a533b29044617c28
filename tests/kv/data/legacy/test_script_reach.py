import pytest

from rafter_kv.data.legacy.script_reach import learn, touches_only_keys
from rafter_kv.data.state.scripts import script_name

RELEASE = (
    b"if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) "
    b"else return 0 end"
)


@pytest.mark.parametrize(
    "source",
    [
        RELEASE,
        b'return redis.call( "INCRBY", KEYS [ 1 ], ARGV[1])',
        b"for i = 1, #KEYS do redis.pcall('del', KEYS[i]) end return redis.error_reply('X')",
        b"return redis.call('del', KEYS[1], KEYS[2])",
        b"local t = redis.call('TIME') return redis.call('zadd', KEYS[1], t[1], 'a')",
        b"return ARGV[1]",
        b"-- redis: KEYS = 'x'\nlocal key = KEYS[1] -- a lock\nreturn redis.call('get', key)",
        b"local a = KEYS[1]; local b = KEYS[2]; return redis.call('rename', a, b)",
        b"for i, key in ipairs(KEYS) do redis.call('set', key, ARGV[1], 'PX', ARGV[2]) end",
        b"return redis.call('del', unpack(KEYS))",
        b"local key = KEYS[1] return redis.call('set', KEYS[1], '--[[', 'ex', 1) --[[ redis ]]",
    ],
)
def test_a_script_that_touches_only_its_keys_is_recognized(source: bytes) -> None:
    assert touches_only_keys([b"EVAL", source, b"1", b"key"])
    assert touches_only_keys([b"EVALSHA", script_name(source), b"1", b"key"])


@pytest.mark.parametrize(
    "source",
    [
        b"return redis.call('get', KEYS[1] .. ':x')",
        b"return redis.call('get', ARGV[1])",
        b"return redis.call('del', KEYS[1], ARGV[1])",
        b"return redis.call('mset', KEYS[1], 'v')",
        b"return redis.call('zunionstore', KEYS[1], 1, 'other')",
        b"return redis.call('sort', KEYS[1], 'by', 'w_*')",
        b"local rcall = redis.call return rcall('get', KEYS[1])",
        b"return redis['call']('get', 'x')",
        b"return _G['re'..'dis'].call('get', 'x')",
        b"KEYS[1] = 'x' return redis.call('get', KEYS[1])",
        b"table.insert(KEYS, 'x') return redis.call('get', KEYS[2])",
        b"return loadstring(ARGV[1])()",
        b"local key = KEYS[1] .. ':x' return redis.call('get', key)",
        b"local key = KEYS[1]\n-- and more\n.. ':x' return redis.call('get', key)",
        b"local key = KEYS[1] return redis.call('get', key .. ':x')",
        b"local key = KEYS[1] key = 'x' return redis.call('get', key)",
        b"local key = KEYS[1] local f = function(key) redis.call('get', key) end f('x')",
        b"for i, key in ipairs(KEYS) do redis.call('get', key) end redis.call('get', '--', key)",
        b"local text = '--' redis.call('get', ARGV[1])",
    ],
)
def test_a_script_that_may_touch_other_keys_is_not_trusted(source: bytes) -> None:
    assert not touches_only_keys([b"EVAL", source, b"1", b"key"])


def test_a_name_is_known_once_its_source_was_seen() -> None:
    source = b"return redis.call('strlen', KEYS[1])"
    command = [b"EVALSHA", script_name(source), b"1", b"key"]
    assert not touches_only_keys(command)
    assert learn(script_name(source), source)
    assert touches_only_keys(command)


@pytest.mark.parametrize(
    "source",
    [
        b"[" * (1 << 20),
        b"--[[" * (1 << 18),
        b"'\\" * (1 << 19),
    ],
    ids=["brackets", "comments", "escapes"],
)
def test_a_megabyte_of_unterminated_text_is_scanned(source: bytes) -> None:
    """A quadratic scan would take hours."""
    assert learn(script_name(source), source)


@pytest.mark.parametrize(
    ("names", "uses", "is_analysed"),
    [(16, 4, True), (17, 1, False), (1, 5, False), (200, 1, False), (1, 2000, False)],
)
def test_the_analysis_of_variables_is_bounded(names: int, uses: int, is_analysed: bool) -> None:
    source = b"".join(b"local a%d=KEYS[1] " % number for number in range(names - 1))
    source += b"local a = KEYS[1] redis.call('del'" + b",a" * uses + b")"
    assert learn(script_name(source), source) == is_analysed
