"""What the clients of a gateway and the operator of its cluster see."""

import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from rafter_kv.client.cluster_status import parse_status, records_of
from rafter_kv.server.commands.configuration import IGNORED_DEFAULTS
from rafter_kv.server.front_end.gateway import NEEDS_NODE
from rafter_transport.certificate_expiry import expiry_of
from rafter_transport.payload import Channel
from rafterd import __version__
from rafterd.cluster_settings.document import Document
from rafterd.cluster_settings.writer import SPREAD_SECONDS
from rafterd.config.loading import load_config
from rafterd.config.parameters import PARSERS
from rafterd.counters import Counter
from rafterd.multiraft.leaders.leadership import Lead
from rafterd.multiraft.routing.time_exchange import Time
from rafterd.pubsub import absence
from rafterd.serving.status.guest_list import guest_rows, shared_guests
from rafterd.shard.gateway.settings import USERS_NEED_NODE
from rafterd.shard.guest_desk import Configure
from rafterd.supervisor.invitation import parse_invitation
from rafterd.supervisor.join import JoinError
from rafterd.supervisor.metrics import Exposition, NodeCollector
from tests.daemon.engine_bench import run
from tests.daemon.shard.gateway.kit import bench_of
from tests.support.waiting import until
from tests.transport.tls_support import DAY, Authority, now

HOUR = 3600


@pytest.mark.slow
def test_a_gateway_serves_every_kind_of_command_without_a_file(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            _, port = await bench.start_gateway()
            client, other = await bench.connect(port), await bench.connect(port)
            for line in ("WATCH a", "MULTI", "INCR a", "INCR b"):
                await client.call(line)
            assert await client.call("EXEC") == [1, 1]
            script = "return redis.call('INCR', KEYS[1]) + redis.call('INCR', KEYS[2])"
            assert await client.call("EVAL", script, "2", "a", "b") == 4
            client.send("BLPOP", "list", "0")
            await bench.admin.call("RPUSH list job")
            assert await client.read() == [b"list", b"job"]
            await client.call("FT.CREATE index SCHEMA title TEXT")
            await client.call("HSET page title rafter")
            assert await client.call("FT.SEARCH index rafter NOCONTENT") == [1, b"page"]
            await other.call("SUBSCRIBE news")
            await bench.admin.call("PUBLISH news in")
            assert await other.read() == [b"message", b"news", b"in"]
            await bench.admin.call("SUBSCRIBE news")
            await client.call("PUBLISH news out")
            assert await bench.admin.read() == [b"message", b"news", b"out"]

    run(main())


def test_a_cache_behind_a_gateway_is_invalidated_by_a_write_at_a_node(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            client = await bench.gateway_client()
            for line in ("HELLO 3", "CLIENT TRACKING ON", "GET key"):
                await client.call(line)
            await bench.admin.call("SET key new")
            kind, keys = await client.read()
            assert kind == b"invalidate"
            assert keys in ([b"key"], None)

    run(main())


def test_a_second_gateway_cannot_share_the_port_of_the_first(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            first, _ = await bench.start_gateway()
            with pytest.raises(OSError, match="in use"):
                await bench.start_gateway(client__listen=first._config.client.listen)

    run(main())


@pytest.mark.slow
def test_discovery_names_only_the_gateway(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            _, port = await bench.start_gateway()
            client = await bench.connect(port)
            assert await client.call("CONFIG SET announce-mode cluster") == b"OK"
            slots = await client.call("CLUSTER SLOTS")
            assert [[node[1] for node in nodes] for _, _, *nodes in slots] == [[port], [port]]
            assert (await client.call("CLUSTER NODES")).count(b"\n") == 1
            master = await client.call("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster")
            assert master == [b"127.0.0.1", b"%d" % port]

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize("error_seconds", [HOUR, -HOUR])
def test_the_clock_of_a_gateway_counts_for_nothing(tmp_path: Path, error_seconds: int) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway(error_seconds)
            client = await bench.connect(port)
            Time(int(1000 * (time.time() + error_seconds))).post(gateway.exchanger, 1, 0)
            await client.call("SET key value EX 600")
            assert abs(int((await client.call("TIME"))[0]) - time.time()) < 60
            assert 540 < await client.call("TTL key") <= 600
            assert not bench.node.services.host.clock._others

    run(main())


@pytest.mark.slow
def test_info_reports_the_data_of_a_node_and_the_clients_of_the_gateway(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            _, port = await bench.start_gateway()
            client = await bench.connect(port)
            await client.call("SET key value")
            while b"db0:keys=1," not in (text := await client.call("INFO")):
                pass
            assert b"tcp_port:%d\r\n" % port in text
            assert b"connected_clients:1\r\n" in text

    run(main())


def test_what_needs_a_node_is_refused_with_advice(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            client = await bench.gateway_client()
            for line in (
                "SAVE", "BGSAVE", "BGREWRITEAOF", "LASTSAVE", "SYNC", "MEMORY STATS",
                "MEMORY DOCTOR", "RAFTER.NODE DRAIN 1", "RAFTER.NODE GATEWAY 1", "RAFTER.REPLACE 1",
                "RAFTER.RESHARD 4", "RAFTER.LEAD 1 1", "RAFTER.FINALIZE",
                "RAFTER.IMAGEPART name 1 1 0",
            ):  # fmt: skip
                assert await client.call(line) == NEEDS_NODE[1:], line
            for line in (
                "ACL SETUSER app on", "ACL DELUSER app", "ACL LOAD", "ACL SAVE",
                "CONFIG SET requirepass secret", "CONFIG SET timeout 5 requirepass secret",
            ):  # fmt: skip
                assert await client.call(line) == USERS_NEED_NODE[1:], line
            assert await bench.admin.call("CONFIG GET timeout") == [b"timeout", b"0"]

    run(main())


def test_a_gateway_takes_the_password_and_settings_in_the_files_of_a_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RAFTERCLI_PASSWORD", "secret")

    async def main() -> None:
        files = {"client__requirepass": "secret", "client__key_bytes_max": 8}
        async with bench_of(tmp_path, client__slowlog_entries_max=7, **files) as bench:
            client = await bench.gateway_client()
            assert (await client.call("GET key")).startswith("NOAUTH")
            assert await client.call("AUTH secret") == b"OK"
            assert isinstance(await client.call("SET a-longer-key 1"), str)
            assert await client.call("CONFIG GET slowlog-max-len") == [b"slowlog-max-len", b"7"]
            own = await bench.gateway_client(client__key_bytes_max="20")
            await own.call("AUTH secret")
            assert await own.call("SET a-longer-key 1") == b"OK"

    run(main())


@pytest.mark.slow
def test_users_and_settings_apply_at_all_gateways_once_they_are_acknowledged(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for module in ("service", "writer"):
        monkeypatch.setattr(f"rafterd.cluster_settings.{module}.SPREAD_SECONDS", HOUR)

    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            first, second = await bench.gateway_client(), await bench.gateway_client()
            assert await first.call("CONFIG SET maxmemory-policy allkeys-lru") == b"OK"
            for each in (first, second, bench.admin):
                assert (await each.call("CONFIG GET maxmemory-policy"))[1] == b"allkeys-lru"
            await bench.admin.call("ACL SETUSER app on >secret ~app:* +get")
            assert await first.call("AUTH app secret") == b"OK"
            assert (await first.call("GET other")).startswith("NOPERM")
            await bench.admin.call("ACL DELUSER app")
            assert (await second.call("AUTH app secret")).startswith("WRONGPASS")
            with pytest.raises(EOFError):
                await first.read()

    run(main())


@pytest.mark.slow
def test_a_gateway_sets_and_resets_every_parameter_that_a_node_accepts(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            client, names = await bench.gateway_client(), [*PARSERS, *IGNORED_DEFAULTS]
            shown = await client.call("CONFIG GET", *names)
            assert await client.call("CONFIG SET", *shown) == b"OK"
            assert await client.call("CONFIG SET hz 20") == b"OK"
            assert await bench.admin.call("CONFIG GET hz") == [b"hz", b"20"]
            resets = [word for name in names for word in (name, "default")]
            assert await client.call("CONFIG SET", *resets) == b"OK"
            assert await bench.admin.call("CONFIG GET", *names) == shown

    run(main())


def test_changes_of_users_wait_for_a_silent_gateway_only_once(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, _ = await bench.start_gateway()
            queries: list[object] = []
            kind, _ = gateway.host.admin._entries["settings?"]
            gateway.host.admin._entries["settings?"] = kind, lambda *query: queries.append(query)
            awaited = bench.node.services._settings._awaited_guests
            bench.admin.send("ACL", "SETUSER", "first")
            await until(lambda: awaited and queries)
            awaited[next(iter(awaited))] -= SPREAD_SECONDS
            assert await bench.admin.read() == b"OK"
            since = dict(awaited)
            assert await bench.admin.call("ACL SETUSER second") == b"OK"
            assert awaited == since
            assert not bench.node.services._settings._guests_behind(1 << 40)

    run(main())


def test_status_and_metrics_list_a_gateway_while_it_is_connected(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway()
            node = bench.node
            await until(lambda: shared_guests(node.shared))
            status = parse_status(await (await bench.connect(port)).call("RAFTER.STATUS"))
            assert [row["id"] for row in status.nodes] == [1]
            (row,) = records_of(status.others["gateways"])
            assert (row["client"], row["version"]) == (b"127.0.0.1:%d" % port, __version__.encode())
            metrics, _ = Exposition(NodeCollector(node.config, node.shared, list)).render("")
            assert b"\nrafter_gateways 1.0\n" in metrics
            assert f'host="127.0.0.1",version="{__version__}"}} 1.0'.encode() in metrics
            bench.running.remove(gateway)
            await gateway.close()
            await until(lambda: not shared_guests(node.shared))

    run(main())


def test_a_node_takes_no_order_from_a_gateway(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway()
            node, orders = bench.node.services, []
            node.host.admin._entries["lead"] = Lead, lambda *order: orders.append(order)
            Lead(1).post(gateway.exchanger, 1, 0)
            await (await bench.connect(port)).call("SET key value")
            assert not orders
            replies: list[object] = []
            password = partial(Configure, values=[("requirepass", "secret")], token=1, version=1)
            gateway._queries.request(password, replies.append)
            await until(lambda: replies)
            assert "CONFIG SET failed (possibly related to argument 'requirepass')" in str(replies)
            for channel, item in (
                (Channel.CLUSTER_MAP, ["finalize", 1]),
                (Channel.RAFT, []),
            ):
                counters = node.exchanger.counters
                closed, made = counters.bad_frames_total, gateway.exchanger.counters.links_up_total
                assert gateway.exchanger.post(1, 0, channel, item)
                gateway.exchanger.flush()
                await until(lambda made=made: gateway.exchanger.counters.links_up_total > made)  # type: ignore[misc]  # a default
                assert counters.bad_frames_total == closed + 1

    run(main())


@pytest.mark.parametrize("later", [-1, 0, 1])
def test_a_gateway_starts_again_after_a_recovery_whatever_the_versions(
    tmp_path: Path, later: int
) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            await bench.admin.call("ACL SETUSER app on")
            gateway, _ = await bench.start_gateway()
            node, known = bench.node.services, gateway._map.publication
            client = await bench.connect(gateway._config.client.port)
            document = Document.unpack(known.settings.document, [])
            for lineage, starts_again in (document.lineage, 0), (UNSET, 0), ("recovered", 1):
                document.lineage, version = lineage, known.settings.version + later
                settings = replace(known.settings, version=version, document=document.pack())
                sent = replace(known, settings=settings)
                node.exchanger.post(gateway._config.node.id, 0, Channel.CLUSTER_MAP, sent)
                await client.call("GET key")
                assert gateway._shared.get(0, Counter.NEEDS_INVITATION) == starts_again

    run(main())


def test_a_gateway_needs_client_certificates_if_its_node_does(tmp_path: Path) -> None:
    tls = {f"client.tls_{name}": "file" for name in ("ca", "certificate", "key")}
    unix = {"gateway.tcp": "false", "client.unixsocket": "/run/gateway.sock"}

    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            plain, requests = load_config().config, bench.node.services._map.node_requests
            parse_invitation(await bench.admin.call("RAFTER.NODE GATEWAY 1")).check(plain)
            requests._config = load_config(overrides=tls).config
            invitation = parse_invitation(await bench.admin.call("RAFTER.NODE GATEWAY 1"))
            with pytest.raises(JoinError, match="only clients with certificates"):
                invitation.check(plain)
            for cure in (tls, unix, {"gateway.require_certificates": "false"}):
                invitation.check(load_config(overrides=cure).config)

    run(main())


def test_a_node_forgets_the_subscriptions_of_a_gateway_that_has_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway()
            await (await bench.connect(port)).call("SUBSCRIBE news")
            interest = bench.node.services._messages._others
            await until(interest.subscribed)
            gateway.drain.begin()
            await until(gateway.drain.is_drained)
            bench.running.remove(gateway)
            await gateway.close()
            await until(lambda: not bench.node.services.exchanger.guests)
            monkeypatch.setattr(absence, "KEPT_SECONDS", -1.0)
            bench.node.services._messages.housekeep()
            assert not interest.subscribed()

    run(main())


@pytest.mark.slow
def test_messages_and_queries_pass_from_one_gateway_to_another(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            subscriber, publisher = await bench.gateway_client(), await bench.gateway_client()
            await subscriber.call("SUBSCRIBE news")
            await publisher.call("PUBLISH news hello")
            assert await subscriber.read() == [b"message", b"news", b"hello"]
            assert await publisher.call("PUBSUB NUMSUB news") == [b"news", 1]
            assert await bench.admin.call("PUBSUB CHANNELS") == [b"news"]

    run(main())


@pytest.mark.slow
def test_a_node_shows_the_present_certificate_of_a_gateway_and_can_revoke_it(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)

    def files_of(name: str) -> dict[str, str]:
        _, certificate, key, ca, _ = authority.files(name)
        files = {"certificate": certificate, "key": key, "ca": ca}
        return {f"peer__tls_{setting}": str(path) for setting, path in files.items()}

    async def main() -> None:
        async with bench_of(tmp_path / "data", **files_of("node-1")) as bench:
            files = files_of("node-gateway")
            gateway, _ = await bench.start_gateway(0.0, **files)
            shared = bench.node.shared

            def is_shown() -> bool:
                expiry, _ = expiry_of(files["peer__tls_certificate"], "")
                return [row[b"certificate_expiry"] for row in guest_rows(shared)] == [expiry]

            await until(is_shown)
            authority.issue("node-gateway", not_after=now() + DAY)
            assert not is_shown()
            gateway.reload_tls()
            await until(is_shown)
            Authority(tmp_path).issue("node-1")  # in the place of the old one
            bench.node.services.reload_tls()
            await until(lambda: not shared_guests(shared))

    run(main())


@pytest.mark.parametrize(("configured", "mib"), [("0", 256), ("4gb", 256), ("25%", 64), ("1mb", 1)])
def test_the_clients_of_a_gateway_get_a_small_part_of_its_host(
    tmp_path: Path, configured: str, mib: int
) -> None:
    async def main() -> None:
        async with bench_of(tmp_path, node__maxmemory_clients=configured) as bench:
            gateway, _ = await bench.start_gateway()
            assert gateway.front.clients.memory.limit_bytes == mib << 20

    run(main())


def test_a_node_keeps_no_results_for_a_gateway_that_has_stopped(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway()
            await (await bench.connect(port)).call("EVAL", "return string.rep('x', 9999)", "1", "a")
            groups = bench.node.services.host.services.values()
            machines: list[Any] = [each.replica.machine for each in groups]

            def kept_bytes() -> int:
                sessions = [each for machine in machines for _, each in machine._sessions.items()]
                return sum(each.result_bytes for each in sessions)

            assert kept_bytes() >= 9999
            bench.running.remove(gateway)
            await gateway.close()
            await until(lambda: not kept_bytes())

    run(main())
