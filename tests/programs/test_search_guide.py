"""Runs docs/guides/search.md, except for the example that needs a model."""

import re
import subprocess
import sys
from pathlib import Path

from tests.cluster.kit import HOST, Cluster, Node
from tests.programs.environment import PROGRAMS, next_line, running
from tests.support.waiting import wait_for

GUIDE = (Path(__file__).parents[2] / "docs" / "guides" / "search.md").read_text()
AGENT, _, UNIQUE = re.findall(r"```python\n(.*?)```", GUIDE, re.DOTALL)


def test_the_conversation_of_an_agent_survives_its_leader(cluster: Cluster, tmp_path: Path) -> None:
    log, libraries = tmp_path / "agent.log", str(PROGRAMS / "langgraph")

    def say(node: Node, text: str) -> str:
        url = f"redis://{HOST}:{node.client_port}"
        with running(log, "python", "-c", AGENT, url, text, url=url, PYTHONPATH=libraries) as agent:
            answer = next_line(agent, log)
            assert agent.wait(60) == 0
            return answer

    wait_for(lambda: all(node.has_all_commands() for node in cluster))
    leader = cluster[cluster.leader_of(1)]
    answers = [say(leader, "hello")]
    leader.kill()
    groups = range(1, cluster.groups + 1)
    wait_for(lambda: not {0, leader.node} & {*map(cluster.leader_of, groups)}, "new leaders")
    answers.append(say(next(node for node in cluster if node.is_running), "again"))
    assert answers == re.findall(r"^You have said.*", GUIDE, re.MULTILINE)


STORE = """
import sys
from langgraph.store.redis import RedisStore

with RedisStore.from_conn_string(sys.argv[1]) as store:
    store.setup()
    for name, age in ("bob", 1), ("will", 2), ("will", 3):
        store.put((name,), "profile", {"age": age})
    seen = [[item.value["age"] for item in store.search((name,))] for name in ("bob", "will")]
    seen.append(store.get(("will",), "profile").value["age"])
    store.delete(("will",), "profile")
    print(seen, store.list_namespaces())
"""


def test_a_stop_word_is_a_namespace_like_any_other(cluster: Cluster, tmp_path: Path) -> None:
    wait_for(cluster[1].has_all_commands)
    log, libraries = tmp_path / "store.log", str(PROGRAMS / "langgraph")
    url = f"redis://{HOST}:{cluster[1].client_port}"
    with running(log, "python", "-c", STORE, url, url=url, PYTHONPATH=libraries) as program:
        assert next_line(program, log) == "[[1], [3], 3] [('bob',)]"


def test_a_value_is_inserted_once(cluster: Cluster) -> None:
    wait_for(cluster[1].has_all_commands)
    program = UNIQUE.replace("7379", str(cluster[1].client_port))
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=100)
    assert output.split() == re.findall(r"# (\d)$", UNIQUE, re.MULTILINE) == ["1", "0"]
