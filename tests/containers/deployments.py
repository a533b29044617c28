"""The image, run as the chart and the Compose file say: `make test-containers`.

The name of this file keeps it out of the other test targets.
"""

import contextlib
import json
import os
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.containers.release import DEPLOY, DOMAIN, REQUIRED, WAIT_SECONDS, Release, render
from tests.containers.runtime import Container, Image, Network, Spec, mounted_image, run
from tests.support.waiting import wait_for

pytestmark = pytest.mark.timeout(900)

SMALL = "config.node.shards=1", "config.node.maxmemory=4Gi", "config.storage.segment_bytes=8Mi"
BACKUP = "backup.enabled=true", "backup.existingClaim=backups"
CREATED = "creating a cluster"
COUNT = """
import os
from rafter_kv.tools.cli.options import Settings
from rafter_kv.client.url import parse_servers
settings = Settings()
settings.endpoints = parse_servers(os.environ["RAFTERCLI_ENDPOINTS"])[0]
settings.password = os.environb[b"RAFTERCLI_PASSWORD"]
settings.tls_cacert, settings.timeout_seconds = os.getenv("RAFTERCLI_CACERT"), 60
with settings.client() as client:
    print({client.call("INCR", f"key{number}") for number in range(50)})
"""


@pytest.fixture(scope="module")
def image() -> Iterator[Image]:
    with mounted_image(os.environ["IMAGE"]) as mounted:
        yield mounted


@pytest.fixture
def network(image: Image, tmp_path: Path) -> Iterator[Network]:
    with contextlib.ExitStack() as cleanup:
        yield Network(image, tmp_path, cleanup)


def _expect_count(pod: Container, count: int) -> None:
    """Increment keys of all groups: none may have lost an earlier increment."""
    done = pod.execute("python", "-c", COUNT)
    assert done.stdout == f"{{{count}}}\n", done.stderr


def _expect_nodes(pod: Container, ids: list[int]) -> None:
    def is_settled() -> bool:
        status = json.loads(pod.execute("rafter-cli", "status", "-o", "json").stdout or "{}")
        return (
            [node["id"] for node in status.get("nodes", ()) if node["replicas"]] == ids
            and all(len(each["members"]) == 3 and not each["moving"] for each in status["groups"])
            and pod.execute("rafter-cli", "health").returncode == 0
        )

    wait_for(is_settled, f"three replicas of each group, on the nodes {ids}", WAIT_SECONDS)


def _expect_cluster(release: Release, ids: list[int], count: int) -> None:
    release.wait("readinessProbe", *release.pods)
    _expect_nodes(release.pods[0], ids)
    _expect_count(release.pods[0], count)


def _expect_waiting(release: Release, ordinal: int, reason: str) -> None:
    wait_for(lambda: reason in release.pods[ordinal].log(), reason, WAIT_SECONDS)
    assert release.passes("livenessProbe", ordinal)
    assert not release.passes("readinessProbe", ordinal)


def _expect_backup(release: Release) -> None:
    job = release.start_backup()
    assert job.process.wait(WAIT_SECONDS) == 0, job.log()
    (file,) = job.spec.mounts["/backup"].glob("*.backup")
    assert (
        json.loads(job.cli("backup", "verify", f"/backup/{file.name}", "-o", "json"))["keys"] == 50
    )


def _clusters_created(network: Network) -> int:
    return sum(log.read_text().count(CREATED) for log in network.directory.glob("*.log"))


def test_pods_start_together_and_resolve_before_they_are_ready() -> None:
    objects = render(*REQUIRED, "antiAffinity=preferred", "backup.enabled=true", "backup.s3=s3://b")
    stateful_set = objects["StatefulSet/rafter"]["spec"]
    peers = objects[f"Service/{stateful_set['serviceName']}"]["spec"]
    assert stateful_set["podManagementPolicy"] == "Parallel"
    assert (peers["clusterIP"], peers["publishNotReadyAddresses"]) == ("None", True)
    labels = stateful_set["template"]["metadata"]["labels"]
    assert labels == stateful_set["selector"]["matchLabels"]
    del labels["rafter/peer-tls"]
    assert labels == peers["selector"] == objects["Service/rafter"]["spec"]["selector"]
    assert labels == objects["PodDisruptionBudget/rafter"]["spec"]["selector"]["matchLabels"]


@pytest.mark.parametrize("value", ["null", "false", "true"])
def test_an_upgrade_is_held_by_a_variable(value: str) -> None:
    objects = render(*REQUIRED, f"holdUpgrade={value}")
    (container,) = objects["StatefulSet/rafter"]["spec"]["template"]["spec"]["containers"]
    found = {each["name"]: each["value"] for each in container["env"] if "HOLD" in each["name"]}
    assert found == ({"RAFTERD_HOLD_UPGRADE": "true"} if value == "true" else {})


@pytest.mark.parametrize(("value", "seconds"), [("null", 3600), ("60", 60), ("0", 0)])
def test_a_pod_has_temporary_space_and_time_to_wait_for_a_quorum(value: str, seconds: int) -> None:
    objects = render(*REQUIRED, f"quorumWaitSeconds={value}")
    pod = objects["StatefulSet/rafter"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert pod["volumes"][0] == {"name": "tmp", "emptyDir": {}}
    assert [each["name"] for each in container["volumeMounts"]] == ["data", "tmp", "tls"]
    assert pod["terminationGracePeriodSeconds"] == seconds + 30
    assert (f"timeout {seconds} rafter-cli" in str(container.get("lifecycle"))) == bool(seconds)


@pytest.mark.parametrize(
    "value", ["replicas=2", "auth.password=", "antiAffinity=soft", "backup.enabled=true"]
)
def test_the_chart_refuses_unusable_values(value: str) -> None:
    with pytest.raises(AssertionError, match=f"execution error.*\\): .*{value[:6]}"):
        render(*REQUIRED, value)


@pytest.mark.parametrize("text", ["48151623", "999999999999999", "1234", "1.5", "true", "a1"])
def test_a_password_and_a_tag_are_taken_as_written(tmp_path: Path, text: str) -> None:
    file = tmp_path / "values.yaml"
    file.write_text(f"auth: {{password: {text}}}\nimage: {{tag: {text}}}")
    for values in ([file], [f"auth.password={text}", f"image.tag={text}"]):
        objects = render("image.repository=r", *values)
        assert objects["Secret/rafter"]["stringData"] == {"password": text}
        pod = objects["StatefulSet/rafter"]["spec"]["template"]["spec"]
        assert pod["containers"][0]["image"] == f"r:{text}"


def test_a_number_that_has_lost_digits_is_no_password(tmp_path: Path) -> None:
    (file := tmp_path / "values.yaml").write_text("auth: {password: 9007199254740993}")
    with pytest.raises(AssertionError, match="password has too many digits"):
        render("image.repository=r", file)


def test_the_schema_accepts_loosely_typed_values(tmp_path: Path) -> None:
    values = {
        "x-anchors": [1],
        "networkPolicy": "true",
        "maintenance": 0,
        "image": {"pullPolicy": ""},
        "config": {"raft": None},
        "storage": {"size": 21474836480, "className": None},
    }
    (file := tmp_path / "values.yaml").write_text(json.dumps(values))
    assert "NetworkPolicy/rafter" in render(*REQUIRED, file)


@pytest.mark.parametrize("value", ["maintenance=off", "storage.sise=1Gi", "config.nod.id=1"])
def test_the_schema_refuses_misspelt_keys_and_switches(value: str) -> None:
    with pytest.raises(AssertionError, match="specifications of the schema"):
        render(*REQUIRED, value)


@pytest.mark.parametrize(
    ("value", "source"),
    [
        ("zoneFrom=null", "metadata.labels['topology.kubernetes.io/zone']"),
        ("zoneFrom=nodeLabel", "/tmp/zone.toml"),
        ("config.node.zone=east", "east"),
    ],
)
def test_a_pod_has_one_source_for_its_zone(value: str, source: str) -> None:
    objects = render(*REQUIRED, value)
    pod = objects["StatefulSet/rafter"]["spec"]["template"]["spec"]
    names = "RAFTERD_NODE__ZONE", "RAFTERD_CONFIG"
    (variable,) = [each for each in pod["containers"][0]["env"] if each["name"] in names]
    assert source in (variable.get("value") or variable["valueFrom"]["fieldRef"]["fieldPath"])
    is_asking = value == "zoneFrom=nodeLabel"
    assert ("initContainers" in pod) == ("ClusterRole/rafter.shop" in objects) == is_asking


def test_archivers_and_drills_share_a_folder_and_an_account_and_get_no_key() -> None:
    objects = render(
        *REQUIRED, "archive.enabled=true", "archive.s3=s3://b/a", "drill.enabled=true",
        "drill.source=archive", "storageAccount.annotations.role=r", "tls.existingSecret=c",
    )  # fmt: skip
    archive = objects["Deployment/rafter-archive"]["spec"]
    drill = objects["CronJob/rafter-drill"]["spec"]["jobTemplate"]["spec"]
    assert archive["selector"]["matchLabels"] == archive["template"]["metadata"]["labels"]
    assert objects["ServiceAccount/rafter-storage"]["metadata"]["annotations"] == {"role": "r"}
    for each, command in (
        (archive, "rafter-cli archive --keep 7 --every 10 s3://b/a"),
        (drill, "rafter-cli backup drill --record --age-max 93600 s3://b/a"),
    ):
        pod = each["template"]["spec"]
        assert pod["containers"][0]["command"] == command.split()
        assert pod["serviceAccountName"] == "rafter-storage"
        assert [item["key"] for item in pod["volumes"][-1]["secret"]["items"]] == ["ca.crt"]
    assert "serviceAccountName" not in objects["StatefulSet/rafter"]["spec"]["template"]["spec"]


def test_the_service_monitor_finds_the_http_port() -> None:
    objects = render(*REQUIRED, "serviceMonitor.enabled=true", "serviceMonitor.labels.release=p")
    monitor, peers = objects["ServiceMonitor/rafter"], objects["Service/rafter-peers"]
    assert monitor["metadata"]["labels"]["release"] == "p"
    assert monitor["spec"]["selector"]["matchLabels"] == peers["metadata"]["labels"]
    assert monitor["spec"]["endpoints"][0]["port"] in [at["name"] for at in peers["spec"]["ports"]]


def test_leader_zones_may_be_a_list() -> None:
    objects = render(*REQUIRED, "config.cluster.leader_zones={a,b}")
    (container,) = objects["StatefulSet/rafter"]["spec"]["template"]["spec"]["containers"]
    assert {"name": "RAFTERD_CLUSTER__LEADER_ZONES", "value": "a,b"} in container["env"]


def test_a_release_grows_loses_volumes_and_shrinks(network: Network) -> None:
    release = Release(network, *SMALL, *BACKUP, "config.cluster.groups=4")
    release.start(0, 1, 2, resolves=False)
    _expect_waiting(release, 0, release.host(2))
    release.publish(0, 1, 2)
    _expect_cluster(release, [1, 2, 3], 1)

    template = release.stateful_set["template"]
    release.upgrade("replicas=5")
    assert release.stateful_set["template"] == template
    release.start(4, 3)
    _expect_cluster(release, [1, 2, 3, 4, 5], 2)

    for count, ordinal in enumerate((0, 3), start=3):
        release.delete(ordinal, with_volume=True, is_killed=True)
        release.start(ordinal)
        release.wait("readinessProbe", ordinal)
        assert "groups left" not in release.pods[ordinal].cli("status", "-o", "json")
        _expect_cluster(release, [1, 2, 3, 4, 5], count)
    _expect_backup(release)

    for node in ("5", "4"):
        release.pods[0].cli("node", "remove", node)
    release.upgrade("replicas=3")
    release.delete(4, 3, with_volume=True)
    _expect_cluster(release, [1, 2, 3], 5)

    release.upgrade("replicas=4")
    release.start(3)
    _expect_cluster(release, [1, 2, 3, 6], 6)
    assert _clusters_created(network) == 1


def _make_certificate(directory: Path) -> None:
    hosts = [f"*.rafter-peers.{DOMAIN}", f"rafter.{DOMAIN}", *(f"node-{n}" for n in range(2, 100))]
    cert = sys.executable, "-m", "rafterd", "cert"
    run(*cert, "authority", directory)
    run(*cert, "node", directory, "--id=1", *(f"--host={host}" for host in hosts))
    for suffix in ("crt", "key"):
        (directory / f"node-1.{suffix}").rename(directory / f"tls.{suffix}")


def test_a_release_with_tls_survives_an_update_and_a_cold_start(network: Network) -> None:
    _make_certificate(network.directory / "certificate")
    release = Release(network, *SMALL, *BACKUP, "tls.existingSecret=certificate")
    release.start(0, 1, 2)
    _expect_cluster(release, [1, 2, 3], 1)

    release.upgrade("config.node.shards=2")
    for count, ordinal in enumerate((2, 1, 0), start=2):
        release.delete(ordinal)
        _expect_count(release.pods[(ordinal + 1) % 3], count)
        release.start(ordinal)
        release.wait("readinessProbe", ordinal)
        _expect_nodes(release.pods[ordinal], [1, 2, 3])

    # Pod 0 returns first, and empty.
    release.delete(1, 2, is_killed=True)
    release.delete(0, with_volume=True, is_killed=True)
    release.start(0)
    _expect_waiting(release, 0, release.host(1))
    release.start(1, 2, resolves=False)
    _expect_waiting(release, 1, "cannot connect")
    release.publish(1, 2)
    _expect_cluster(release, [1, 2, 3], 5)
    _expect_backup(release)
    assert _clusters_created(network) == 1


def test_an_empty_majority_waits_for_the_recovery_of_the_last_volume(network: Network) -> None:
    release = Release(network, *SMALL)
    release.start(0, 1, 2)
    _expect_cluster(release, [1, 2, 3], 1)
    last = release.pods[2]
    _expect_nodes(last, [1, 2, 3])
    release.delete(2)
    release.delete(0, 1, with_volume=True, is_killed=True)
    release.start(0, 1, 2)
    _expect_waiting(release, 0, f'reason="{release.host(2)} is not ready"')

    release.upgrade("maintenance=true")
    release.delete(0, 1, 2)
    release.start(2)
    recovered = release.pods[2].execute("rafterd", "recover", "--yes")
    assert recovered.returncode == 0, recovered.stderr
    release.upgrade("maintenance=false")
    release.delete(2)
    release.start(0, 1, 2)
    release.wait("readinessProbe", 0, 1, 2)
    release.pods[2].cli("replicas", "3")
    _expect_cluster(release, [2, 3, 4], 2)
    assert _clusters_created(network) == 1


def test_the_image_runs_a_compiled_single_node(network: Network) -> None:
    config = network.image.config
    command = [
        *config["Entrypoint"],
        "--peer-listen=127.0.0.1:17379",
        "--set=client.plaintext=true",
    ]
    command += ["--set=client.announce_host=127.0.0.1"]
    password = {"RAFTERD_CLIENT__REQUIREPASS": "secret", "RAFTERCLI_PASSWORD": "secret"}
    mounts = {"/data": network.volume("data", 10001, 10001)}
    node = Container(network, Spec("3f2a9c", command, password, mounts, config["User"]))
    wait_for(lambda: node.answers(9379, "/readyz"), "the node is ready", WAIT_SECONDS)
    assert node.cli("put", "greeting", "hello") == "OK"
    assert "\ncompiled" in node.execute("rafterd", "--version").stdout


def test_the_compose_services_form_a_cluster_with_their_published_ports(network: Network) -> None:
    compose = "docker-compose", "--file", str(DEPLOY / "compose.yaml"), "config", "--format=json"
    services = json.loads(run("env", "RAFTER_PASSWORD=secret", *compose))["services"]
    root, config = network.image
    owner, check = (root / "data").stat(), config["Healthcheck"]["Test"][1:]
    nodes: list[Container] = []
    first = services.pop("certificate")
    command = [*first["entrypoint"], first["command"][0].replace("$$", "$")]
    mounts = {"/tls": network.volume("tls", owner.st_uid, owner.st_gid)}
    job = Container(network, Spec("certificate", command, {}, mounts, config["User"]))
    assert job.process.wait(WAIT_SECONDS) == 0, job.log()
    for name, service in services.items():
        assert not nodes or nodes[0].execute(*check).returncode == 1
        mounts = {
            each["target"]: network.volume(
                each.get("source", f"tmp-{name}"), owner.st_uid, owner.st_gid
            )
            for each in service["volumes"]
        }
        command = config["Entrypoint"]
        spec = Spec(service["hostname"], command, service["environment"], mounts, config["User"])
        nodes.append(Container(network, spec))
        network.publish(name, nodes[-1].address)
    _expect_nodes(nodes[0], [1, 2, 3])
    assert [node.execute(*check).returncode for node in nodes] == [0, 0, 0]
    status = json.loads(nodes[0].cli("status", "-o", "json"))
    published = ["{host_ip}:{published}".format(**each["ports"][0]) for each in services.values()]
    assert [node["client"] for node in status["nodes"]] == published
    assert nodes[0].execute("id", "-u").stdout == "10001\n"
    assert nodes[0].stop(signal.SIGTERM) == 0
