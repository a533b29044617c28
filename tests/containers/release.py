"""Renders the chart with Helm, and starts its pods as the kubelet would."""

import base64
import os
import re
import shutil
import signal
from pathlib import Path
from typing import Any

import yaml

from tests.containers.runtime import Container, Network, Spec, run
from tests.support.tools import need_tool
from tests.support.waiting import wait_for

DEPLOY = Path(__file__).parents[2] / "deploy"
DOMAIN = "shop.svc.cluster.local"
REQUIRED = "image.repository=rafter", "auth.password=it's: $ecret"
WAIT_SECONDS = 120


def render(*values: str | Path) -> dict[str, Any]:
    """Lint the chart with assignments or files of values, and return its objects by kind/name."""
    options = [str(DEPLOY / "chart"), "--namespace=shop"]
    options += [f"--{'values' if isinstance(each, Path) else 'set'}={each}" for each in values]
    helm = need_tool("helm")
    objects = yaml.safe_load_all(run(helm, "template", "rafter", *options))
    run(helm, "lint", "--strict", *options)
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


def unpack_secret(secret: dict[str, Any], directory: Path) -> None:
    directory.mkdir()
    for key, text in secret["data"].items():
        (directory / key).touch(0o600)
        (directory / key).write_bytes(base64.b64decode(text))


class Release:
    """An installed chart. A mounted Secret is the directory of that name beside the volumes.

    The first certificate that the chart generates stays, as its Secret is immutable.
    """

    def __init__(self, network: Network, *values: str) -> None:
        self.network = network
        self.pods: dict[int, Container] = {}
        self._values = [*REQUIRED]
        self.upgrade(*values)

    def upgrade(self, *values: str) -> None:
        self._values += values
        self._objects = render(*self._values)
        self.stateful_set = self._objects["StatefulSet/rafter"]["spec"]
        directory = self.network.directory / "rafter-peer-tls"
        if "Secret/rafter-peer-tls" in self._objects and not directory.exists():
            unpack_secret(self._objects["Secret/rafter-peer-tls"], directory)

    def host(self, ordinal: int) -> str:
        return f"rafter-{ordinal}.{self.stateful_set['serviceName']}.{DOMAIN}"

    def start(self, *ordinals: int, resolves: bool = True) -> None:
        for ordinal in ordinals:
            assert ordinal < self.stateful_set["replicas"]
            self.pods[ordinal] = self._run(f"rafter-{ordinal}", self.stateful_set["template"])
        if resolves:
            self.publish(*ordinals)
        self.wait("startupProbe", *ordinals)

    def publish(self, *ordinals: int) -> None:
        for ordinal in ordinals:
            self.network.publish(self.host(ordinal), self.pods[ordinal].address)

    def delete(self, *ordinals: int, with_volume: bool = False, is_killed: bool = False) -> None:
        for ordinal in ordinals:
            pod = self.pods.pop(ordinal)
            code = pod.stop(signal.SIGKILL if is_killed else signal.SIGTERM)
            assert is_killed or code == 0, pod.log()
            self.network.publish(self.host(ordinal), "")
            if with_volume:
                shutil.rmtree(pod.spec.mounts["/data"])

    def passes(self, probe: str, ordinal: int) -> bool:
        (container,) = self.stateful_set["template"]["spec"]["containers"]
        if probe not in container:
            return True
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        request = container[probe]["httpGet"]
        return self.pods[ordinal].answers(ports[request["port"]], request["path"])

    def wait(self, probe: str, *ordinals: int) -> None:
        what = f"{probe} of {ordinals}"
        wait_for(lambda: all(self.passes(probe, each) for each in ordinals), what, WAIT_SECONDS)

    def start_backup(self) -> Container:
        self.network.publish(f"rafter.{DOMAIN}", self.pods[1].address)
        job = self._objects["CronJob/rafter-backup"]["spec"]["jobTemplate"]
        return self._run("backup", job["spec"]["template"])

    def _run(self, name: str, template: dict[str, Any]) -> Container:
        pod = template["spec"]
        (container,), security = pod["containers"], pod["securityContext"]
        environment: dict[str, str] = {}
        for variable in container["env"]:
            environment[variable["name"]] = self._value(name, variable, environment)
        secrets = {each["name"]: each.get("secret") for each in pod.get("volumes", ())}
        mounts = {}
        for mount in container["volumeMounts"]:
            path = self.network.volume(f"{mount['name']}-{name}", 0, security["fsGroup"])
            if secret := secrets.get(mount["name"]):
                source = self.network.directory / secret["secretName"]
                for key in [item["key"] for item in secret.get("items", ())] or os.listdir(source):
                    shutil.copyfile(source / key, path / key).chmod(
                        secret.get("defaultMode", 0o644)
                    )
            mounts[mount["mountPath"]] = path
        user = f"{security['runAsUser']}:{security['runAsGroup']}"
        return Container(self.network, Spec(name, container["command"], environment, mounts, user))

    def _value(self, pod: str, variable: dict[str, Any], earlier: dict[str, str]) -> str:
        match variable.get("valueFrom"):
            case {"fieldRef": {"fieldPath": "metadata.name"}}:
                return pod
            case {"fieldRef": {"fieldPath": "metadata.labels['topology.kubernetes.io/zone']"}}:
                return f"zone-of-{pod}"
            case {"secretKeyRef": {"name": name, "key": key}}:
                return str(self._objects[f"Secret/{name}"]["stringData"][key])
            case {"configMapKeyRef": {"name": name, "key": key}}:
                return str(self._objects[f"ConfigMap/{name}"]["data"][key])
        return re.sub(r"\$\((\w+)\)", lambda found: earlier[found[1]], variable["value"])
