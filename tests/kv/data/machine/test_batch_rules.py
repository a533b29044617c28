from typing import cast

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.long_bytes import LongBytes
from rafter_core.sessions.batch import (
    COMMANDS_MAX,
    WORD_MAX,
    Batch,
    BatchError,
    PayloadError,
    blob_of,
    pack_commands,
    pack_payload,
    unpack_commands,
    unpack_payload,
)
from rafter_core.slices import finish as completed
from rafter_core.state_machine import Update
from rafter_kv.data.machine.batch_rules import KV_RULES, REFUSED, without_growth
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.data.machine.steps import (
    DECIDE,
    FINISH,
    TOGETHER,
    TRANSACTION,
    TRANSACTION_COMMANDS_MAX,
    WATCH,
)
from rafter_kv.results import OUT_OF_MEMORY
from rafter_transport.payload import pack_item, unpack

SET = [b"SET", b"k", b"v"]
GET = [b"GET", b"k"]


def wire(**changes: object) -> list[object]:
    """What ``to_wire`` gives for one write, with single fields changed."""
    fields: dict[str, object] = {
        "group": 1,
        "session": 2,
        "sequence": 3,
        "acknowledged_below": 2,
        "blob": pack_commands([SET]),
        "positions": None,
        "reads": b"",
    }
    return list((fields | changes).values())


def test_a_blob_holds_the_writes_alone_in_their_order() -> None:
    batch = Batch(1, 2, 3, 2, [GET, SET, GET, [b"DEL", b"k"]], [1, 3])
    assert unpack_commands(batch.blob) == [tuple(SET), (b"DEL", b"k")]


@pytest.mark.slow
@given(
    st.lists(st.lists(st.binary(max_size=300), min_size=1, max_size=20), max_size=20),
    st.integers(0, WORD_MAX),
)
def test_the_packed_format_is_unchanged(commands: list[list[bytes]], word: int) -> None:
    assert pack_commands(commands) == msgpack.packb(commands)
    batch = Batch(1, word, word >> 32, 1, commands)
    payload = [word, [word, word >> 32, 1, batch.blob]]
    assert pack_payload(word, [batch]) == msgpack.packb(payload)


def test_long_arguments_are_copied_first_for_the_entry() -> None:
    commands = [[b"SET", b"k", bytes(1 << 20)], [b"DEL", b"k"]]
    blob = blob_of(commands)
    assert isinstance(blob, LongBytes)
    assert any(piece is commands[0][2] for piece in blob.chunks)
    long, short = Batch(1, 5, 1, 1, commands, None, blob), Batch(1, 6, 1, 1, [SET])
    items = [5, 1, 1, pack_commands(commands), 6, 1, 1, pack_commands([SET])]
    assert pack_payload(9, [long, short]) == msgpack.packb([9, items])
    assert Batch.from_wire(unpack(pack_item(long.to_wire())), KV_RULES).blob == pack_commands(
        commands
    )


@pytest.mark.parametrize(
    ("commands", "positions"),
    [
        ([SET, SET], None),
        ([SET, SET], [0, 1]),
        ([GET, SET, GET], [1]),
        ([GET], []),
        ([], None),
        ([[TOGETHER], GET, SET, GET], None),
        ([[TOGETHER, b"15", b"k", b"token"], [b"@15", b"GET", b"k"]], None),
        ([[TOGETHER, b"0", b"k", b"token"], GET], []),
        ([[WATCH, b"k", b"l"], [b"@15", WATCH, b"k"]], []),
        ([GET, SET, [TRANSACTION, b"2"], GET, SET, GET], [1, 2, 3, 4]),
    ],
)
def test_a_batch_survives_the_wire(
    commands: list[list[bytes]], positions: list[int] | None
) -> None:
    sent = Batch(1, 2, 3, 2, commands, positions)
    received = Batch.from_wire(msgpack.unpackb(msgpack.packb(sent.to_wire())), KV_RULES)
    assert [list(command) for command in received.commands] == commands
    assert received.write_positions == positions
    assert received.blob == sent.blob
    assert (received.group, received.session, received.sequence) == (1, 2, 3)
    assert received.acknowledged_below == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    "item",
    [
        None,
        [],
        wire()[:-1],
        wire(group=-1),
        wire(session=1 << 64),
        wire(sequence=True),
        wire(sequence=b"1"),
        wire(blob="text"),
        wire(blob=b"\xc1"),
        wire(blob=b"\x91"),
        wire(blob=msgpack.packb(5)),
        wire(blob=msgpack.packb([5])),
        wire(blob=msgpack.packb([[]])),
        wire(blob=msgpack.packb([[b"SET", b"k", 5]])),
        wire(blob=msgpack.packb([["SET", "k", "v"]])),
        wire(blob=pack_commands([[b"SRANDMEMBER", b"k"]])),
        wire(blob=pack_commands([[b"SRANDMEMBER", b"k"], [TOGETHER]])),
        wire(blob=pack_commands([[TOGETHER, b"16", b"k", b"token"], GET])),
        wire(blob=pack_commands([[TOGETHER, b"0", b"k"], GET])),
        wire(blob=pack_commands([[TOGETHER], [WATCH, b"k"]])),
        wire(blob=pack_commands([[WATCH, b"k"]])),
        wire(blob=pack_commands([[TRANSACTION], SET])),
        wire(blob=pack_commands([[TRANSACTION, b"0"], SET])),
        wire(blob=pack_commands([[TRANSACTION, b"%d" % (TRANSACTION_COMMANDS_MAX + 1)], SET])),
        wire(positions=[], blob=pack_commands([]), reads=pack_commands([[TRANSACTION, b"1"], GET])),
        wire(positions=[], blob=pack_commands([]), reads=pack_commands([[WATCH]])),
        wire(positions=[], blob=pack_commands([]), reads=pack_commands([[TOGETHER], SET])),
        wire(blob=pack_commands([[b"SET", b"k"]])),
        wire(blob=pack_commands([[b"set", b"k", b"v"]])),
        wire(blob=pack_commands([[b"PING"]])),
        wire(blob=pack_commands([[b"DEL", b"k"]] * (COMMANDS_MAX + 1))),
        wire(positions=[0], reads=pack_commands([SET])),
        wire(positions=[], reads=pack_commands([GET])),
        wire(positions=[2], reads=pack_commands([GET])),
        wire(positions=[-1], reads=pack_commands([GET])),
        wire(positions=[0, 1], reads=pack_commands([GET])),
        wire(positions=["0"], reads=pack_commands([GET])),
        wire(positions=5, reads=pack_commands([GET])),
        wire(positions=[0], reads=b""),
    ],
)
def test_malformed_batches_are_refused(item: object) -> None:
    with pytest.raises(BatchError):
        Batch.from_wire(item, KV_RULES)


def test_repeated_positions_are_refused() -> None:
    with pytest.raises(BatchError, match="distinct"):
        Batch.from_wire(
            wire(blob=pack_commands([SET, SET]), positions=[0, 0], reads=pack_commands([GET])),
            KV_RULES,
        )


def test_a_payload_carries_the_blobs_as_they_are() -> None:
    batches = [Batch(1, 2, 3, 2, [SET]), Batch(1, 9, 1, 1, [GET, SET], [1])]
    content = unpack_payload(pack_payload(77, batches))
    timestamp_ms, items = content.timestamp_ms, content.items
    assert timestamp_ms == 77
    assert items == [2, 3, 2, batches[0].blob, 9, 1, 1, batches[1].blob]


@pytest.mark.parametrize(
    "payload",
    [
        b"\xc1",
        b"\x92\x01",
        msgpack.packb(5),
        msgpack.packb([1]),
        msgpack.packb([1, [2, 3]]),
        msgpack.packb([b"1", []]),
        msgpack.packb([1, {}]),
        msgpack.packb([1, []]) + b"\x00",
    ],
)
def test_an_unreadable_payload_is_an_error_of_its_own(payload: bytes) -> None:
    with pytest.raises(PayloadError):
        unpack_payload(payload)


def test_without_memory_only_what_needs_more_is_refused_and_all_replicas_agree() -> None:
    commands = [SET, GET, [b"DEL", b"old"], [b"INCR", b"n"], [b"EXPIRE", b"old", b"9"], [b"DBSIZE"]]
    filled = pack_payload(1000, [Batch(1, 5, 1, 1, [[b"SET", b"old", b"x"]])])
    batch = completed(without_growth(Batch(1, 5, 2, 1, commands, [0, 2, 3, 4])))
    entry = pack_payload(1000, [batch])
    leader, follower = KeyValueMachine(), KeyValueMachine()
    outcomes = []
    for machine, context in ((leader, [batch]), (follower, None)):
        machine.update([Update(1, filled, None)])
        (applied,) = machine.update([Update(2, entry, context)])
        (outcome,) = cast("list[BatchOutcome]", applied)
        outcomes.append(outcome.results)
    assert outcomes[0] == [OUT_OF_MEMORY, None, 1, OUT_OF_MEMORY, 0, 0]
    assert outcomes[1] == [OUT_OF_MEMORY, 1, OUT_OF_MEMORY, 0]
    assert leader.hash() == follower.hash()


def test_without_memory_a_small_transaction_is_refused_whole() -> None:
    growing, shrinking = [[b"DEL", b"a"], SET], [[b"DEL", b"k"], GET]
    commands = [
        [TRANSACTION, b"2"], *growing, [b"DEL", b"b"], [TRANSACTION, b"2"], *shrinking, SET,
    ]  # fmt: skip
    batch = completed(without_growth(Batch(1, 5, 1, 1, commands)))
    (applied,) = KeyValueMachine().update([Update(1, pack_payload(1, [batch]), [batch])])
    (outcome,) = cast("list[BatchOutcome]", applied)
    refusal = f"-EXECABORT Transaction discarded because of: {OUT_OF_MEMORY[1:]}"
    assert outcome.results == [refusal] * 3 + [0, "+OK", 0, None, OUT_OF_MEMORY]


def test_a_batch_that_needs_no_memory_stays_as_it_is() -> None:
    batch = Batch(1, 2, 3, 2, [GET, [b"DEL", b"k"]], [1])
    assert completed(without_growth(batch)) is batch


def test_a_decided_transaction_commits_even_without_memory() -> None:
    growing = [[b"RESTORE", b"k", b"0", b"payload", b"REPLACE"]]
    finish = Batch(1, 5, 2, 1, [[TOGETHER], [FINISH, b"7", b"1"], *growing])
    assert completed(without_growth(finish)) is finish
    decide = Batch(1, 5, 2, 1, [[TOGETHER], [DECIDE, b"7", b"2"], *growing])
    assert {command[0] for command in completed(without_growth(decide)).commands} == {REFUSED}
