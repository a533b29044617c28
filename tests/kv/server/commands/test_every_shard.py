from typing import Any

from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.monitoring.command_watch import CommandWatch, Join
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient


class WatchOfThree(CommandWatch):
    """Stands for two more shards, whose answers are 10 and 20."""

    def ask(self, question: list[Any], join: Join, _slot: ReplySlot, _position: int) -> Result:
        return join([self.answer(question), 10, 20])


def test_a_shard_port_reports_on_its_shard_and_the_shared_port_on_all() -> None:
    front_end = FakeFrontEnd()
    clients = front_end.clients
    clients.watch = WatchOfThree(clients.statistics, clients.pause, clients.watch.settings)
    with serving(front_end) as server:
        with RawClient(server.port) as client:
            assert client.command(b"SLOWLOG", b"LEN") == b":30\r\n"
        front_end.answers_for_shard = True
        with RawClient(server.port) as client:
            assert client.command(b"SLOWLOG", b"LEN") == b":0\r\n"
