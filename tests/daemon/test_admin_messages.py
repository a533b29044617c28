"""Every ADMIN message keeps the bytes that released versions send, and none can kill a shard."""

import contextlib
import importlib
from pathlib import Path
from typing import Any

import pytest

import rafterd
from rafter_transport.payload import PayloadError, pack_item, unpack
from rafterd.cluster_map.load_exchange import Loads
from rafterd.cluster_settings.service import AppliedVersion, VersionQuery
from rafterd.integrity.checker import CheckAnswer, CheckEnd, CheckQuery
from rafterd.library.catalog.gossip import CatalogNews
from rafterd.multiraft.admin import AdminMessage, AdminTable
from rafterd.multiraft.host.run_exchange import RunMark
from rafterd.multiraft.leaders.handicaps import Handicapped
from rafterd.multiraft.leaders.leader_exchange import Leaders
from rafterd.multiraft.leaders.leadership import Lead, Unwilling
from rafterd.multiraft.leaders.progress_watch import DelayReport
from rafterd.multiraft.routing.time_exchange import Time
from rafterd.sentinel.service import PackedReport, PackedView
from rafterd.serving.backups.part_requests import PartAnswer, PartQuery
from rafterd.serving.connections.cluster_queries import ClientsAnswer, ClientsQuery
from rafterd.serving.connections.node_redirects import Invalidate, TargetGone
from rafterd.serving.connections.node_watch import Monitored
from rafterd.serving.connections.shard_queries import ShardAnswer, ShardQuery
from rafterd.serving.connections.stand_ins import StoodIn
from rafterd.serving.status.node_status import RelayedReport, StatusRequest
from rafterd.serving.status.status_report import StatusReport
from rafterd.shard.guest_desk import (
    AskInfo,
    AskStatus,
    Configure,
    Greet,
    GuestAnswer,
    GuestLoad,
    GuestState,
    StateNoted,
)
from rafterd.shard.leader_alerts import LeadersChanged
from rafterd.shard.memory.address_space import SpareSpace
from rafterd.shard.memory.limit import MemoryExcess, MemoryFree, MemoryFull
from rafterd.split_policy.survey import Busy, SurveyQuestion, SurveyReport
from rafterd.split_policy.write_pace import PaceWrites
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import RunningServices, make_config

SAMPLES: list[tuple[AdminMessage, str]] = [
    (Time(unix_ms=1700000000000, group_ms=7, log_ms=8), "94a474696d65cf0000018bcfe568000708"),
    (
        RunMark(
            node=2, incarnation=9223372036854775813, number=3, token=18446744073709551615, steps=7
        ),
        "96a46d61726b02cf800000000000000503cfffffffffffffffff07",
    ),
    (Handicapped(unused=1, groups=[(1, 2)]), "93ab68616e64696361707065640191920102"),
    (Unwilling(unused=1), "92a9756e77696c6c696e6701"),
    (Lead(group=300), "92a46c656164cd012c"),
    (DelayReport(sync_ms=4, apply_ms=2000), "93a664656c61797304cd07d0"),
    (Leaders(is_request=1, numbers=[7, 2, 9]), "93a76c6561646572730193070209"),
    (Loads(is_request=0, numbers=[7, 64, 10, 500]), "93a56c6f616473009407400acd01f4"),
    (CatalogNews(packed=b"news"), "92a7636174616c6f67c4046e657773"),
    (StatusRequest(number=5), "92a673746174757305"),
    (
        RelayedReport(node=2, shard=1, report=["status-of", 5, "", [], []]),
        "94aa7374617475732d766961020195a97374617475732d6f6605a09090",
    ),
    (
        StatusReport(
            number=5,
            version="0.8.0",
            shards=[[*range(22)]],
            groups=[[*range(20)]],
            feature_level=7,
            condition=1,
            expiry_seconds=1800000000,
            upgrade_held=0,
        ),
        (
            "99a97374617475732d6f6605a5302e382e3091dc0016000102030405060708090a0b0c0d0e0f1011"
            "1213141591dc0014000102030405060708090a0b0c0d0e0f101112130701ce6b49d20000"
        ),
    ),
    (LeadersChanged(), "91af6c6561646572732d6368616e676564"),
    (MemoryFull(reason=2), "92ab6d656d6f72792d66756c6c02"),
    (MemoryFree(size_bytes=1048576), "92ab6d656d6f72792d66726565ce00100000"),
    (SpareSpace(size_bytes=1048576), "92ab73706172652d7370616365ce00100000"),
    (MemoryExcess(group=1, index=7, size_bytes=4096), "94ad6d656d6f72792d6578636573730107cd1000"),
    (VersionQuery(unused=0), "92a973657474696e67733f00"),
    (AppliedVersion(version=12), "92a873657474696e67730c"),
    (
        PackedReport(unused=0, packed=b"report"),
        "93af73656e74696e656c2d7265706f727400c4067265706f7274",
    ),
    (PackedView(unused=0, packed=b"view"), "93ad73656e74696e656c2d7669657700c40476696577"),
    (CheckQuery(group=1, name=b"name"), "93aa636865636b2d61736b7301c4046e616d65"),
    (CheckAnswer(group=1, name=b"name", answer=-1), "94aa636865636b2d7361797301c4046e616d65ff"),
    (
        CheckEnd(group=1, term=4, state="rebuilding", detail="why", faulty=3),
        "96aa636865636b2d656e64730104aa72656275696c64696e67a377687903",
    ),
    (SurveyQuestion(round=6, packed=b"ask"), "93b17368617264696e672d7175657374696f6e06c40361736b"),
    (SurveyReport(round=6, packed=b"say"), "93af7368617264696e672d7265706f727406c403736179"),
    (PaceWrites(pause_ms=100), "92ab706163652d77726974657364"),
    (Busy(unused=0), "92ad7368617264696e672d6275737900"),
    (Monitored(unused=0, lines=b"+line"), "93a96d6f6e69746f72656400c4052b6c696e65"),
    (
        ShardQuery(number=8, query=["pin-client", 7]),
        "93aa73686172642d61736b730892aa70696e2d636c69656e7407",
    ),
    (ShardAnswer(number=8, answer=None), "93aa73686172642d7361797308c0"),
    (Invalidate(client_id=7, keys=[b"key"]), "93aa696e76616c69646174650791c4036b6579"),
    (TargetGone(client_id=7), "92ab7461726765742d676f6e6507"),
    (
        PartQuery(number=9, group=1, query=["image", b"name", 0]),
        "94a9706172742d61736b73090193a5696d616765c4046e616d6500",
    ),
    (StoodIn(group=3), "92a873746f6f642d696e03"),
    (PartAnswer(number=9, answer=[b"part", 4]), "93a9706172742d736179730992c4047061727404"),
    (Greet(number=1, version="0.9.0"), "93ac67756573742d67726565747301a5302e392e30"),
    (AskInfo(number=2), "92aa67756573742d696e666f02"),
    (AskStatus(number=3), "92ac67756573742d73746174757303"),
    (
        Configure(number=4, values=[("timeout", "5")], token=6, version=7),
        "95b067756573742d636f6e66696775726573049192a774696d656f7574a1350607",
    ),
    (GuestAnswer(number=5, packed=b"ok"), "93ac67756573742d616e7377657205c4026f6b"),
    (
        ClientsQuery(number=1, token=2, kind="list-clients", arguments=[7, []]),
        "95ac636c69656e74732d61736b730102ac6c6973742d636c69656e7473920790",
    ),
    (ClientsAnswer(number=1, answers=[b"id=7"]), "93ac636c69656e74732d736179730191c40469643d37"),
    (GuestState(clients=3, is_saturated=True), "93ab67756573742d737461746503c3"),
    (StateNoted(), "91b167756573742d73746174652d6e6f746564"),
    (GuestLoad(packed=b"load"), "92aa67756573742d6c6f6164c4046c6f6164"),
]
"""Each message, and its bytes from before it was a struct. Add samples, but never change one."""
ITEMS = [unpack(bytes.fromhex(packed)) for _, packed in SAMPLES]
each_sample = pytest.mark.parametrize(
    ("message", "packed"), SAMPLES, ids=[item[0] for item in ITEMS]
)


def handled(kind: type[AdminMessage], item: object, node: int = 1) -> list[AdminMessage]:
    """Return what the handler on node 1 gets."""
    messages: list[AdminMessage] = []
    table = AdminTable(1)
    table.add({kind: lambda _node, _shard, message: messages.append(message)})
    table.receive(node, 0, [item])
    return messages


def kinds_below(base: type[AdminMessage]) -> set[type[AdminMessage]]:
    return {kind for child in base.__subclasses__() for kind in (child, *kinds_below(child))}


def test_every_message_has_a_sample() -> None:
    root, users = Path(rafterd.__path__[0]), []
    for path in sorted(root.rglob("*.py")):
        source = path.read_text("utf-8")
        users += [path.name] if "Channel.ADMIN" in source else []
        if "tag=" in source:
            importlib.import_module(".".join(path.relative_to(root.parent).with_suffix("").parts))
    declared = {
        kind
        for kind in kinds_below(AdminMessage)
        if kind.__module__.startswith("rafterd.") and kind.__struct_config__.tag
    }
    assert declared == {type(message) for message, _ in SAMPLES}
    expected = ["admin.py", "routing_host.py", "guest_desk.py"]  # the last allows it to guests
    assert users == expected, "nothing else sends or receives on the channel"


@pytest.mark.slow
@each_sample
def test_a_message_keeps_its_bytes(message: AdminMessage, packed: str) -> None:
    assert pack_item(message.item()).hex() == packed
    assert handled(type(message), unpack(bytes.fromhex(packed))) == [message]


@pytest.mark.slow
@each_sample
def test_extra_fields_are_treated_as_in_released_versions(
    message: AdminMessage, packed: str
) -> None:
    item = [*unpack(bytes.fromhex(packed)), "later"]
    if item[0].startswith(("check-", "part-", "memory-excess")):
        with pytest.raises(PayloadError, match=f"invalid {item[0]}"):
            handled(type(message), item)
    else:
        assert handled(type(message), item) == ([] if item[0] == "catalog" else [message])


def test_the_time_of_a_release_that_reports_no_group_time_is_accepted() -> None:
    assert handled(Time, ["time", 1700000000000]) == [Time(1700000000000, 0)]


@pytest.mark.parametrize("item", [["later"], ["later", "x"], [7, 1], [[], 1], ["delays", 1]])
def test_unknown_kinds_and_malformed_lenient_ones_are_ignored(item: list[Any]) -> None:
    assert handled(DelayReport, item) == []


def test_text_is_not_taken_for_bytes() -> None:
    with pytest.raises(PayloadError):
        handled(CheckQuery, ["check-asks", 1, "bmFtZQ=="])


def test_a_local_message_from_another_node_is_ignored() -> None:
    assert handled(TargetGone, ["target-gone", 7], node=2) == []


def test_a_shard_handles_every_kind_and_survives_malformed_ones(tmp_path: Path) -> None:
    wrong: list[Any] = [None, True, -1, 1 << 63, 1.5, "x", b"\xa1\xff", [], [[]], [None]]

    async def main() -> None:
        async with RunningServices(make_config(tmp_path, nodes=2)) as running:
            table = running.services.host.admin
            others = {"catalog", "guest-answer", "guest-state-noted"}
            assert {*table._entries} == {item[0] for item in ITEMS} - others
            for item in ITEMS:
                for at in range(1, len(item)):
                    changed = [[*item[:at], value, *item[at + 1 :]] for value in wrong]
                    for each in (item[:at], *changed):
                        with contextlib.suppress(PayloadError):
                            table.receive(2, 0, [each])
            running.services.tick()
            running.services.publish()
            running.services.housekeep()
            assert not running.fatal

    run(main())
