"""Programs with their default settings. They know one node; another one, which leads, is killed."""

from __future__ import annotations

import http.cookiejar
import json
import urllib.error
import urllib.request
from pathlib import Path

import pytest
import redis

from rafter_kv.slots import slot_of, slot_ranges
from tests.cluster.kit import HOST, Cluster, Node
from tests.programs.environment import (
    MODULES,
    PROGRAMS,
    SCRIPTS,
    ask,
    next_line,
    node_with,
    running,
    url_of,
)
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

ANSWER_SECONDS_MAX = 30
BROWSERS = 8
TASKS = 60
JOBS = 5
"""For BullMQ, whose scripts name keys of many groups."""
SQUARES = [str(number * number) for number in range(1, 13)]


def leader_and_other(cluster: Cluster, key: bytes) -> tuple[Node, Node]:
    """Return the node that leads the group of a key, and the next node."""
    slot = slot_of(key)
    group = next(part.group for part in slot_ranges(cluster.groups) if slot <= part.last)
    leader = wait_for(lambda: cluster.leader_of(group), f"group {group} has a leader")
    return cluster[leader], node_after(cluster, leader)


def node_after(cluster: Cluster, number: int) -> Node:
    """Return the node with the next number, in a circle: a single node follows itself."""
    return cluster[number % len(cluster.nodes) + 1]


def kill_unless_alone(cluster: Cluster, node: Node) -> None:
    """Kill a node, but not the only node: the programs would lose their connections."""
    if len(cluster.nodes) > 1:
        node.kill()


class Browser:
    """A client of a site, with its own cookies."""

    def __init__(self, port: int) -> None:
        self._site = f"http://{HOST}:{port}"
        cookies = urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
        self._opener = urllib.request.build_opener(cookies)

    def get(self, path: str) -> str:
        """Return a page. Raises urllib.error.URLError if the site has none."""
        with self._opener.open(self._site + path, timeout=ANSWER_SECONDS_MAX) as answer:
            text: bytes = answer.read()
            return text.decode()

    def find(self, path: str) -> str:
        """Return a page, or nothing while nobody listens."""
        try:
            return self.get(path)
        except urllib.error.HTTPError:
            raise
        except urllib.error.URLError:
            return ""


def test_django_keeps_sessions_and_cached_pages_when_a_leader_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b":1:visits")
    port = free_ports()
    log = tmp_path / "site.log"
    with running(
        log, "python", "django_site.py", "runserver", "--noreload", f"{HOST}:{port}",
        url=url_of(other), SECRET_KEY="of the tests",
    ) as site:  # fmt: skip
        browsers = [Browser(port) for _ in range(BROWSERS)]

        def first_page() -> str:
            assert site.poll() is None, log.read_text()
            return browsers[0].find("/page")

        page = wait_for(first_page, "the site answers")
        total = 0
        for visits in range(1, 5):
            for browser in browsers:
                total += 1
                assert json.loads(browser.get("/visit")) == {"own": visits, "all": total}
            if visits == 2:
                kill_unless_alone(cluster, leader)
        assert {browser.get("/page") for browser in browsers} == {page}


def test_huey_executes_each_task_once_when_the_leader_of_its_queue_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"huey.redis.tests")
    url = url_of(other)
    log = tmp_path / "huey.log"
    with (
        running(log, "huey_consumer", "huey_tasks.huey", url=url),
        running(log, "python", "huey_requests.py", 1, TASKS, url=url) as producer,
    ):
        for number in range(1, TASKS + 1):
            assert next_line(producer, log) == str(number * number)
            if number == TASKS // 4:
                kill_unless_alone(cluster, leader)
    with redis.Redis.from_url(url) as ledger:
        executed = [int(number) for number in ledger.lrange("executed", 0, -1)]
    assert executed == [*range(1, TASKS + 1)]


def test_huey_hears_of_a_task_that_comes_after_the_leader_of_its_queue_died(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"huey.redis.tests")
    url = url_of(other)
    log = tmp_path / "huey.log"

    with (
        redis.Redis.from_url(url) as client,
        running(log, "huey_consumer", "huey_tasks.huey", url=url),
    ):
        wait_for(lambda: client.info("clients")["blocked_clients"], "the consumer waits for a task")
        kill_unless_alone(cluster, leader)
        with running(log, "python", "huey_requests.py", 7, 7, url=url) as producer:
            assert next_line(producer, log) == "49"


def test_servers_of_socketio_at_two_nodes_hear_each_other_when_the_third_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    ports = free_ports(2)
    urls = f"{url_of(cluster[1])} {url_of(node_after(cluster, 1))}"
    log = tmp_path / "chat.log"
    with running(log, "python", "socketio_chat.py", ports, ports + 1, url=urls) as chat:
        assert chat.stdin is not None
        for text in ("before", "after"):
            chat.stdin.write(text + "\n")
            chat.stdin.flush()
            assert [next_line(chat, log) for _ in range(2)] == [text, text]
            kill_unless_alone(cluster, node_after(cluster, 2))


@pytest.mark.parametrize(
    ("tasks", "queue", "worker"),
    [
        ("celery_tasks", b"celery", "celery -A celery_tasks worker --concurrency 2"),
        ("rq_tasks", b"rq:queue:default", "rq worker --url {url}"),
        ("dramatiq_tasks", b"dramatiq:default", "dramatiq dramatiq_tasks --processes 1"),
    ],
)
def test_workers_return_all_results_when_the_leader_of_their_queue_dies(
    cluster: Cluster, tmp_path: Path, tasks: str, queue: bytes, worker: str
) -> None:
    leader, other = leader_and_other(cluster, queue)
    url = url_of(other)
    log = tmp_path / "tasks.log"
    with (
        running(log, *worker.format(url=url).split(), url=url),
        running(log, "python", "square_requests.py", tasks, len(SQUARES), url=url) as client,
    ):
        assert ask(client, log, len(SQUARES)) == SQUARES
        kill_unless_alone(cluster, leader)
        assert ask(client, log, len(SQUARES)) == SQUARES


def test_arq_returns_all_results_when_the_leader_of_its_queue_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"arq:queue")
    url = url_of(other)
    log = tmp_path / "tasks.log"
    own = {"PYTHONPATH": f"{PROGRAMS / 'arq'}:{SCRIPTS}"}
    with (
        running(log, "python", "-m", "arq", "arq_tasks.WorkerSettings", url=url, **own),
        running(
            log, "python", "square_requests.py", "arq_tasks", len(SQUARES), url=url, **own
        ) as client,
    ):
        assert ask(client, log, len(SQUARES)) == SQUARES
        kill_unless_alone(cluster, leader)
        assert ask(client, log, len(SQUARES)) == SQUARES


def test_bullmq_returns_all_results_when_the_leader_of_its_queue_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    node = node_with("bullmq")
    leader, other = leader_and_other(cluster, b"bull:squares:wait")
    log = tmp_path / "bullmq.log"
    with running(
        log, node, "bullmq_jobs.js", JOBS, url=url_of(other), NODE_PATH=str(MODULES)
    ) as jobs:
        assert ask(jobs, log, JOBS) == SQUARES[:JOBS]
        kill_unless_alone(cluster, leader)
        assert ask(jobs, log, JOBS) == SQUARES[:JOBS]


def test_sessions_of_express_go_on_when_a_leader_dies(cluster: Cluster, tmp_path: Path) -> None:
    node = node_with("connect-redis")
    port = free_ports()
    log = tmp_path / "site.log"
    with running(
        log, node, "express_site.js", port, url=url_of(cluster[1]), NODE_PATH=str(MODULES)
    ) as site:
        assert next_line(site, log) == "ready"
        browsers = [Browser(port) for _ in range(BROWSERS)]
        for visits in range(1, 5):
            assert [browser.get("/") for browser in browsers] == [str(visits)] * BROWSERS
            if visits == 2:
                kill_unless_alone(cluster, node_after(cluster, 1))


def test_redlock_loses_no_count_when_the_leader_of_the_lock_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    node = node_with("redlock")
    leader, other = leader_and_other(cluster, b"locks:count")
    log = tmp_path / "redlock.log"
    with running(
        log, node, "redlock_counts.js", 4, url=url_of(other), NODE_PATH=str(MODULES)
    ) as counts:
        assert ask(counts, log, 1) == ["4"]
        kill_unless_alone(cluster, leader)
        assert ask(counts, log, 1) == ["8"]


def test_redis_py_loses_no_count_under_a_lock_or_a_watch_when_the_leader_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"lock")
    log = tmp_path / "counters.log"
    with running(log, "python", "redis_counters.py", 4, url=url_of(other)) as counters:
        assert ask(counters, log, 1) == ["4 4 4 4"]
        kill_unless_alone(cluster, leader)
        assert ask(counters, log, 1) == ["8 8 8 8"]


def test_limits_lets_no_hit_too_many_through_when_the_leader_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"LIMITS:LIMITER/fixed-window/15/1/day")
    log = tmp_path / "limits.log"
    with running(log, "python", "limits_hits.py", url=url_of(other)) as hits:
        assert ask(hits, log, 3) == ["10", "10", "10"]
        kill_unless_alone(cluster, leader)
        assert ask(hits, log, 3) == ["5", "5", "5"]
        assert hits.stdin is not None
        hits.stdin.close()
        assert int(next_line(hits, log)) >= 3


def test_flask_limiter_lets_no_request_too_many_through_when_the_leader_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"LIMITS:LIMITER/127.0.0.1/page/15/1/day")
    port = free_ports()
    log = tmp_path / "site.log"
    with running(
        log, "flask", "--app", "flask_site", "run", "--port", port, url=url_of(other)
    ) as site:
        browser = Browser(port)

        def first_reset() -> str:
            assert site.poll() is None, log.read_text()
            return browser.find("/reset")

        def hits() -> list[str]:
            pages = []
            for _ in range(10):
                try:
                    pages.append(browser.get("/page"))
                except urllib.error.HTTPError as error:
                    error.close()
            return pages

        wait_for(first_reset, "the site answers")
        assert hits() == ["page"] * 10
        kill_unless_alone(cluster, leader)
        assert hits() == ["page"] * 5
        assert browser.get("/reset") == "reset"
        assert hits() == ["page"] * 10


def test_rq_scheduler_hands_out_all_tasks_when_the_leader_of_its_schedule_dies(
    cluster: Cluster, tmp_path: Path
) -> None:
    leader, other = leader_and_other(cluster, b"rq:scheduler:scheduled_jobs")
    url = url_of(other)
    log = tmp_path / "tasks.log"
    with (
        running(log, "rq", "worker", "--url", url, url=url),
        running(log, "rqscheduler", "--url", url, "--interval", 1, url=url),
        running(log, "python", "square_requests.py", "rq_scheduled_tasks", 5, url=url) as client,
    ):
        assert ask(client, log, 5) == SQUARES[:5]
        kill_unless_alone(cluster, leader)
        assert ask(client, log, 5) == SQUARES[:5]
