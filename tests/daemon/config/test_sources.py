"""Variables that have no effect, and TOML errors; test_loading.py reads the sources."""

from pathlib import Path

import pytest

from rafterd.config.loading import ConfigError, load_config
from rafterd.config.schema import SETTINGS
from rafterd.config.sources import TomlTextError, ignored_variables, parse_toml

GOOD = '[client]\nlisten = "127.0.0.1:7379"  # für alle\ninsecure = true\n'


def test_an_unknown_variable_is_reported_with_the_closest_match() -> None:
    environment = {"RAFTERD_NODE_ID": "3", "RAFTERD_NODE__SHARDS": "1", "RAFTERD_CONFIG": "x"}
    assert ignored_variables(environment) == [
        "the environment variable RAFTERD_NODE_ID is ignored; did you mean RAFTERD_NODE__ID?"
    ]


def test_a_misspelt_prefix_is_named_if_the_rest_is_a_key() -> None:
    environment = {"RAFTER_NODE__ID": "3", "rafterd_client__listen": "x", "RAFTER_SHOP__URL": "x"}
    assert ignored_variables(environment) == [
        "the environment variable RAFTER_NODE__ID is ignored; did you mean RAFTERD_NODE__ID?",
        (
            "the environment variable rafterd_client__listen is ignored; "
            "did you mean RAFTERD_CLIENT__LISTEN?"
        ),
    ]


def test_variables_that_kubernetes_sets_for_a_service_stop_no_node() -> None:
    environment = {"RAFTERD_PORT": "tcp://10.0.0.1:1", "RAFTERD_A__B_SERVICE_HOST": "10.0.0.1"}
    assert load_config(environment=environment).origins == {}
    assert ignored_variables(environment) == []


def fault_of(text: str) -> tuple[int | None, str]:
    with pytest.raises(TomlTextError) as caught:
        parse_toml(text)
    return caught.value.line, str(caught.value)


def test_windows_line_ends_and_text_of_any_language_are_toml() -> None:
    expected = {"client": {"listen": "127.0.0.1:7379", "insecure": True}}
    assert parse_toml(GOOD) == parse_toml(GOOD.replace("\n", "\r\n")) == expected


@pytest.mark.parametrize(
    ("old", "new", "line", "column"),
    [
        ("e =", "e\xa0=", 3, 9),
        ("[client]", "\u200b[client]", 1, 1),
        ('"127', "“127", 2, 10),
        ("true\n", "true\n```\n", 4, 1),
        ("true", "True", 3, 12),
        ("insecure =", "insecure:", 3, 9),
    ],
)
def test_a_typing_mistake_is_reported_with_its_line_and_column(
    old: str, new: str, line: int, column: int
) -> None:
    found, text = fault_of(GOOD.replace(old, new))
    assert found == line
    assert text.endswith(f" (at column {column})")


def test_errors_keep_the_words_of_the_parser() -> None:
    assert fault_of("a = 1\na = 2\n") == (2, "Cannot overwrite a value (at column 6)")
    assert fault_of('a = "') == (None, "Unterminated string (at end of document)")
    assert fault_of("a = " + "[" * 100_000) == (None, "brackets are nested too deeply")


def test_a_value_is_never_quoted() -> None:
    for text in ("requirepass = hidden", "requirepass: hidden", "requirepass = “hidden”"):
        assert "hidden" not in fault_of(text)[1]


def problem_of(path: Path, text: str) -> str:
    path.write_text(text)
    with pytest.raises(ConfigError) as caught:
        load_config(path)
    (problem,) = caught.value.problems
    return problem


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("bind 127.0.0.1 -::1", "did you mean client.listen?"),
        ("port 6379", "did you mean client.listen?"),
        ("dir ./", "did you mean node.data_dir?"),
        ("maxmemory-policy allkeys-lru", "did you mean node.maxmemory_policy?"),
        ("  TIMEOUT\t0", "did you mean client.idle_seconds?"),
        ('requirepass "hidden="', "did you mean client.requirepass?"),
        ("hidden words", "`rafterd config show` prints all keys"),
        ('save ""', "`rafterd config show` prints all keys"),
    ],
)
def test_a_line_of_redis_conf_is_recognized(tmp_path: Path, line: str, hint: str) -> None:
    path = tmp_path / "r.conf"
    problem = problem_of(path, f"# Redis configuration file example.\n\n{line}\n")
    assert problem.startswith(f"{path}:3: ")
    assert problem.endswith(f"rafterd reads no redis.conf; {hint}")
    assert "hidden" not in problem


@pytest.mark.slow
def test_any_key_is_found_from_a_wrong_place_and_by_its_name_in_redis(tmp_path: Path) -> None:
    for key, setting in SETTINGS.items():
        wrong = "node" if setting.section == "log" else "log"
        for name in (setting.name, *([setting.redis.name] if setting.redis else [])):
            for text in (f"{name} = 1", f"[{wrong}]\n{name} = 1"):
                assert key in problem_of(tmp_path / "n.toml", text).partition("did you mean ")[2]


def test_flags_and_variables_in_a_wrong_section_get_the_same_hint() -> None:
    with pytest.raises(ConfigError) as caught:
        load_config(
            environment={"RAFTERD_CLIENT__MAXMEMORY": "1gb"},
            overrides={"node.tls_key": "k", "client.aclfile": "u"},
        )
    assert [problem.partition("unknown key; ")[2] for problem in caught.value.problems] == [
        "did you mean node.maxmemory?",
        "did you mean client.tls_key or peer.tls_key?",
        "did you mean client.acl_file?",
    ]
