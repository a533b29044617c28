"""Runs an image in Linux namespaces, in place of a container engine. Needs root and buildah.

The bridge has a namespace of its own, so no container can reach this machine's network. A shared
/etc/hosts stands in for DNS.
"""

import contextlib
import itertools
import json
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple


def run(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


class Image(NamedTuple):
    root: Path
    config: dict[str, Any]


@contextlib.contextmanager
def mounted_image(name: str) -> Iterator[Image]:
    config = json.loads(run("buildah", "inspect", "--type=image", name))["Docker"]["config"]
    container = run("buildah", "from", "--pull-never", name)
    try:
        yield Image(Path(run("buildah", "mount", container)), config)
    finally:
        run("buildah", "rm", container)


class Spec(NamedTuple):
    hostname: str
    command: list[str]
    environment: dict[str, str]
    mounts: dict[str, Path]
    user: str


class Network:
    """A bridge and its names. `cleanup` ends all containers and removes the namespaces."""

    def __init__(self, image: Image, directory: Path, cleanup: contextlib.ExitStack) -> None:
        self.image, self.directory, self.cleanup = image, directory, cleanup
        self.hosts = directory / "hosts"
        self._names: dict[str, str] = {}
        self._numbers = itertools.count(2)
        self.publish("localhost", "127.0.0.1")
        self.hub = self._namespace(1)
        self.ip("link add bridge0 type bridge")
        self.ip("address add 192.0.2.1/24 dev bridge0")
        self.ip("link set bridge0 up")

    def ip(self, command: str, namespace: str = "") -> None:
        run("ip", "-n", namespace or self.hub, *command.split())

    def _namespace(self, number: int) -> str:
        name = f"rafter-{os.getpid()}-{number}"
        run("ip", "netns", "add", name)
        self.cleanup.callback(run, "ip", "netns", "delete", name)
        self.ip("link set lo up", name)
        return name

    def attach(self) -> tuple[str, str, str]:
        """Return a new namespace, its link at the bridge, and an address that nobody has had."""
        number = next(self._numbers)
        namespace, link, address = self._namespace(number), f"veth{number}", f"192.0.2.{number}"
        self.ip(f"link add {link} type veth peer name eth0 netns {namespace}")
        self.ip(f"link set {link} master bridge0 up")
        self.ip(f"address add {address}/24 dev eth0", namespace)
        self.ip("link set eth0 up", namespace)
        return namespace, link, address

    def publish(self, name: str, address: str) -> None:
        """Make a name resolve, or with "" stop resolving."""
        self._names[name] = address
        self.hosts.write_text("".join(f"{at} {host}\n" for host, at in self._names.items() if at))

    def volume(self, name: str, owner: int, group: int) -> Path:
        path = self.directory / name
        if not path.exists():
            path.mkdir()
            os.chown(path, owner, group)
            path.chmod(0o2775)
        return path


class Container:
    """A command that runs as process 1, with a read-only root and a new IP address."""

    def __init__(self, network: Network, spec: Spec) -> None:
        self.spec, self._network = spec, network
        self._namespace, self._link, self.address = network.attach()
        self._log = network.directory / f"{spec.hostname}-{self._link}.log"
        with self._log.open("w") as log:
            self.process = subprocess.Popen(self._wrap(spec.command), stdout=log, stderr=log)
        network.cleanup.callback(self.stop, signal.SIGKILL)

    def _wrap(self, command: list[str]) -> list[str]:
        (root, config), spec = self._network.image, self.spec
        files = {
            "/etc/hosts": self._network.hosts,
            "/etc/resolv.conf": Path("/dev/null"),
            **{name: Path(name) for name in ("/dev/null", "/dev/urandom")},
        }
        for name in (*spec.mounts, "/dev/shm"):
            Path(f"{root}{name}").mkdir(parents=True, exist_ok=True)
        for name in files:
            Path(f"{root}{name}").touch()
        variables = [*config["Env"], *map("=".join, spec.environment.items())]
        steps = [
            ["hostname", spec.hostname],
            ["mount", "-o", "bind,ro", str(root), str(root)],
            ["mount", "-t", "proc", "proc", f"{root}/proc"],
            ["mount", "-t", "tmpfs", "-o", "size=64m", "shm", f"{root}/dev/shm"],
            *(["mount", "-B", str(at), f"{root}{to}"] for to, at in (files | spec.mounts).items()),
            ["exec", "chroot", "--userspec", spec.user, str(root), "env", "-i", *variables],
        ]
        steps[-1] += command
        unshare = ["unshare", "--mount", "--uts", "--pid", "--fork"]
        script = " && ".join(map(shlex.join, steps))
        return ["ip", "netns", "exec", self._namespace, *unshare, "sh", "-c", script]

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(self._wrap([*command]), capture_output=True, text=True, timeout=120)

    def cli(self, *arguments: str) -> str:
        return run(*self._wrap(["rafter-cli", *arguments]))

    def answers(self, port: int, path: str) -> bool:
        """Whether an HTTP request from outside succeeds. The container must be running."""
        assert self.process.poll() is None, self.log()
        curl = ["curl", "-fsm2", "--noproxy", "*", f"http://{self.address}:{port}{path}"]
        command = ["ip", "netns", "exec", self._network.hub, *curl]
        return subprocess.run(command, capture_output=True, timeout=60).returncode == 0

    def log(self) -> str:
        return self._log.read_text()

    def stop(self, number: signal.Signals) -> int:
        """Signal process 1 and return its exit code. Its address answers no more."""
        pid = self.process.pid
        if self.process.poll() is None:
            children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
            os.kill(int(children[0]) if children else pid, number)
        code = self.process.wait(60)
        self._network.ip(f"link set {self._link} down")
        return code
