"""The `FileStore` contract and S3 specifics, on a real object store."""

from __future__ import annotations

import errno
import os
import re
import ssl
import subprocess
import sys
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from rafter_kv.tools.archive.archive_check import ArchiveCheck
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.file_store import FileStore, file_store, is_folder
from rafter_kv.tools.cli.opened_files import opened_output
from tests.faults.proxy import Faults, Proxy
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.tools.archive.archives import Bench, deny
from tests.kv.tools.backup.backups import ClusterServer, images, put_backup, server
from tests.kv.tools.backup.store_contract import check_completion, check_fencing, check_listing, put
from tests.kv.tools.cli.kit import environment
from tests.support import warm
from tests.support.ports import HOST, free_ports
from tests.support.s3_server import BUCKET, OWNER, READER, needs_s3, s3_environment, s3_server

needs_s3()

from rafter_kv.tools.backup.s3_bucket import Bucket  # noqa: E402 - it needs boto3

__all__ = ["images", "server"]

PART_BYTES = 5 << 20
"""The least that the protocol allows."""
FOLDER = f"s3://{BUCKET}/nightly"
KEY_VARIABLES = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")


@pytest.fixture(scope="module")
def port(module_path: Path) -> Iterator[int]:
    with s3_server(module_path) as running:
        yield running


def cli(
    server: ClusterServer, *arguments: str, port: int, key: tuple[str, str] = OWNER
) -> subprocess.CompletedProcess[bytes]:
    surroundings = environment(str(server.endpoint), **s3_environment(port, key))
    return warm.run("rafter_kv.cli", *arguments, environment=surroundings)


def settle(monkeypatch: pytest.MonkeyPatch, port: int) -> None:
    """Let this process ask a server, and nobody else."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    for name, value in s3_environment(port).items():
        monkeypatch.setenv(name, value)


@pytest.fixture
def store(port: int, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> FileStore:
    settle(monkeypatch, port)
    monkeypatch.setattr("rafter_kv.tools.backup.s3_bucket.PART_BYTES", PART_BYTES)
    return file_store(f"S3://{BUCKET}/{request.node.name}/")


@pytest.mark.slow
def test_files_are_listed_by_name_and_only_those_of_one_folder(store: FileStore) -> None:
    check_listing(store)


@pytest.mark.slow
def test_a_file_appears_when_it_is_complete(store: FileStore) -> None:
    check_completion(store)


@pytest.mark.slow
def test_a_large_upload_is_multipart_and_appears_when_complete(store: FileStore) -> None:
    data = os.urandom(2 * PART_BYTES + 12345)
    with store.write("log/large") as file:
        for start in range(0, len(data), 1 << 20):
            file.write(data[start : start + (1 << 20)])
        assert store.names("log/") == []
        assert (store.unfinished("log/"), store.unfinished()) == (["log/large"], [])
    assert store.names("log/") == [("log/large", len(data))]
    assert store.unfinished("log/") == []
    with store.read("log/large") as read:
        assert read.read() == data


@pytest.mark.slow
def test_a_folder_is_distinguished_from_a_file_of_the_same_name(
    store: FileStore, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, "archive/1", "archives")
    here = f"s3://{BUCKET}/{request.node.name}"
    names = ("", "/", "/archive", "/archive/", "/archives", "/nothing")
    assert [name for name in names if is_folder(here + name)] == ["", "/", "/archive", "/archive/"]
    # S3 can have an object and a folder of one name. SeaweedFS 4.18 cannot.
    both = [("both", 1), ("both/1", 1)]
    monkeypatch.setattr(
        Bucket, "objects", lambda _, prefix: (each for each in both if each[0].startswith(prefix))
    )
    assert not is_folder(f"s3://{BUCKET}/both")


@pytest.mark.slow
def test_nothing_is_left_of_an_upload_that_fails(store: FileStore) -> None:
    put(store, "large")

    def write_in_part() -> None:
        with store.write("large") as file:
            file.write(bytes(2 * PART_BYTES))
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        write_in_part()
    assert store.names() == [("large", len("large"))]
    assert store.unfinished() == []


@pytest.mark.long  # SeaweedFS takes many seconds to refuse it
def test_a_successor_revokes_an_upload_without_permission_to_list_uploads(
    store: FileStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Bucket, "unfinished", deny)
    check_fencing(store)


@pytest.mark.slow
def test_archivers_take_turns_without_permission_to_list_uploads(
    store: FileStore, bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Bucket, "unfinished", deny)
    for _ in range(2):
        bench.cluster.write(1, b"INCR n")
        assert bench.archiver(bench.lease(store=store)).step()
        bench.expire()
    stretches = ArchiveCheck(ArchiveFolder(store)).stretches()
    assert [(each.moments, each.is_lost) for each in stretches] == [(2, False)]


@pytest.mark.slow
def test_an_archive_that_was_copied_from_a_directory_continues(
    store: FileStore, bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Bucket, "unfinished", deny)
    assert bench.archiver().step()
    bench.expire()
    for path in bench.directory.glob("rafter-*"):
        with store.write(path.name) as file:
            file.write(path.read_bytes())
    bench.cluster.write(1, b"INCR n")
    assert bench.archiver(bench.lease(store=store)).step()
    stretches = ArchiveCheck(ArchiveFolder(store)).stretches()
    assert [(each.moments, each.is_lost) for each in stretches] == [(2, False)]


@pytest.mark.slow
def test_the_location_of_a_folder_includes_its_endpoint(
    monkeypatch: pytest.MonkeyPatch, port: int
) -> None:
    settle(monkeypatch, port)
    locations = {file_store(FOLDER + end).location for end in ("", "/")}
    assert locations == {f"{FOLDER} at {HOST}:{port}"}


@pytest.mark.slow
def test_the_upload_of_a_killed_process_can_be_removed(
    store: FileStore, request: pytest.FixtureRequest
) -> None:
    put(store, "large")
    key = f"{request.node.name}/large"
    begun = Bucket(BUCKET).ask("create_multipart_upload", Key=key)
    part = {"UploadId": begun["UploadId"], "PartNumber": 1, "Body": b"half of it"}
    Bucket(BUCKET).ask("upload_part", Key=key, **part)
    assert store.unfinished() == ["large"]
    store.remove_unfinished("large")
    assert store.unfinished() == []
    assert store.names() == [("large", len("large"))]


@pytest.mark.slow
def test_a_download_resumes_after_a_broken_connection(
    store: FileStore, port: int, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    data = os.urandom(3 << 20)
    with store.write("file") as file:
        file.write(data)
    with Proxy((HOST, port)) as proxy:
        settle(monkeypatch, proxy.port)
        proxy.set(back=Faults(bytes_left=1 << 20))
        with file_store(f"s3://{BUCKET}/{request.node.name}").read("file") as read:
            assert read.read() == data
        assert proxy.counts["connections"] >= 4


@pytest.mark.slow
def test_a_download_resumes_after_a_tls_error(
    store: FileStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(store, "file")
    with store.read("file") as read, monkeypatch.context() as patch:

        def fail_once(*_: object) -> bytes:
            patch.undo()
            raise ssl.SSLError("bad record mac")

        patch.setattr("http.client.HTTPResponse.read", fail_once)
        assert read.read() == b"file"


@pytest.mark.slow
def test_a_download_that_can_never_go_on_or_has_changed_ends_with_an_error(
    store: FileStore,
) -> None:
    with store.write("file") as file:
        file.write(bytes(3 << 20))
    with store.read("file") as read:
        assert read.read(1) == b"\0"
        put(store, "file")
        read.seek(2 << 20)
        with pytest.raises(OSError, match="the object was replaced"):
            read.read(1)


@pytest.mark.slow
def test_backups_are_taken_kept_verified_and_read_back(server: ClusterServer, port: int) -> None:
    with pytest.MonkeyPatch.context() as monkeypatch:
        settle(monkeypatch, port)
        names = ("rafter-20200101T000000Z.backup", "rafter-20210101T000000Z.backup", "mine")
        store = file_store(FOLDER)
        for name in names:
            put_backup(store, name, "aa")
        done = cli(server, "backup", "--keep", "2", FOLDER, port=port)
        assert done.returncode == 0, done.stderr
        newest = "rafter-20231114T221320Z.backup"
        assert [found.name for found in store.names()] == ["mine", names[1], newest]
    verified = cli(server, "backup", "verify", f"{FOLDER}/{newest}", port=port)
    assert verified.stdout.startswith(b"sound: 24 keys of 2023-11-14 22:13:20 UTC (db0: 12, ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("bucket", "key", "reason"),
    [
        (BUCKET, ("AKIDNOBODY", OWNER[1]), "{host} does not know the access key"),
        (BUCKET, (OWNER[0], "wrong"), "{host} rejects the secret key for this access key"),
        (BUCKET, None, "there are no credentials for {host}: set AWS_ACCESS_KEY_ID and "),
    ],
)
def test_a_refusal_says_what_is_wrong(
    port: int,
    monkeypatch: pytest.MonkeyPatch,
    bucket: str,
    key: tuple[str, str] | None,
    reason: str,
) -> None:
    settle(monkeypatch, port)
    for name, value in zip(KEY_VARIABLES, key or (), strict=False):
        monkeypatch.setenv(name, value)
    if key is None:
        for name in KEY_VARIABLES:
            monkeypatch.delenv(name)
    store = file_store(f"s3://{bucket}/folder")
    reason = re.escape(reason.format(host=f"{HOST}:{port}"))
    with pytest.raises(OSError, match=reason):
        store.names()
    with pytest.raises(OSError, match=reason):
        put(store, "file")


class _WithoutBuckets(BaseHTTPRequestHandler):
    """Answers an upload as S3 does. SeaweedFS 4.18 would create the bucket."""

    protocol_version = "HTTP/1.1"

    def do_PUT(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(404)
        self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(b"<Error><Code>NoSuchBucket</Code></Error>")


@pytest.mark.slow
def test_a_missing_bucket_is_named(port: int, monkeypatch: pytest.MonkeyPatch) -> None:
    reason = "there is no bucket nowhere at {}:{}: create it first"
    settle(monkeypatch, port)
    with pytest.raises(OSError, match=reason.format(HOST, port)):
        file_store("s3://nowhere/folder").names()
    with HTTPServer((HOST, 0), _WithoutBuckets) as storage:
        threading.Thread(target=storage.handle_request, daemon=True).start()
        settle(monkeypatch, storage.server_port)
        with pytest.raises(OSError, match=reason.format(HOST, storage.server_port)):
            put(file_store("s3://nowhere/folder"), "file")


@pytest.mark.slow
def test_a_backup_that_may_not_be_written_is_an_error_without_secrets(
    server: ClusterServer, port: int
) -> None:
    done = cli(server, "backup", f"{FOLDER}/it", port=port, key=READER)
    assert done.returncode == 1
    assert done.stderr.decode() == (
        f"Error: {FOLDER}/it cannot be written: {HOST}:{port} does not allow this access key to "
        f"do PutObject in the bucket {BUCKET}\n"
    )


@pytest.mark.slow
def test_a_dump_of_redis_is_imported_from_the_storage(
    server: ClusterServer, port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    settle(monkeypatch, port)
    with file_store(FOLDER).write("dump.rdb") as file:
        file.write(rdb_file(b"\x00\x01a\x011"))
    done = cli(server, "import", "--dry-run", f"{FOLDER}/dump.rdb", port=port)
    assert done.stdout.startswith(b"1 keys can be imported in "), done.stderr


@pytest.mark.slow
def test_an_unreachable_server_and_an_invalid_url_are_reported(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    settle(monkeypatch, free_ports())
    with pytest.raises(OSError, match="cannot be reached, or does not answer"):
        file_store(FOLDER).names()
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"{HOST}:9000")
    with pytest.raises(OSError, match="AWS_ENDPOINT_URL is not a URL"):
        file_store(FOLDER)


@pytest.mark.slow
def test_an_upload_that_breaks_off_is_an_error_and_leaves_no_half_object(
    store: FileStore, port: int, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    def write_through(proxy: Proxy) -> None:
        with file_store(f"s3://{BUCKET}/{request.node.name}").write("large") as file:
            file.write(bytes(PART_BYTES))
            proxy.set(there=Faults(bytes_left=1 << 20))
            for _ in range(3):
                file.write(bytes(PART_BYTES))

    with Proxy((HOST, port)) as proxy:
        settle(monkeypatch, proxy.port)
        with pytest.raises(OSError, match="cannot be reached, or does not answer"):
            write_through(proxy)
    settle(monkeypatch, port)
    assert store.names() == []


def test_without_boto3_the_error_names_the_extra(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delitem(sys.modules, "rafter_kv.tools.backup.s3_bucket", raising=False)
    monkeypatch.setitem(sys.modules, "boto3", None)
    with pytest.raises(OSError, match=r"need the package boto3\..* pip install '\.\[server,s3\]'"):
        file_store(FOLDER)


@pytest.mark.slow
def test_a_fenced_upload_never_replaces_the_file_of_a_successor(store: FileStore) -> None:
    """As if the storage had lost the successor's abort."""
    with pytest.raises(FileExistsError), store.write("file", lambda _: put(store, "file")) as file:
        file.write(b"outdated")
    with store.read("file") as read:
        assert read.read() == b"file"


@pytest.mark.slow
def test_storage_without_conditional_writes_is_fenced_by_aborts_alone(
    store: FileStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask = Bucket.ask

    def refuse_conditions(bucket: Bucket, operation: str, **arguments: object) -> object:
        if "IfNoneMatch" in arguments:
            raise OSError(errno.ENOTSUP, "not implemented")
        return ask(bucket, operation, **arguments)

    monkeypatch.setattr(Bucket, "ask", refuse_conditions)
    check_fencing(store)


@pytest.mark.slow
def test_parts_grow_with_the_expected_size(
    store: FileStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rafter_kv.tools.backup.s3_bucket._PARTS_MAX", 2)
    data = os.urandom(2 * PART_BYTES + 1)
    with pytest.raises(OSError, match="exceeds 2 parts of 5 MiB"), store.write("large") as file:
        file.write(data)
    with opened_output(f"{store.location.split()[0]}/large", len(data) // 2) as file:
        file.write(data)
    with store.read("large") as read:
        assert read.read() == data
