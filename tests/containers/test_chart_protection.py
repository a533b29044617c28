"""What protects the pods of the chart by default. These tests need Helm, and no image."""

import contextlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml
from cryptography import x509

from rafter_transport.tls import GUEST, NAME_PATTERN, certificate_name
from rafterd.config.loading import load_config
from rafterd.config.tls import NodeTls
from tests.containers.release import DEPLOY, REQUIRED, render, unpack_secret
from tests.containers.runtime import run
from tests.support.tools import need_tool

pytestmark = pytest.mark.slow

SECRET, PODS = "Secret/rafter-peer-tls", "StatefulSet/rafter"
GATEWAY_SECRET = "Secret/rafter-gateway-tls"
INSECURE = "config.peer.insecure=true"
KINDS = {
    "/api/v1": ("Secret", "ConfigMap", "Service", "Pod"),
    "/apis/apps/v1": ("StatefulSet",),
    "/apis/policy/v1": ("PodDisruptionBudget",),
}


def container_of(objects: dict[str, Any]) -> Any:
    return objects[PODS]["spec"]["template"]["spec"]["containers"][0]


def variables_of(objects: dict[str, Any]) -> dict[str, str]:
    return {each["name"]: each.get("value", "") for each in container_of(objects)["env"]}


@contextlib.contextmanager
def kubernetes_with(objects: dict[str, Any]) -> Iterator[str]:
    """Serve as much of the API as Helm needs to look these objects up; yield its URL."""
    versions = [path.removeprefix("/apis/") for path in KINDS if path != "/api/v1"]
    groups = [
        {"name": each[:-3], "versions": [{"groupVersion": each, "version": "v1"}]}
        for each in versions
    ]
    answers: dict[str, Any] = {
        "/version": {"major": "1", "minor": "35", "gitVersion": "v1.35.0"},
        "/api": {"versions": ["v1"]},
        "/apis": {"groups": groups},
    }
    for path, kinds in KINDS.items():
        resources = [
            {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["get"]}
            for kind in kinds
        ]
        answers[path] = {"groupVersion": path.split("/", 2)[2], "resources": resources}
        for name, each in objects.items():
            if each["kind"] in kinds:
                answers[f"{path}/namespaces/shop/{name.lower().replace('/', 's/')}"] = each

    class Api(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            answer = answers.get(self.path.partition("?")[0])
            self.send_response(404 if answer is None else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(answer or {}).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def upgrade(installed: dict[str, Any], directory: Path, *values: str) -> dict[str, Any]:
    """Render the chart against a cluster that has these objects."""
    with kubernetes_with(installed) as url:
        text = run(
            "env", f"KUBECACHEDIR={directory}", need_tool("helm"),
            "template", "rafter", DEPLOY / "chart",
            "--namespace=shop", "--is-upgrade", "--dry-run=server", "--disable-openapi-validation",
            "--kubeconfig=/dev/null", f"--kube-apiserver={url}",
            *(f"--set={each}" for each in (*REQUIRED, "networkPolicy=false", *values)),
        )  # fmt: skip
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in yaml.safe_load_all(text)}


@pytest.mark.parametrize("node", [1, 999])
def test_by_default_pods_have_a_certificate_for_any_node_id(tmp_path: Path, node: int) -> None:
    objects = render(*REQUIRED)
    unpack_secret(objects[SECRET], tmp_path / "tls")
    variables = variables_of(objects)
    assert "RAFTERD_PEER__INSECURE" not in variables
    files = {key: f"{tmp_path}{text}" for key, text in variables.items() if "PEER__TLS" in key}
    config = load_config(environment=files, overrides={"node.id": str(node)}).config
    assert NodeTls(config).peer is not None  # it has shaken hands with itself as that node


def test_the_sidecar_reaches_the_pods_with_a_certificate_that_is_no_nodes(tmp_path: Path) -> None:
    objects = render(*REQUIRED)
    pod = yaml.safe_load((DEPLOY / "gateway-sidecar.yaml").read_text())["spec"]["template"]
    (volume,), (sidecar,) = pod["spec"]["volumes"], pod["spec"]["initContainers"]
    secret = objects[f"Secret/{volume['secret']['secretName']}"]
    assert secret["data"]["ca.crt"] == objects[SECRET]["data"]["ca.crt"]
    unpack_secret(secret, tmp_path / "tls")
    files = {each["name"]: each["value"] for each in sidecar["env"] if "TLS" in each["name"]}
    certificate = tmp_path / files["RAFTERD_PEER__TLS_CERTIFICATE"][1:]
    names = x509.load_pem_x509_certificate(certificate.read_bytes()).extensions
    assert [*names.get_extension_for_class(x509.SubjectAlternativeName).value] == [
        x509.DNSName(certificate_name(NAME_PATTERN, GUEST))
    ]
    (rule,) = (
        each
        for each in objects["NetworkPolicy/rafter"]["spec"]["ingress"]
        for source in each.get("from", ())
        if source["podSelector"]["matchLabels"].items() <= pod["metadata"]["labels"].items()
    )
    assert rule["ports"][0]["port"] == 17379


def test_an_upgrade_that_scales_keeps_the_certificate_and_the_pods(tmp_path: Path) -> None:
    installed = render(*REQUIRED)
    upgraded = upgrade(installed, tmp_path, "replicas=5")
    for name in SECRET, GATEWAY_SECRET:
        assert upgraded[name] == installed[name]
    assert upgraded[PODS]["spec"]["template"] == installed[PODS]["spec"]["template"]


def test_an_upgrade_cannot_turn_tls_on_or_off_beside_running_pods(tmp_path: Path) -> None:
    plain, protected = render(*REQUIRED, INSECURE), render(*REQUIRED)
    for installed, values in (plain, ()), (protected, (INSECURE,)):
        with pytest.raises(AssertionError, match="needs all of them stopped"):
            upgrade(installed, tmp_path, *values)
    assert SECRET not in upgrade(plain, tmp_path, INSECURE)
    orphan = plain.pop(PODS)["spec"]["template"] | {"apiVersion": "v1", "kind": "Pod"}
    with pytest.raises(AssertionError, match="needs all of them stopped"):
        upgrade(plain | {"Pod/rafter-0": orphan}, tmp_path)
    assert SECRET in upgrade(plain, tmp_path)


def test_without_a_lookup_such_changes_touch_fields_that_kubernetes_keeps() -> None:
    protected = render(*REQUIRED)
    assert protected[SECRET]["immutable"] is True
    for value in INSECURE, "tls.existingSecret=mine":
        other = render(*REQUIRED, value)
        assert SECRET not in other
        selector = other[PODS]["spec"]["selector"]
        assert selector != protected[PODS]["spec"]["selector"]
        assert selector["matchLabels"] == other["Service/rafter"]["spec"]["selector"]  # as in 0.8.0


def test_jobs_get_no_certificate_of_the_peers() -> None:
    objects = render(*REQUIRED, "archive.enabled=true", "archive.s3=s3://b/a")
    assert "tls" not in json.dumps(objects["Deployment/rafter-archive"])
    assert "RAFTERCLI_CACERT" not in variables_of(objects)


def test_by_default_nothing_is_insecure_even_if_the_password_is_removed() -> None:
    variables = variables_of(render(*REQUIRED))
    assert [name for name in variables if "INSECURE" in name] == []
    settings = {"client.listen": "10.1.2.3:7379"}
    plain = {name: text for name, text in variables.items() if name.endswith("PLAINTEXT")}
    assert load_config(environment=plain, overrides=settings).config.client.is_protected


def test_an_insecure_release_has_no_setting_that_the_previous_image_lacks() -> None:
    variables = variables_of(render(*REQUIRED, INSECURE, "config.client.insecure=true"))
    assert "RAFTERD_CLIENT__PLAINTEXT" not in variables
