"""The parts of the chart that need no Helm. tests/containers has the rest."""

import json
import ssl
import subprocess
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
import yaml

from rafterd.config.loading import load_config
from rafterd.config.schema import SECTIONS
from rafterd.offline_tools.certificates import make_authority, open_authority

CHART = Path(__file__).parents[2] / "deploy/chart"


def test_the_schema_knows_every_value_and_section() -> None:
    def expect_known(values: dict[str, Any], schema: dict[str, Any]) -> None:
        assert schema["additionalProperties"] is False
        for key, value in values.items():
            if "properties" in schema["properties"][key]:
                expect_known(value, schema["properties"][key])

    values = yaml.safe_load((CHART / "values.yaml").read_text())
    values["config"] = dict.fromkeys(SECTIONS)
    expect_known(values, json.loads((CHART / "values.schema.json").read_text()))


class Api(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_right = (self.path, self.headers["Authorization"]) == ("/api/v1/nodes/m1", "Bearer t")
        labels = {"topology.kubernetes.io/zone": "eu-1a"}
        self.send_response(200 if is_right else 403)
        self.end_headers()
        self.wfile.write(json.dumps({"metadata": {"labels": labels}}).encode())


@pytest.mark.slow
def test_the_init_container_writes_the_zone_of_its_machine(tmp_path: Path) -> None:
    make_authority(tmp_path, "test", 1)
    (tmp_path / "token").write_text("t")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*open_authority(tmp_path).issue_node("api", ["127.0.0.1"], 1))
    with HTTPServer(("127.0.0.1", 0), Api) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.handle_request, daemon=True).start()
        variables = {
            "NODE_NAME": "m1",
            "KUBERNETES_SERVICE_HOST": "127.0.0.1",
            "KUBERNETES_SERVICE_PORT": str(server.server_port),
        }
        command = [sys.executable, CHART / "files/node_zone.py", tmp_path, tmp_path / "zone.toml"]
        subprocess.run([*map(str, command)], env=variables, check=True, timeout=60)
    assert load_config(tmp_path / "zone.toml").config.node.zone == "eu-1a"
