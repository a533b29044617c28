from pathlib import Path

import pytest

from rafter_transport.pem import pem_fault

GOOD = b"of our authority\n-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize(
    ("data", "fault"),
    [
        (GOOD.decode().encode("utf-16"), "is saved as UTF-16: save it as UTF-8"),
        (b"\x30\x82\x01\x00\x00", "is binary (DER or PKCS #12): convert it to PEM with openssl"),
        (
            GOOD.replace(b"\n", b"\r"),
            "has lines that end in CR alone: save it with Unix line endings (LF)",
        ),
        (b"", "has no line that begins with -----BEGIN"),
        (GOOD.replace(b"--B", b"-- B"), "has no line that begins with -----BEGIN"),
        (
            GOOD.replace(b"-----B", b"  -----B"),
            "has text before -----BEGIN, which must start its line",
        ),
    ],
)
def test_the_way_a_file_is_saved_is_named(tmp_path: Path, data: bytes, fault: str) -> None:
    good, bad = tmp_path / "good.crt", tmp_path / "bad.crt"
    good.write_bytes(GOOD)
    bad.write_bytes(data)
    assert pem_fault([good, tmp_path / "none.crt"]) is None
    assert pem_fault([good, bad]) == f"{bad} {fault}"
