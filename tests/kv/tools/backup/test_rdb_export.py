import io
import socket

from rafter_kv.tools.backup.rdb_export import serve


def test_a_lost_connection_is_reported_and_not_opened_again() -> None:
    ours, theirs = socket.socketpair()
    theirs.close()
    serve(ours, output := io.BytesIO())
    assert output.getvalue() == b"-ERR the export failed: the connection was lost\r\n"
