"""CLIENT TRACKING REDIRECT within one shard, beside a real redis-server."""

from pathlib import Path

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster
from tests.support.waiting import wait_for


def transcript(port: int, protocol: bytes, options: list[bytes]) -> list[bytes]:
    track = (b"CLIENT", b"TRACKING", b"ON", b"REDIRECT")
    with RawClient(port) as source, RawClient(port) as writer:
        source.command(b"HELLO", b"3")
        with RawClient(port) as target:
            target.command(b"HELLO", protocol)
            number = target.command(b"CLIENT", b"ID")[1:-2]
            target.command(b"SUBSCRIBE", b"__redis__:invalidate")
            seen = [source.command(*track, wrong) for wrong in (b"x", b"0", b"999")]
            seen.append(source.command(*track, number, b"REDIRECT", number))
            seen.append(source.command(*track, number, *options))
            assert source.command(b"CLIENT", b"GETREDIR")[1:-2] == number
            seen += [source.command(b"GET", key) for key in (b"a", b"b")]
            writer.command(b"SET", b"a", b"1")
            seen.append(target.reply())
        wait_for(lambda: b"id=" not in writer.command(b"CLIENT", b"LIST", b"ID", number))
        writer.command(b"SET", b"b", b"1")
        assert source.reply() == b">2\r\n$21\r\ntracking-redir-broken\r\n:%b\r\n" % number
        assert b"broken_redirect" in source.command(b"CLIENT", b"TRACKINGINFO")
    return seen


@pytest.mark.parametrize(("protocol", "options"), [(b"2", []), (b"3", [b"BCAST"])])
def test_invalidations_reach_the_target_as_in_redis(
    tmp_path: Path, protocol: bytes, options: list[bytes]
) -> None:
    with running_redis_cluster(tmp_path) as port, serving(FakeFrontEnd(1)) as server:
        assert transcript(server.port, protocol, options) == transcript(port, protocol, options)
