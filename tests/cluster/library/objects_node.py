"""A node with a class and the ready types: `python objects_node.py NODE FIRST_PORT DIRECTORY`.

It also runs with rafter 0.4.0. With a fourth argument it is a client of that node instead, which
works until its input ends, at least for one round, and then prints what the groups have
acknowledged.
"""

import contextlib
import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from pydantic import AfterValidator, BaseModel, PlainSerializer, PlainValidator, SecretStr

from rafterd import GroupFailed, NodeClient, NodeConfig, NotExecuted, OutcomeUnknown, SyncNode
from rafterd.objects import SyncDict, SyncLocks, SyncQueue, command, proxy, query, replicated

HAS_MODELS = os.environ.get("FIRST_LEVEL") != "4"
HAS_EXACT_MODELS = int(os.environ.get("FIRST_LEVEL", "0")) >= 6


class Note(BaseModel, extra="forbid"):
    sender: str
    text: str = ""


class Login(Note):
    password: SecretStr
    cents: Annotated[int, AfterValidator(lambda euros: 100 * euros)]
    _origin: str = ""


class Booking(Login):
    """Only its own validator and serializer know the type of `seats`."""

    seats: Annotated[
        range, PlainValidator(lambda n: n if type(n) is range else range(n)), PlainSerializer(len)
    ]


def exchange_models(group, sender):
    """Write models, and check that those of all workers arrive as they were."""
    kinds = [(Login, {}), (Booking, {"seats": 3})]
    for cls, more in kinds if int(os.environ["FIRST_LEVEL"]) >= 7 else kinds[:1]:
        login, logins = cls(sender=sender, password="tulip", cents=5, **more), SyncDict(group, cls)
        login._origin = sender
        logins.set(f"{cls.__name__}/{sender}", login)
        listing = logins.items(f"{cls.__name__}/")
        assert not listing.undecodable
        for each in listing.values():
            found = each.password.get_secret_value(), each.cents, each._origin
            assert found == ("tulip", 500, each.sender)
            assert not more or each.seats == range(3)
    for each in *listing.values(), *SyncDict(group, Note).items("note/").values():
        assert "text" not in each.model_fields_set


@dataclass
class Entry:
    tags: set[str]
    weight: float = 0


class Ledger:
    entries: dict[str, Entry] = {}  # noqa: RUF012

    @command(raises=ValueError)
    def add(self, name: str, is_valid: bool) -> None:
        self.entries[name] = Entry({"a", "b"})
        if not is_valid:
            raise ValueError(name)

    @command
    def remove(self, name: str) -> None:
        del self.entries[name]

    if HAS_MODELS:

        @command
        def sign(self, note: Note) -> Note:
            self.entries[note.sender] = Entry(note.model_fields_set)
            return note

    @query
    def names(self) -> list[str]:
        return [*self.entries]


def serve(me, first_port, directory):
    peers = {node: f"127.0.0.1:{first_port + node - 1}" for node in (1, 2, 3)}
    config = NodeConfig(
        node_id=me, peers=peers, data=directory / str(me), socket=directory / f"s{me}",
        snapshot_after_bytes=20_000, **json.loads(os.environ.get("SETTINGS", "{}")),
    )  # fmt: skip
    makes = replicated(Ledger), SyncDict.machine, SyncLocks.machine, SyncQueue.machine
    with SyncNode(config) as node:
        for number, make in enumerate(makes, 1):
            with contextlib.suppress(GroupFailed):
                node.create_group(number, make)
        sys.stdout.write("\n")
        sys.stdout.flush()
        sys.stdin.read()


def work(client, prefix, is_over):
    """Return the names that each group has acknowledged, and the tokens of the lock."""
    ledger, values = proxy(Ledger, client.group(1)), SyncDict(client.group(2), int)
    locks, jobs = SyncLocks(client.group(3)), SyncQueue(client.group(4), str)
    done = {"added": [], "set": [], "put": [], "got": [], "tokens": []}
    notes = SyncDict(client.group(2), Note) if HAS_MODELS else None
    for count in range(sys.maxsize):
        if done["got"] and is_over.wait(0.02):
            break
        name = f"{prefix}{count}"
        with contextlib.suppress(NotExecuted, OutcomeUnknown, TimeoutError):
            with contextlib.suppress(ValueError):
                ledger.add(f"invalid {name}", False)
            ledger.add(name, True)
            done["added"].append(name)
            values.set(name, count)
            done["set"].append(name)
            if HAS_MODELS:
                note = ledger.sign(Note(sender=prefix))
            if HAS_EXACT_MODELS:  # 0.5.0 cannot read the models that a dict stores by now
                notes.set(f"note/{prefix}", note)
                done["senders"] = [each.sender for each in notes.items("note/").values()]
                exchange_models(client.group(2), prefix)
            lease = locks.acquire("lock", ttl=1, timeout=3)
            done["tokens"].append(lease.token)
            locks.release(lease)
            jobs.put(name)
            done["put"].append(name)
            message = jobs.get(ack_within=1, timeout=1)
            done["got"].append(message.value)
            jobs.ack(message)
    return done


if __name__ == "__main__":
    node, port, path = int(sys.argv[1]), int(sys.argv[2]), Path(sys.argv[3])
    if sys.argv[4:]:
        ended = threading.Event()
        with ThreadPoolExecutor() as pool:
            working = pool.submit(work, NodeClient(path / f"s{node}"), sys.argv[4], ended)
            sys.stdin.read()
            ended.set()
        json.dump(working.result(), sys.stdout)
    else:
        serve(node, port, path)
