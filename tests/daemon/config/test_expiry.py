"""When certificates expire, and the warning about it."""

import time
from pathlib import Path

import msgspec

from rafterd.config.expiry import expiry_times
from rafterd.config.schema import Config
from rafterd.config.warnings import config_warnings
from rafterd.offline_tools.certificates import make_authority, open_authority


def with_files(certificate: Path, ca: Path) -> Config:
    peer = msgspec.structs.replace(Config().peer, tls_certificate=str(certificate), tls_ca=str(ca))
    return Config(peer=peer)


def days_left(config: Config) -> list[int]:
    return [each and round((each - time.time()) / 86400) for each in expiry_times(config).values()]


def test_a_certificate_that_expires_tomorrow_is_a_warning(tmp_path: Path) -> None:
    ca = make_authority(tmp_path, "test", 100).certificate
    config = with_files(open_authority(tmp_path).issue_node("node-1", [], 1).certificate, ca)
    assert days_left(config) == [0, 0, 1, 100]
    (warning,) = config_warnings(config)
    assert warning.startswith("peer.tls_certificate expires on ")


def test_of_several_authorities_the_issuer_counts(tmp_path: Path) -> None:
    days = {"retired": 1, "issuer": 50, "next": 900}
    files = [make_authority(tmp_path / name, name, days[name]).certificate for name in days]
    (tmp_path / "all").write_bytes(b"".join(map(Path.read_bytes, files)))
    certificate = open_authority(tmp_path / "issuer").issue_node("node-1", [], 30).certificate
    assert days_left(with_files(certificate, tmp_path / "all")) == [0, 0, 30, 50]


def test_unreadable_files_are_left_to_the_start_check(tmp_path: Path) -> None:
    (tmp_path / "text").write_text("no certificate")
    assert days_left(with_files(tmp_path / "text", tmp_path / "missing")) == [0, 0, 0, 0]


def test_certificates_of_a_chain_count_only_if_they_are_needed(tmp_path: Path) -> None:
    days = {"unrelated": 1, "issuer": 20}
    files = [make_authority(tmp_path / name, name, days[name]).certificate for name in days]
    leaf = open_authority(tmp_path / "issuer").issue_node("node-1", [], 15).certificate
    renewed = make_authority(tmp_path / "renewed", "issuer", 10).certificate
    chain, none = tmp_path / "chain", tmp_path / "none"
    for rest, ca, left in (
        ([*files, renewed], none, 15),
        ([renewed], none, 10),
        ([renewed], files[1], 15),
    ):
        chain.write_bytes(b"".join(map(Path.read_bytes, [leaf, *rest])))
        assert days_left(with_files(chain, ca))[2] == left
