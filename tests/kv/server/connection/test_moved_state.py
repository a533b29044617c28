"""A connection that moves keeps its user's limits, and does not outlive the user."""

from functools import partial
from unittest.mock import Mock

import pytest
import uvloop

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.moved_state import pack_state, restore_state
from rafter_kv.server.front_end.acl.user import User
from tests.kv.fake_front_end import FakeFrontEnd

READER = User(b"reader", commands=frozenset([b"GET"]), rules=(b"-@all", b"+get"))


async def write_after_move(users: dict[bytes, User]) -> Mock:
    """Move a connection of READER to a shard with `users`, send a SET, return the transport."""
    before = RespConnection(FakeFrontEnd(1))
    before.user = READER
    after = RespConnection(FakeFrontEnd(1))
    after.front_end.clients.users = users
    after.restore = partial(restore_state, pack_state(before))
    transport = Mock()
    for name in ("get_extra_info", "write", "close", "set_write_buffer_limits"):
        getattr(transport, name).return_value = None
    transport.is_closing.return_value = transport.can_write_eof.return_value = False
    transport.get_write_buffer_size.return_value = 0
    after.connection_made(transport)
    after.data_received(b"SET key value\r\n")
    after.flush_replies()
    return transport


def test_the_limits_of_a_user_hold_at_the_new_shard() -> None:
    transport = uvloop.run(write_after_move({b"reader": READER}))
    assert transport.write.call_args.args[0].startswith(b"-NOPERM")
    transport.close.assert_not_called()


@pytest.mark.parametrize("users", [{}, {b"reader": READER._replace(passwords=(b"new",))}])
def test_it_is_closed_if_its_user_was_removed_or_changed(users: dict[bytes, User]) -> None:
    transport = uvloop.run(write_after_move(users))
    transport.write.assert_not_called()
    transport.close.assert_called_once()
