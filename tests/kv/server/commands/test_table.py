from rafter_kv.server.commands.table import COMMANDS


def test_the_keys_of_a_container_are_those_of_the_subcommand() -> None:
    container = COMMANDS[b"XGROUP"]
    assert container.keys([b"XGROUP", b"create", b"key", b"group", b"0"]) == [b"key"]
    for wrong in ([b"XGROUP", b"CREATE", b"key"], [b"XGROUP", b"HELP"], [b"XGROUP", b"x", b"key"]):
        assert container.keys(wrong) == []


def test_the_commands_that_clients_send_on_connect_exist() -> None:
    wanted = "HELLO CLIENT COMMAND INFO CLUSTER CONFIG PING AUTH SELECT QUIT RESET READONLY ECHO"
    assert {name.encode() for name in wanted.split()} <= COMMANDS.keys()
