"""The status that shard 0 hands to the supervisor."""

from rafterd.multiraft.shared_status import STATUS_BYTES_MAX, SharedStatus


def test_requests_are_merged() -> None:
    status = SharedStatus()
    status.request()
    status.request()
    assert [status.take_request(), status.take_request()] == [True, False]


def test_the_latest_status_that_fits_is_read() -> None:
    status = SharedStatus()
    assert status.read() == b""
    for text in (b"the first", b"second", bytes(STATUS_BYTES_MAX + 1)):
        status.write(text)
    assert status.read() == b"second"
