"""Whom a peer port without TLS admits."""

from pathlib import Path

import msgspec
import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_users
from rafter_transport.handshake import HandshakeRefusedError, Lane, decode_answer, encode_hello
from rafterd.config.loading import load_config
from rafterd.counters import Counter
from rafterd.shard.gateway.services import GatewayServices
from rafterd.shard.guest_login import check_login, make_login
from tests.daemon.engine_bench import run
from tests.daemon.shard.gateway.kit import Bench, bench_of
from tests.daemon.shard_kit import RunningServices, make_config
from tests.support.waiting import until
from tests.transport.support import LogRecorder, RawPeer, make_hello

CONFIG = load_config().config
USERS = parse_users(
    b"""
    user default on >secret ~* +@all
    user gateway on >old >new +rafter.node|gateway
    user selected on >secret (+rafter.node|gateway)
    user open on nopass +rafter.node|gateway
    user app on >secret ~* +@all -@admin
    user guest on nopass +ping
    user disabled off >secret +@all
    """,
    COMMANDS,
)


@pytest.mark.parametrize(
    ("name", "password", "is_valid"),
    [
        (b"", b"secret", True), (b"gateway", b"old", True), (b"gateway", b"new", True),
        (b"selected", b"secret", True), (b"open", b"", True),
        (b"", b"", False), (b"gateway", b"secret", False), (b"app", b"secret", False),
        (b"guest", b"", False), (b"disabled", b"secret", False), (b"deleted", b"secret", False),
    ],
)  # fmt: skip
def test_a_login_is_valid_if_the_client_port_would_invite_it(
    name: bytes, password: bytes, is_valid: bool
) -> None:
    login = make_login({}, (name, password), b"challenge")
    assert (check_login(USERS, CONFIG, b"challenge", login) is None) is is_valid


def test_a_proof_answers_only_its_own_challenge() -> None:
    assert check_login(USERS, CONFIG, b"second", make_login({}, (b"", b"secret"), b"first"))


def test_a_password_must_stand_in_for_a_client_certificate() -> None:
    client = msgspec.structs.replace(CONFIG.client, tls_ca="ca.crt")
    config = msgspec.structs.replace(CONFIG, client=client)
    assert check_login(USERS, config, b"", make_login({}, (b"open", b""), b""))
    assert not check_login(USERS, config, b"", make_login({}, (b"gateway", b"new"), b""))


@pytest.mark.slow
@pytest.mark.parametrize("password", ["", "wrong"])
def test_a_gateway_without_the_password_gets_nothing_and_both_sides_say_what_helps(
    tmp_path: Path, password: str
) -> None:
    async def main() -> None:
        async with bench_of(tmp_path, client__requirepass="secret") as bench:
            await until(lambda: bench.node.services._settings.has_cluster_users)
            with LogRecorder() as log:
                gateway, _ = await bench.dialling_gateway(client__requirepass=password)
                for event in ("handshake refused", "cannot connect"):
                    assert "set RAFTERCLI_USER and RAFTERCLI_PASSWORD" in await log.until(event)
            assert not bench.node.services.exchanger.guests
            assert not gateway.exchanger.counters.frames_received_total

    run(main())


async def reconnect(bench: Bench, gateway: GatewayServices) -> None:
    counters = gateway.exchanger.counters
    before, refusals = counters.links_up_total, counters.handshakes_refused_total
    bench.node.services.exchanger._listener.drop(gateway._config.node.id)
    await until(lambda: counters.links_up_total > before)
    assert counters.handshakes_refused_total == refusals


@pytest.mark.slow
def test_a_running_gateway_reconnects_after_a_password_is_set_or_changed(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path) as bench:
            gateway, port = await bench.start_gateway()
            for password in ("first", "second"):
                assert await bench.admin.call("CONFIG SET requirepass", password) == b"OK"
                await reconnect(bench, gateway)
                client = await bench.connect(port)
                assert await client.call("AUTH", password) == b"OK"
                assert await client.call("SET key value") == b"OK"

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize("change", ["DELUSER gateway", "SETUSER gateway off"])
def test_a_gateway_whose_user_is_revoked_starts_again_and_cannot_reconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str
) -> None:
    monkeypatch.setenv("RAFTERCLI_USER", "gateway")
    monkeypatch.setenv("RAFTERCLI_PASSWORD", "own")

    async def main() -> None:
        async with bench_of(tmp_path, client__requirepass="secret") as bench:
            await bench.admin.call("ACL SETUSER gateway on >own +rafter.node|gateway")
            gateway, _ = await bench.start_gateway()
            await reconnect(bench, gateway)
            assert not gateway._counters[Counter.NEEDS_INVITATION]
            await bench.admin.call(f"ACL {change}")
            await until(lambda: gateway._counters[Counter.NEEDS_INVITATION])
            with LogRecorder() as log:
                bench.node.services.exchanger._listener.drop(gateway._config.node.id)
                await log.until("refused by the peer: the gateway has no valid user and password")
            assert not bench.node.services.exchanger.guests

    run(main())


async def refusal_of(node: RunningServices, number: int, lane: Lane) -> str:
    """Return the code with which a node refuses a hello of its own cluster."""
    hello = make_hello(
        number, lane=lane, cluster_id=node.config.cluster_id, feature_level=FEATURE_LEVEL
    )
    raw = await RawPeer.dial(node.config.peer.port)
    raw.write(encode_hello(hello))
    with pytest.raises(HandshakeRefusedError) as refused:
        decode_answer(await raw.read())
    await raw.close()
    return refused.value.code


def test_an_empty_node_admits_no_gateway_before_it_knows_the_users(tmp_path: Path) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, nodes=3)) as node:
            assert await refusal_of(node, 40_000, Lane.GUEST) == "users"

    run(main())


@pytest.mark.slow
def test_a_node_without_peers_or_invitations_admits_no_peer_on_any_lane(tmp_path: Path) -> None:
    async def main() -> None:
        async with bench_of(tmp_path, client__requirepass="secret") as bench:
            await until(lambda: bench.node.services._settings.has_cluster_users)
            for lane in Lane:
                assert await refusal_of(bench.node, 1, lane) == "own-node"
                code = "login" if lane is Lane.GUEST else "unknown-node"
                assert await refusal_of(bench.node, 2, lane) == code

    run(main())
