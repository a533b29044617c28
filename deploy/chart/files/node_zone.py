"""Writes the zone of a pod's machine into a configuration file of rafterd.

The arguments are the directory with the token and CA of the Kubernetes API, and the file.
"""

# ruff: noqa: INP001 - a script

import json
import os
import ssl
import sys
from http.client import HTTPSConnection
from pathlib import Path

credentials, target = map(Path, sys.argv[1:])
node = os.environ["NODE_NAME"]
api = HTTPSConnection(
    os.environ["KUBERNETES_SERVICE_HOST"],
    int(os.environ["KUBERNETES_SERVICE_PORT"]),
    timeout=30,
    context=ssl.create_default_context(cafile=credentials / "ca.crt"),
)
token = (credentials / "token").read_text().strip()
api.request("GET", f"/api/v1/nodes/{node}", headers={"Authorization": f"Bearer {token}"})
response = api.getresponse()
if response.status != 200:
    sys.exit(f"cannot read the node {node}: {response.status} {response.reason}")
zone = json.load(response)["metadata"].get("labels", {}).get("topology.kubernetes.io/zone", "")
target.write_text(f"[node]\nzone = {json.dumps(zone)}\n")
