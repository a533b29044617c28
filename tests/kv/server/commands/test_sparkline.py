from rafter_kv.server.commands.latency import sparkline


def test_a_graph_looks_as_in_redis() -> None:
    samples = [(5, "5s"), (100, "3s"), (50, "2s"), (10, "10s")]
    assert sparkline(samples, [value for value, _ in samples]).split("\n") == [
        " #  ",
        " |  ",
        " |# ",
        "_||_",
        "    ",
        "5321",
        "sss0",
        "   s",
        "",
    ]


def test_equal_times_are_a_low_line_and_parts_of_a_graph_share_a_scale() -> None:
    assert sparkline([(7, ""), (7, "")], [7, 7]).split("\n")[3] == "__"
    assert sparkline([(10, "")], [0, 10, 20]).split("\n")[:4] == [" ", "_", "|", "|"]
