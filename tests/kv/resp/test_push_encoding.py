"""Pushes in both versions of the protocol."""

from rafter_kv.resp.reply_encoding import Push, encode_push


def test_a_push_is_an_array_in_version_2() -> None:
    assert encode_push([b"subscribe", None, 1], 2) == b"*3\r\n$9\r\nsubscribe\r\n$-1\r\n:1\r\n"
    assert encode_push([b"subscribe", None, 1], 3) == b">3\r\n$9\r\nsubscribe\r\n_\r\n:1\r\n"


def test_a_push_is_encoded_once_for_each_version() -> None:
    push = Push([b"message", b"channel", b"text"])
    body = b"3\r\n$7\r\nmessage\r\n$7\r\nchannel\r\n$4\r\ntext\r\n"
    assert (push.encoded(2), push.encoded(3)) == (b"*" + body, b">" + body)
    assert push.encoded(2) is push.encoded(2)
    assert push.encoded(3) is push.encoded(3)
