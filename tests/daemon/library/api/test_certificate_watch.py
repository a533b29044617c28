"""A library node reports when its certificates expire."""

import time

from rafter_transport.tls import NAME_PATTERN
from rafterd import Tls
from rafterd.offline_tools.certificates import make_authority, open_authority
from tests.daemon.library.api.kit import with_nodes


@with_nodes
async def test_a_node_warns_until_it_has_loaded_a_renewed_certificate(nodes, caplog):
    def issue(days):
        files = open_authority(folder).issue_node("node-1", [NAME_PATTERN.format(id=1)], days)
        return files.certificate.replace(folder / "crt"), files.key.replace(folder / "key")

    def days_left():
        expiry = nodes[1].metrics()["certificate_expiry_timestamp_seconds"]
        return round((expiry - time.time()) / 86400)

    folder = nodes.path / "tls"
    authority = make_authority(folder, "test", 20_000).certificate
    certificate, key = issue(3)
    await nodes.start(1, [1], tls=Tls(certificate=certificate, key=key, authority=authority))
    issue(15_000)  # dates from 2050 on have another encoding
    assert (days_left(), caplog.text.count(f"certificate expires path={certificate}")) == (3, 1)
    await nodes[1].reload_certificates()
    assert (days_left(), caplog.text.count("certificate expires")) == (15_000, 1)
