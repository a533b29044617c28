from rafter_kv.resp.marked_values import RefusedCommand, SetReply, Verbatim


def test_marked_values_behave_like_their_builtin_types() -> None:
    assert Verbatim(b"text") == b"text"
    assert SetReply(["+a"]) == ["+a"]


def test_a_refused_command_matches_no_command_and_says_why() -> None:
    refused = RefusedCommand("-ERR too long")
    assert (refused, refused.reason) == ([b""], "-ERR too long")
