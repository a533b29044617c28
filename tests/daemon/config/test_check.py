import pytest

from rafter_transport.express.limits import ExpressLimits
from rafterd.config.check import listening_ports
from rafterd.config.loading import ConfigError, load_config
from rafterd.config.schema import Config

THREE = "1@127.0.0.1:17379,2@127.0.0.1:17479,3@127.0.0.1:17579"


PEER_TLS = {"peer__tls_certificate": "crt", "peer__tls_key": "key", "peer__tls_ca": "ca"}


def complaints(**settings: str) -> dict[str, str]:
    """Return {key: what is allowed} of a configuration that must be refused."""
    overrides = {"node.shards": "2"} | {k.replace("__", "."): v for k, v in settings.items()}
    with pytest.raises(ConfigError) as caught:
        load_config(overrides=overrides)
    found = {}
    for problem in caught.value.problems:
        _origin, key, rest = problem.split(": ", 2)
        found[key] = rest
    return found


def accepted(**settings: str) -> Config:
    overrides = {"node.shards": "2"} | {k.replace("__", "."): v for k, v in settings.items()}
    return load_config(overrides=overrides).config


def test_a_node_listens_on_the_documented_ports() -> None:
    ports = listening_ports(accepted())
    assert [(port.address.port, port.purpose) for port in ports] == [
        (7379, "clients of all shards"),
        (7380, "clients of shard 0"),
        (7381, "clients of shard 1"),
        (17379, "peers of shard 0"),
        (17380, "peers of shard 1"),
        (9379, "health and metrics"),
    ]


@pytest.mark.parametrize(
    ("settings", "key", "text"),
    [
        ({"http__listen": "127.0.0.1:7379"}, "http.listen", "clients of all shards"),
        ({"http__listen": "127.0.0.1:7381"}, "http.listen", "clients of shard 1"),
        ({"http__listen": "127.0.0.1:17380"}, "http.listen", "peers of shard 1"),
        ({"peer__listen": "127.0.0.1:7378"}, "peer.listen", "clients of all shards"),
        ({"peer__listen": "127.0.0.1:7381"}, "peer.listen", "clients of shard 1"),
        ({"client__listen": "0.0.0.0:9378", "client__insecure": "true"}, "http.listen", "9379"),
        ({"client__listen": "localhost:9378"}, "http.listen", "clients of shard 0"),
    ],
)
def test_two_uses_of_one_port_are_named(settings: dict[str, str], key: str, text: str) -> None:
    found = complaints(**settings)
    assert list(found) == [key]
    assert text in found[key]


def test_the_same_port_on_another_interface_does_not_conflict() -> None:
    accepted(http__listen="127.0.0.2:7379")


def test_shards_of_this_machine_count_in_the_clash() -> None:
    found = complaints(node__shards="64", http__listen="127.0.0.1:7443")
    assert "clients of shard 63" in found["http.listen"]
    accepted(node__shards="63", http__listen="127.0.0.1:7443")


def test_ports_beyond_the_last_are_refused() -> None:
    found = complaints(client__listen="127.0.0.1:65534", peer__listen="127.0.0.1:65535")
    assert "clients of shard 1 would listen on 65536" in found["client.listen"]
    assert "peers of shard 1 would listen on 65536" in found["peer.listen"]
    accepted(client__listen="127.0.0.1:65533")


def test_the_own_id_must_be_a_member() -> None:
    found = complaints(node__id="4", cluster__initial=THREE)
    assert found == {"node.id": "found 4; allowed: an id listed in cluster.initial: 1, 2, 3"}


def test_the_own_peer_port_must_be_the_one_the_others_dial() -> None:
    found = complaints(node__id="2", cluster__initial=THREE)
    assert found["peer.listen"].endswith("the port that cluster.initial gives to node 2: 17479")


def test_a_loopback_listener_is_refused_when_others_dial_another_address() -> None:
    initial = "1@10.0.0.1:17379,2@10.0.0.2:17379"
    found = complaints(cluster__initial=initial)
    assert "an address that other nodes reach" in found["peer.listen"]
    accepted(cluster__initial=initial, peer__listen="10.0.0.1:17379", peer__insecure="true")


@pytest.mark.parametrize(
    ("initial", "text"),
    [
        ("1@127.0.0.1:17379,1@127.0.0.1:17479", "id 1 is listed twice"),
        ("1@127.0.0.1:17379,2@127.0.0.1:17379", "127.0.0.1:17379 is listed twice"),
        ("1@127.0.0.1:17379,2@0.0.0.0:17479", "an address that the other nodes can connect to"),
        ("1@127.0.0.1:17379,2", "the node id is missing"),
        ("1@127.0.0.1:17379,2@[::1:17479", "Invalid IPv6"),
    ],
)
def test_impossible_members_are_refused(initial: str, text: str) -> None:
    assert text in complaints(cluster__initial=initial)["cluster.initial"]


def test_a_duplicate_node_is_reported_as_the_only_error() -> None:
    initial = "1@127.0.0.1:17379,1@127.0.0.1:17479,3@127.0.0.1:17579"
    found = complaints(cluster__initial=initial, cluster__replication="3")
    assert found.keys() == {"cluster.initial"}


def test_peer_ports_of_nodes_on_one_host_must_not_overlap() -> None:
    initial = "1@127.0.0.1:17379,2@127.0.0.1:17380"
    assert "node 2 listens on" in complaints(cluster__initial=initial)["peer.listen"]
    accepted(cluster__initial=initial, node__shards="1")


def test_replication_is_bounded_by_the_nodes() -> None:
    found = complaints(cluster__initial=THREE, cluster__replication="4")
    assert found["cluster.replication"].endswith("the number of nodes in cluster.initial, 3")
    assert "cluster.replication" in complaints(cluster__replication="2")
    assert "cluster.replication" in complaints(cluster__replication="0")


@pytest.mark.parametrize("listen", ["0.0.0.0:17379", "10.1.2.3:17379", "db1.example:17379"])
def test_a_peer_listener_beyond_loopback_must_be_called_insecure(listen: str) -> None:
    found = complaints(peer__listen=listen)
    assert "or peer.insecure = true" in found["peer.listen"]
    accepted(peer__listen=listen, peer__insecure="true")
    accepted(peer__listen=listen, **PEER_TLS)


@pytest.mark.parametrize("listen", ["0.0.0.0:7379", "10.1.2.3:7379", "db1.example:7379"])
def test_a_client_listener_beyond_loopback_has_tls_or_must_be_called_insecure(listen: str) -> None:
    found = complaints(client__listen=listen)
    assert "or client.insecure = true" in found["client.listen"]
    accepted(client__listen=listen, client__insecure="true")
    accepted(client__listen=listen, client__plaintext="true")
    accepted(client__listen=listen, client__tls_certificate="crt", client__tls_key="key")


def test_tls_files_must_be_configured_together() -> None:
    accepted(**PEER_TLS)
    for missing in PEER_TLS:
        found = complaints(**{key: value for key, value in PEER_TLS.items() if key != missing})
        assert list(found) == [missing.replace("__", ".")]
        assert "a file, since peer.tls_" in found[missing.replace("__", ".")]
    # The authority of clients is theirs to choose: without one they need no certificate.
    client = {"client__tls_certificate": "crt", "client__tls_key": "key"}
    accepted(**client, client__tls_ca="ca")
    assert list(complaints(client__tls_ca="ca")) == ["client.tls_certificate", "client.tls_key"]
    assert list(complaints(client__tls_key="key")) == ["client.tls_certificate"]
    assert "client.tls_key" in complaints(client__tls_certificate="crt", client__tls_key="a\0b")


def test_the_node_name_pattern_must_contain_the_id() -> None:
    accepted(peer__tls_name="n{id}.blue.example.org")
    for wrong in ("node", "{id}-{id}", "node {id}"):
        assert "host name" in complaints(peer__tls_name=wrong)["peer.tls_name"]


def test_a_wildcard_listener_needs_a_name_for_clients() -> None:
    wild = {"client__listen": "0.0.0.0:7379", "client__insecure": "true"}
    open_peer = {"peer__listen": "0.0.0.0:17379", "peer__insecure": "true"}
    assert accepted(**wild).announce_host == "127.0.0.1"
    assert "client.announce_host" in complaints(**wild, **open_peer)
    assert accepted(**wild, **open_peer, client__announce_host="db1").announce_host == "db1"
    initial = "1@10.0.0.1:17379,2@10.0.0.2:17379"
    assert accepted(**wild, **open_peer, cluster__initial=initial).announce_host == "10.0.0.1"
    assert "client.announce_host" in complaints(client__announce_host="db1:7379")
    assert "client.announce_host" in complaints(client__announce_host="0.0.0.0")
    assert accepted(client__announce_host="::1").announce_host == "::1"


def test_a_node_announces_where_the_others_dial_it() -> None:
    initial = "1@db1.example:17379,2@10.0.0.2:17379"
    listen = {"peer__listen": "0.0.0.0:17379", "peer__insecure": "true"}
    assert accepted(**listen, cluster__initial=initial).peer_address == ("db1.example", 17379)
    announced = accepted(**listen, cluster__initial=initial, peer__announce_host="10.9.9.9")
    assert announced.peer_address == ("10.9.9.9", 17379)
    assert "peer.announce_host" in complaints(peer__announce_host="10.9.9.9:17379")
    assert "peer.announce_host" in complaints(peer__announce_host="0.0.0.0")
    assert accepted().peer_address == ("127.0.0.1", 17379)


def test_the_thresholds_for_splits_and_merges_must_be_apart() -> None:
    assert "at most 0.15" in complaints(sharding__split_cpu="0.3")["sharding.merge_cpu"]
    accepted(sharding__split_cpu="0.3", sharding__merge_cpu="0.15")


@pytest.mark.parametrize(("heartbeat", "election"), [("6", "12"), ("1", "2")])
def test_an_election_needs_more_than_two_heartbeats(heartbeat: str, election: str) -> None:
    settings = {"raft__heartbeat_ticks": heartbeat, "raft__election_timeout_ticks": election}
    assert "raft.election_timeout_ticks" in complaints(**settings)
    settings["raft__election_timeout_ticks"] = str(int(election) + 1)
    accepted(**settings)


@pytest.mark.parametrize(("heartbeat", "election"), [("1", "7"), ("2", "8"), ("4", "11")])
def test_a_lease_must_last_until_the_next_heartbeat(heartbeat: str, election: str) -> None:
    settings = {"raft__heartbeat_ticks": heartbeat, "raft__election_timeout_ticks": election}
    accepted(**settings)
    settings["raft__read_mode"] = "lease"
    assert "at least" in complaints(**settings)["raft.election_timeout_ticks"]
    settings["raft__election_timeout_ticks"] = str(int(election) + 1)
    accepted(**settings)


def test_a_buffer_must_hold_what_goes_through_it() -> None:
    small = str(4 << 20)
    found = complaints(
        client__query_buffer_bytes_max=small,
        raft__uncommitted_bytes_max=small,
        storage__segment_bytes=small,
    )
    assert list(found) == [
        "client.query_buffer_bytes_max",
        "raft.uncommitted_bytes_max",
        "storage.segment_bytes",
    ]


@pytest.mark.parametrize(
    ("text", "size"),
    [
        ("off", 0),
        ("0", 0),
        ("1000", 1000),
        ("3k", 3000),
        ("3kb", 3072),
        ("2MB", 2 << 20),
        ("1g", 10**9),
        ("1.5Gi", 3 << 29),
        ("1TiB", 1 << 40),
    ],
)
def test_maxmemory_takes_the_units_of_redis(text: str, size: int) -> None:
    assert load_config(overrides={"node.maxmemory": text}).config.node.maxmemory_bytes == size


@pytest.mark.parametrize("text", ["", "much", "-1", "1pb", "1.5", "1i", "0%", "101%", "%"])
def test_maxmemory_must_be_a_size_or_a_percentage(text: str) -> None:
    with pytest.raises(
        ConfigError, match=r'"off", a size such as "500mb" or "4gb", or a percentage'
    ):
        load_config(overrides={"node.maxmemory": text})


def test_every_size_takes_a_unit() -> None:
    assert accepted(storage__segment_bytes="16Mi").storage.segment_bytes == 16 << 20
    assert "an integer from" in complaints(storage__segment_bytes="1kb")["storage.segment_bytes"]


def test_a_path_has_no_nul() -> None:
    assert "NUL" in complaints(node__data_dir="a\0b")["node.data_dir"]


def test_the_rate_of_snapshots_is_enough_for_the_shards_that_share_it() -> None:
    """Below it a receiver might give up a sender that waits for its turn."""
    lowest = 4 * accepted_rate(transfers_max=4)
    text = complaints(node__shards="4", snapshot__bytes_per_second=str(lowest - 4))
    assert "for one: bytes_per_second" in text["snapshot.bytes_per_second"]
    accepted(node__shards="4", snapshot__bytes_per_second=str(lowest))
    accepted(node__shards="4", snapshot__bytes_per_second="0")


def accepted_rate(transfers_max: int) -> int:
    """The least rate of one shard with so many transfers at once."""
    limits = ExpressLimits(sends_max=transfers_max)
    return int(2 * transfers_max * limits.chunk_bytes_max / limits.progress_seconds) + 1


def test_advertised_ports_must_fit_the_shards_and_the_members() -> None:
    accepted(client__announce_port="65533", peer__announce_port="65534")
    assert len(complaints(client__announce_port="65534", peer__announce_port="65535")) == 2
    accepted(cluster__initial=THREE, peer__listen="127.0.0.1:5000", peer__announce_port="17379")
    assert "peer.announce_port" in complaints(cluster__initial=THREE, peer__announce_port="5000")
    assert "client.sentinel_announce_port" in complaints(client__sentinel_announce_port="5000")


def test_a_pod_advertises_its_host_name(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("socket.gethostname", lambda: "db-1")
    pod = {"cluster__pods": "3", "client__listen": "0.0.0.0:7379", "peer__listen": "0.0.0.0:17379"}
    pod |= {"client__insecure": "true", "peer__insecure": "true"}
    assert accepted(**pod).announce_host == "db-1"
    assert accepted(**pod, client__announce_host="127.0.0.1").peer_address.host == "db-1"


def test_pods_have_no_initial_members() -> None:
    assert "cluster.initial" in complaints(cluster__initial=THREE, cluster__pods="3")


def test_a_gateway_may_use_the_ports_that_a_node_would_need() -> None:
    settings = {"client.listen": "127.0.0.1:17379", "http.listen": "127.0.0.1:17380"}
    config = load_config(overrides=settings | {"gateway.endpoints": "127.0.0.1:7379"}).config
    assert [port.key for port in listening_ports(config)] == [*settings]
