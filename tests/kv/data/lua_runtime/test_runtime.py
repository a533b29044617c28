"""Loading scripts, and running many at once."""

import pytest
from greenlet import getcurrent, greenlet

from rafter_kv.data.lua_runtime.runtime import known_script, load_script, run_script
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import CommandError, Result
from tests.kv.data.lua_runtime.runtime_kit import Calls, run


def test_a_loaded_script_is_known_by_its_sha1() -> None:
    source = b"#!lua flags=no-writes\nreturn {KEYS, ARGV}"
    program = load_script(source)
    assert load_script(source) is known_script(script_name(source)) is program
    assert (program.source, program.flags) == (source, frozenset([b"no-writes"]))
    assert run_script(program, [b"k"], [b"a", b"b"], Calls()) == [[b"k"], [b"a", b"b"]]
    assert load_script(b"return 1").flags is None
    assert known_script(b"0" * 40) is None


@pytest.mark.parametrize("source", [b"x =", b"#!js\n", b"\x1bLuaQ", b" " * (2 << 20)], ids=len)
def test_an_invalid_script_is_refused(source: bytes) -> None:
    with pytest.raises(CommandError):
        load_script(source)


@pytest.mark.slow
def test_many_scripts_can_be_suspended_in_commands_and_ticks() -> None:
    main = getcurrent()

    class Suspending(Calls):
        def tick(self) -> None:
            main.switch()

    results: list[Result] = []
    script = "local n = redis.call('x') for i = 1, 1e5 do end return ARGV[1] + n"

    def work(number: int) -> None:
        results.append(run(script, b"%d" % number, calls=Suspending(main.switch)))

    waiting = [greenlet(work) for _ in range(70)]
    for number, each in enumerate(waiting):
        each.switch(number)
    waiting.pop().throw()
    while waiting := [each for each in waiting if not each.dead]:
        for each in waiting:
            each.switch(100)
    assert set(results) == set(range(100, 169))
