"""SeaweedFS, a storage with the protocol of S3, on loopback, for tests of what uses that."""

from __future__ import annotations

import http.client
import json
import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from tests.support.ports import HOST, free_ports
from tests.support.tools import find_tool

_START_SECONDS: Final = 60.0
_PARTS: Final = ("master", "volume", "filer", "s3")
_NEWER_OPTIONS: Final = ("-s3.port.iceberg=0", "-s3.port.lance=0")

BUCKET: Final = "backups"
OWNER: Final = ("AKIDOWNER", "the-secret-of-the-owner")
READER: Final = ("AKIDREADER", "the-secret-of-the-reader")
"""May read and list what is in the bucket."""


def needs_s3() -> None:
    """Skip the module that calls this where the server or the client is missing."""
    pytest.importorskip("boto3", reason="boto3 is not installed: pip install '.[s3]'")
    if find_tool("weed") is None:
        pytest.skip("SeaweedFS (weed) is not installed: make servers", allow_module_level=True)


def s3_environment(port: int, key: tuple[str, str] = OWNER) -> dict[str, str]:
    """Return the variables with which clients ask this server, and look nowhere else."""
    return {
        "AWS_ENDPOINT_URL": f"http://{HOST}:{port}",
        "AWS_ACCESS_KEY_ID": key[0],
        "AWS_SECRET_ACCESS_KEY": key[1],
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_MAX_ATTEMPTS": "2",
        "NO_PROXY": HOST,
    }


@contextmanager
def s3_server(directory: Path) -> Iterator[int]:
    """Run a server with an empty bucket; its port."""
    program = find_tool("weed")
    assert program is not None
    actions = [f"{action}:{BUCKET}" for action in ("Read", "List")]
    users = [("owner", OWNER, ["Admin"]), ("reader", READER, actions)]
    identities = [
        {
            "name": name,
            "credentials": [{"accessKey": key[0], "secretKey": key[1]}],
            "actions": allowed,
        }
        for name, key, allowed in users
    ]
    config = directory / "identities.json"
    config.write_text(json.dumps({"identities": identities}), encoding="utf-8")
    first = free_ports(2 * len(_PARTS))
    ports = {part: first + 2 * place for place, part in enumerate(_PARTS)}
    usage = subprocess.run(
        [program, "server", "-h"], capture_output=True, text=True, check=False
    ).stderr
    arguments = [
        *(f"-{part}.port={port}" for part, port in ports.items()),
        *(f"-{part}.port.grpc={port + 1}" for part, port in ports.items()),
        *("-s3", f"-s3.config={config}"),
        *(option for option in _NEWER_OPTIONS if option.partition("=")[0] in usage),
        *(f"-dir={directory}", f"-ip={HOST}", f"-ip.bind={HOST}"),
        *("-master.volumeSizeLimitMB=64", "-volume.max=0"),
        # It would report to its makers.
        *("-master.telemetry=false", f"-master.telemetry.url=http://{HOST}:{first}/"),
    ]
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen([program, "server", *arguments], stdout=log, stderr=log)
    try:
        _wait_until_it_answers(ports["s3"], process)
        _make_bucket(ports["s3"])
        yield ports["s3"]
    finally:
        process.kill()  # it would take its time to end in order
        process.wait(_START_SECONDS)
        for part, port in ports.items():
            Path(f"/tmp/seaweedfs-{part}-grpc-{port + 1}.sock").unlink(missing_ok=True)


def _wait_until_it_answers(port: int, process: subprocess.Popen[bytes]) -> None:
    end = time.monotonic() + _START_SECONDS
    while True:
        connection = http.client.HTTPConnection(HOST, port, timeout=_START_SECONDS)
        try:
            connection.request("GET", "/healthz")
            connection.getresponse().read()
        except OSError:
            assert process.poll() is None, "SeaweedFS has ended"
            assert time.monotonic() < end, "SeaweedFS does not answer"
            time.sleep(0.05)
        else:
            return
        finally:
            connection.close()


def _make_bucket(port: int) -> None:
    import boto3

    settings = s3_environment(port)
    client = boto3.client(
        "s3",
        endpoint_url=settings["AWS_ENDPOINT_URL"],
        aws_access_key_id=OWNER[0],
        aws_secret_access_key=OWNER[1],
        region_name="us-east-1",
    )
    client.create_bucket(Bucket=BUCKET)
    client.close()
