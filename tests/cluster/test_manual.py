"""Runs the code blocks of docs/getting-started.md and the operations guides as written."""

from __future__ import annotations

import grp
import os
import re
import shutil
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_transport.tls import is_exposed
from tests.cluster.growing import peer_of, plain_node, settled, start
from tests.cluster.kit import PORTS_PER_NODE, STOP_SECONDS, Node, running_cluster
from tests.cluster.manual import ROOT, blocks, example, examples, network, run_shell
from tests.cluster.status import is_in_its_place
from tests.support import warm
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

GETTING_STARTED = "docs/getting-started.md"
OPERATIONS_GUIDES = (
    "deployment", "membership", "monitoring", "recovery", "resharding", "tls", "tuning",
    "upgrading", "users",
)  # fmt: skip
USER_OF_THE_UNIT = 60000
RUN_HERE = re.compile(r'\bexample\("(\w+)", "([^"]+)"\)')
SAMPLE_OUTPUT = (
    ("monitoring", "Degraded:"),
    ("monitoring", "Keys that"),
    ("monitoring", "ts="),
    ("recovery", "log shard="),
)

needs_redis_cli = pytest.mark.skipif(
    shutil.which("redis-cli") is None, reason="redis-cli is not installed"
)
needs_openssl = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="openssl is not installed"
)


@pytest.mark.quick
def test_each_recipe_of_the_manual_is_run_here() -> None:
    run = RUN_HERE.findall(Path(__file__).read_text(encoding="utf-8").replace("\\n", "\n"))
    known = {example(guide, start) for guide, start in (*run, *SAMPLE_OUTPUT)}
    assert {each for guide in OPERATIONS_GUIDES for each in examples(guide)} == known


@needs_openssl
def test_the_service_is_installed_with_a_configuration_that_is_accepted(tmp_path: Path) -> None:
    """All but the package, which `make wheel` installs. Programs that change a host only print."""
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    machine = Machine(1, network(), tmp_path)
    file = machine.etc / "rafterd.toml"
    file.write_text(machine.of_here(example("deployment", "[node]")))
    steps = (
        example("deployment", "export PATH").replace("/opt/rafter/bin:", ""),
        example("deployment", "install -d -m 0700"),
        example("deployment", "(umask"),
        f"cd root@{machine.host}",
        example("deployment", "groupadd").replace("-m 0640", "-m 0600"),
        example("deployment", "rafterd config check"),
        example("deployment", "systemctl daemon-reload"),
    )
    script = machine.of_here("\n".join(steps))
    script = re.sub(r" /(etc|var)/", rf" {tmp_path}/\1/", script)
    stand_ins = (
        'systemctl() { echo "$@"; }; mount() { test -d "$1"; }; blkid() { echo 1234; }\n'
        'ssh() { mkdir "$1" && (cd "$1" && "${@:2}"); }\n'
    )
    assert run_shell(stand_ins + script, tmp_path).splitlines()[-4:] == [
        f"{file}: ok",
        *("daemon-reload", "enable --now rafterd", "status rafterd"),
    ]
    assert (tmp_path / "etc/systemd/system/rafterd.service").stat().st_mode & 0o777 == 0o644
    assert (tmp_path / "etc/fstab").read_text().startswith("UUID=1234 ")
    left = {path.name for path in tmp_path.glob(f"root@{machine.host}/**/*")}
    assert left == {"tls", "ca.crt", "node-1.crt"}


@pytest.mark.skipif(shutil.which("journalctl") is None, reason="journalctl is not installed")
def test_the_journalctl_commands_are_valid(tmp_path: Path) -> None:
    ours = f'journalctl() {{ command journalctl --directory "{tmp_path}" "$@"; }}'
    # A journal without a line knows no start of the machine.
    recipe = example("deployment", "journalctl").replace(" -b ", " ")
    assert run_shell(f"{ours}\n{recipe}", tmp_path).splitlines() == ["-- No entries --"] * 2


def test_users_from_the_acl_file_log_in_with_their_permissions(tmp_path: Path) -> None:
    users = tmp_path / "users.acl"
    users.touch(mode=0o600)
    users.write_text(example("users", "user app"), encoding="utf-8")
    of_client = example("users", "[client]\nacl_file").removeprefix("[client]\n")
    password = tmp_path / "password"
    password.touch(mode=0o600)
    password.write_text("of-the-server", encoding="utf-8")
    of_client = of_client.replace("/etc/rafterd/password", str(password))
    extra = {"client": of_client.replace("/etc/rafterd/users.acl", str(users))}
    with running_cluster(tmp_path, 1, extra=extra) as cluster:
        app = redis.Redis.from_url(f"redis://app:its-password@127.0.0.1:{cluster[1].client_port}")
        assert app.set("app:1", "a")
        with pytest.raises(redis.exceptions.NoPermissionError):
            app.get("other:1")
        reset = example("users", "rafterd reset-default-user")
        reset = reset.replace("/var/lib/rafterd/data", str(cluster[1].data_directory))
        printed = run_shell(reset, tmp_path).split()[0]
        with redis.Redis(port=cluster[1].client_port, password=printed) as default:
            assert default.get("app:1") == b"a"


@needs_redis_cli
def test_three_nodes_by_hand_and_then_with_tls(tmp_path: Path) -> None:
    host = network() + "1"
    configuration, by_hand = blocks(GETTING_STARTED, "Configuring three nodes")
    with_tls, client, _python, *_ = blocks(GETTING_STARTED, "Enabling TLS")
    (tmp_path / "n1.toml").write_text(configuration.replace("127.0.0.1", host))
    script = "\n".join((by_hand, with_tls, client))
    script = script.replace("127.0.0.1", host).replace("redis-cli", f"redis-cli -h {host}")
    assert run_shell(script, tmp_path).endswith("\nOK\nhello\n")


class Machine:
    """One of three machines: an address and a directory in the place of /etc/rafterd."""

    def __init__(self, number: int, network: str, directory: Path) -> None:
        self.number = number
        self.host = f"{network}{number}"
        self.etc = directory / f"machine-{number}"
        self.etc.mkdir()
        self.process: warm.WarmProcess | None = None
        self._network = network
        self._directory = directory

    def of_here(self, text: str) -> str:
        """Return a recipe for node 1 as this machine needs it."""
        pid = 0 if self.process is None else self.process.pid
        changes = {
            "id = 1\n": f"id = {self.number}\n",
            "--id 1 ": f"--id {self.number} ",
            "node-1": f"node-{self.number}",
            'listen = "10.0.0.1:': f'listen = "{self.host}:',
            "--host 10.0.0.1": f"--host {self.host}",
            "10.0.0.": self._network,
            "/etc/rafterd": str(self.etc),
            # Neither the groups of the machine that tests are on are changed, nor its services.
            "groupadd --force --system rafter-tls": "",
            "-g rafter-tls": f"-g {grp.getgrgid(os.getgid()).gr_name}",
            "systemctl reload rafterd": f"kill -HUP {pid}",
        }
        for old, new in changes.items():
            text = text.replace(old, new)
        return text

    def run(self, recipe: str) -> None:
        """Run a recipe for node 1; the directory with the authority is the working one."""
        reloads = self.reloads()
        run_shell(self.of_here(recipe), self._directory)
        if "systemctl reload" in recipe:
            wait_for(lambda: self.reloads() > reloads, "it has reloaded")

    def reloads(self) -> int:
        """Return how often the running node has read its files again."""
        return (
            0 if self.process is None else (self.etc / "log").read_text().count(" event=reloaded ")
        )

    def start(self, configuration: str) -> None:
        """Start the node with a configuration for node 1."""
        path = self.etc / "rafterd.toml"
        path.write_text(self.of_here(configuration))
        settings = {
            "RAFTERD_NODE__DATA_DIR": str(self.etc / "data"),
            "RAFTERD_NODE__SHARDS": "1",
            "RAFTERD_HTTP__LISTEN": f"{self.host}:9379",
            "RAFTERD_STORAGE__SEGMENT_BYTES": str(8 << 20),
        }
        # systemd would copy the password to a directory of its own, which %d names.
        drop_in = example("deployment", "[Service]").replace("%d", str(self.etc))
        settings |= dict(re.findall(r"(?m)^Environment=(\w+)=(.+)$", drop_in))
        with (self.etc / "log").open("wb") as log:
            self.process = warm.start(
                "rafterd.main", "--config", str(path),
                stdout=log, stderr=log, environment=os.environ | settings,
            )  # fmt: skip

    def stop(self) -> None:
        """Stop the node in order, if there is one."""
        if self.process is not None:
            self.process.terminate()
            assert self.process.wait(STOP_SECONDS) == 0
            self.process = None

    def poll(self) -> None:
        """Run the commands that look at a configuration, and at the data of a stopped node."""
        check = example("deployment", "rafterd config check")
        show = example("deployment", "rafterd config show")
        verify = example("recovery", "rafterd wal verify")
        verify = verify.replace("--segment 7", "--segment 1").partition("rafterd snapshot")[0]
        self.run("\n".join((check, show, verify)).replace("DIRECTORY", str(self.etc / "data")))

    def certificate(self) -> str:
        """Return the certificate that clients are shown."""
        return ssl.get_server_certificate((self.host, 7379))

    def deployed(self) -> str:
        """Return the certificate in its file."""
        return (self.etc / "tls/node.crt").read_text()

    def shows_what_is_deployed(self) -> bool:
        """Whether clients are shown the certificate in the file."""
        return self.certificate() == self.deployed()


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    ours = network()
    machines = [Machine(number, ours, tmp_path) for number in (1, 2, 3)]
    yield machines
    for machine in machines:
        if machine.process is not None:
            machine.process.kill()
            machine.process.wait()


@needs_openssl
def test_three_machines_with_tls_and_a_password_whose_certificates_are_renewed(
    tmp_path: Path, machines: list[Machine]
) -> None:
    certificates = example("tls", "rafterd cert authority tls")
    authority, of_node, of_client, of_gateways = certificates.splitlines()
    deploy = example("deployment", "groupadd").partition("rm password")[0]
    make_password = example("users", "install")
    configuration = example("deployment", "[node]")
    assert example("users", "[client]\nrequirepass_file").splitlines()[1] in configuration
    run_shell(f"{authority}\n{of_client}\n{of_gateways}\n{make_password}", tmp_path)
    for machine in machines:
        machine.run(f"{of_node}\n{deploy}")
        key = machine.etc / "tls/node.key"
        assert not is_exposed(key.stat().st_mode & 0o777, 0, USER_OF_THE_UNIT)
        assert key.parent.stat().st_mode & 0o777 == 0o750
        key.chmod(0o600)  # here the node runs as the owner, whose group has no business with it
        machine.start(configuration)
    endpoints = ",".join(f"{machine.host}:7379" for machine in machines)
    client = (
        *("--endpoints", endpoints, "--cacert", str(tmp_path / "tls/ca.crt")),
        *("--password-file", str(tmp_path / "password")),
    )
    wait_for(lambda: not warm.run("rafter_kv.cli", "status", *client).returncode, "they serve")
    tried = run_shell(machines[0].of_here(example("deployment", "export RAFTERCLI")), tmp_path)
    assert "healthy" in tried.splitlines()
    assert tried.splitlines()[-2:] == ["OK", "hello"]
    renew = example("tls", "mkdir")
    run_shell(example("tls", "rafterd cert authority new"), tmp_path)
    both = example("tls", "install -m 0644 both.crt")
    issue = example("tls", "rafterd cert node new")
    new = example("tls", "install -m 0644 new/ca.crt")
    for recipe in (renew, both, issue, new):
        for machine in machines:
            machine.run(recipe.replace("-m 0640", "-m 0600"))
            wait_for(machine.shows_what_is_deployed, "the new certificate is shown")
    machines[0].stop()
    machines[0].poll()
    # Its links are new, and so is the authority.
    machines[0].start(configuration)
    shutil.copy(tmp_path / "new/ca.crt", tmp_path / "tls/ca.crt")
    put = ("put", "a", "b", *client, "--endpoints", f"{machines[0].host}:7379")
    wait_for(lambda: warm.run("rafter_kv.cli", *put).stdout == b"OK\n", "it serves again")


def test_one_node_grows_by_one_command_and_survives_the_loss_of_its_disk(tmp_path: Path) -> None:
    command = example("membership", "rafterd --join")
    secret = {"RAFTERCLI_PASSWORD": "open-sesame"}
    first, second, third = nodes = [plain_node(number, tmp_path) for number in (1, 2, 3)]

    def join_at(node: Node) -> list[str]:
        return command.replace("10.0.0.1:7379", node.endpoint).split()[1:]

    def ask(*words: str) -> tuple[int, str]:
        environment = {**os.environ, **secret, "RAFTERCLI_ENDPOINTS": second.endpoint}
        done = warm.run("rafter_kv.cli", *words, environment=environment)
        return done.returncode, (done.stdout + done.stderr).decode()

    try:
        first.start({"RAFTERD_CLIENT__REQUIREPASS": "open-sesame"})
        first.wait_ready()
        wait_for(first.has_all_commands, "it has its level")
        for node in (second, third):
            node.start(secret, arguments=join_at(first))
            node.wait_ready()
        healthy = "healthy\nlast backup: none recorded\nsurvives the loss of any node\n"
        wait_for(lambda: ask("health") == (0, healthy), "replicas")
        assert ask("put", "lock", "one")[0] == ask("backup", str(tmp_path / "backup"))[0] == 0
        wait_for(lambda: third.metric("rafter_last_backup_timestamp_seconds"), "it is recorded")
        wait_for(lambda: "s ago" in ask("health")[1], "health names the backup")
        first.kill()
        shutil.rmtree(first.data_directory)
        first.start({"RAFTERD_CLIENT__REQUIREPASS": "open-sesame"})
        assert first.process is not None
        assert first.process.wait(60) == 2
        assert "rafter-cli node replace 1" in first.log()
        wait_for(lambda: second.metric("rafter_groups_underreplicated") == 1, "a replica is missed")
        wait_for(lambda: second.metric("rafter_nodes_down") == 1, "the node counts as down")
        wait_for(lambda: ask("health")[0] == 1, "the cluster is degraded")
        assert "may have no quorum" in ask("node", "replace", "3")[1]
        first.data_directory.rename(tmp_path / "aside")
        wait_for(lambda: ask("node", "replace", "1")[0] == 0, "it is given up")
        first.start(secret, arguments=join_at(second))
        third.kill()
        third.start()
        wait_for(lambda: ask("health")[0] == 0, "all are back", 60)
        wait_for(lambda: ask("get", "lock")[1].strip() == "one", "the key is there")
        assert not any("open-sesame" in node.log() for node in nodes)
    finally:
        for node in nodes:
            node.kill()


def test_a_node_joins_and_leaves(tmp_path: Path) -> None:
    add = example("membership", "rafter-cli node add")
    leave = example("membership", "rafter-cli node drain")
    port = free_ports(PORTS_PER_NODE)
    file = tmp_path / "rafterd.toml"
    add = add.replace("10.0.0.4:17379", peer_of(port)).replace(
        "/etc/rafterd/rafterd.toml", str(file)
    )
    with running_cluster(tmp_path, 1, groups=2) as cluster:
        told = f'rafter-cli() {{ command rafter-cli --endpoints {cluster[1].endpoint} "$@"; }}\n'
        told += 'systemctl() { echo "$@"; }\n'
        run_shell(told + add, tmp_path)
        start(cluster, tmp_path, port, file.read_text(encoding="utf-8"))
        wait_for(lambda: settled(cluster, 1, 2), "both have a replica")
        balance = example("membership", "rafter-cli balance")
        shown = run_shell(told + balance.replace("replicas 3", "replicas 1"), tmp_path)
        assert [line.split()[:2] for line in shown.splitlines() if line] == [
            ["GROUP", "FROM"], ["NODE", "WHEN"], ["1", "now"], ["1", "then"], ["2", "now"],
            ["2", "then"], ["OK"],
        ]  # fmt: skip
        assert run_shell(told + leave, tmp_path).endswith("disable --now rafterd\n")
        assert settled(cluster, 1)


def test_a_lost_node_is_replaced_and_the_last_node_recovers_alone(tmp_path: Path) -> None:
    replace = example("membership", "rafter-cli node replace")
    recover = example("recovery", "systemctl stop")
    with running_cluster(tmp_path, 3, groups=2) as cluster:
        told = f'rafter-cli() {{ command rafter-cli --endpoints {cluster[1].endpoint} "$@"; }}\n'
        told += 'systemctl() { echo "$@"; }\n'
        with redis.Redis(port=cluster[1].client_port) as client:
            client.set("key", "value")
        cluster[2].kill()
        shutil.rmtree(cluster[2].data_directory)
        assert run_shell(told + replace, tmp_path).endswith("start rafterd\n")
        cluster[2].start()
        wait_for(lambda: is_in_its_place(cluster[1], cluster[2]), "it has its place", 60)
        for node in cluster:
            node.kill()
        # The tests have nobody who could answer whether to go on.
        recover = recover.replace("rafterd.toml\n", "rafterd.toml --yes\n")
        config = str(cluster[2].config_path)
        # As under systemd, only the unit knows the data directory.
        unit = (ROOT / "deploy/rafterd.service").read_text()
        data = str(cluster[2].data_directory)
        recover = recover.replace(re.findall(r"--data-dir (\S+)", unit)[0], data)
        config += ".service"
        Path(config).write_text(cluster[2].config_path.read_text().replace(data, "elsewhere"))
        run_shell(told + recover.replace("/etc/rafterd/rafterd.toml", config), tmp_path)
        cluster[2].start()
        cluster[2].wait_ready()
        with redis.Redis(port=cluster[2].client_port) as client:
            assert client.get("key") == b"value"


def test_an_entry_is_listed_before_it_is_skipped(tmp_path: Path) -> None:
    recipe = example("recovery", "rafterd wal skip")
    with running_cluster(tmp_path, 1, groups=3) as cluster:
        node = cluster[1]
        client: Any = redis.Redis(port=node.client_port)
        with client:
            *_, index = client.execute_command("RAFTER.MARK", "fatal")
        node.terminate()
        recipe = recipe.replace("1207", str(index))
        recipe = recipe.replace("/etc/rafterd/rafterd.toml", str(node.config_path))
        recipe = recipe.replace("/var/lib/rafterd/data", str(node.data_directory))
        assert "RAFTER.MARK fatal" in run_shell(recipe, tmp_path)


@pytest.mark.quick
def test_a_new_cluster_is_automatic_with_one_group_and_is_resharded(tmp_path: Path) -> None:
    recipe = example("resharding", "rafter-cli reshard")
    with running_cluster(tmp_path, 1, groups=0) as cluster:
        node = cluster[1]
        wait_for(lambda: node.metric("rafter_sharding_automatic"), "it is automatic")
        wait_for(lambda: node.metric("rafter_groups_with_slots") == 1, "one group has slots")
        told = f'rafter-cli() {{ command rafter-cli --endpoints {node.endpoint} "$@"; }}\n'
        shown = run_shell(f"{told}{recipe}\nrafter-cli status", tmp_path)
        assert "OK\nOK\nOK\n" in shown
        assert "Cross-group commands: 0%" in shown
        wait_for(lambda: node.metric("rafter_groups_with_slots") == 3, "three groups have slots")
        wait_for(lambda: node.metric("rafter_migrations_completed_total") == 2, "both are counted")
