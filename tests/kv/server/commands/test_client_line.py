from rafter_kv.server.commands.client_line import client_line
from rafter_kv.server.connection.connection import RespConnection
from tests.kv.fake_front_end import FakeFrontEnd


def test_a_client_has_the_fields_of_redis_and_a_printable_command() -> None:
    client = RespConnection(FakeFrontEnd())
    client.name, client.last_name, client.last_seconds = b"me", b"GE\x00T", 5.0
    line = client_line(client, 7.5, None)
    assert line.endswith(b"\n")
    fields = dict(field.split(b"=") for field in line.split())
    assert [*fields][:6] == [b"id", b"addr", b"laddr", b"fd", b"name", b"age"]
    assert (fields[b"name"], fields[b"idle"], fields[b"cmd"]) == (b"me", b"2", b"ge?t")
    client.readonly = True
    assert b" flags=r " in client_line(client, 7.5, b"client|info")
