"""Raft's properties under seeded chaos: see harness.py for what is checked.

CHAOS_SEEDS in the environment makes the wild part longer: so many seeds instead of a few.
"""

from __future__ import annotations

import dataclasses
import os
import random

import pytest
from hypothesis import Phase, given, settings
from hypothesis import strategies as st

from rafter_core import Config
from tests.core.chaos_faults import Faults, Options, draw_options, draw_traits
from tests.core.harness import Cluster, chaos
from tests.support.scale import scaled

WILD_SEEDS = int(os.environ.get("CHAOS_SEEDS", scaled(20, 100)))
BATCH = 20
MODES = ("callbacks", "messages", "synchronous")
SMALL = Options(message_bytes_max=64, inflight_messages_max=2, committed_bytes_per_ready_max=128)
NEWCOMERS = Options(founding="snapshot", outsiders=2)
VARIANTS = {
    "default": Options(),
    "small limits": SMALL,
    "no pre-vote": Options(pre_vote=0),
    "no check-quorum": Options(check_quorum=0),
    "neither": Options(pre_vote=0, check_quorum=0),
    "mixed pre-vote": Options(pre_vote=0.5),
    "lazy commit": Options(eager_commit=0),
    "mixed modes": NEWCOMERS._replace(modes=MODES),
    "message form": NEWCOMERS._replace(modes=("messages",)),
    "early messages": NEWCOMERS._replace(modes=MODES[:2], messages_wait_for_term=False),
    "synchronous": NEWCOMERS._replace(modes=("synchronous",)),
    "bootstrap": Options(founding="bootstrap", outsiders=1, durable_machine=0.5),
    "witness": Options(founding="snapshot", has_witness=True, outsiders=1),
    "quiesce": NEWCOMERS._replace(quiesce=1),
    "some quiesce": Options(quiesce=0.5),
    "priorities": Options(has_priorities=True),
    "leases": NEWCOMERS._replace(has_leases=True, durable_machine=0.5),
    "leases with drift": Options(has_leases=True, has_drift=True),
    "leases with sleep": Options(has_leases=True, quiesce=1),
}


@pytest.mark.slow
@pytest.mark.parametrize("seed_base", range(0, WILD_SEEDS, BATCH))
def test_clusters_of_any_kind_stay_safe_and_recover(seed_base: int) -> None:
    for seed in range(seed_base, min(seed_base + BATCH, WILD_SEEDS)):
        chaos(seed)


def test_every_option_of_the_core_is_randomized() -> None:
    draw, configs = random.Random(1), []
    for number in range(1, 50):
        options = draw_options(draw, 3)
        configs.append(draw_traits(draw, options, is_witness=False).config(number, number, options))
    for field in dataclasses.fields(Config):
        assert len({getattr(config, field.name) for config in configs}) > 1, field.name


@pytest.mark.slow
@pytest.mark.parametrize("name", VARIANTS)
def test_every_variant_stays_safe_and_recovers(name: str) -> None:
    for seed in range(1000, 1004):
        chaos(seed, VARIANTS[name], count=3, steps=200)


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 2, 4, 5])
def test_every_size_stays_safe_and_recovers(count: int) -> None:
    for seed in range(2000, 2004):
        chaos(seed, Options(), count=count, steps=200)


SLOW_APPLY = Faults(
    drop=0.02, delay_steps_max=3, storage_delay_steps_max=4, apply_delay_steps_max=25,
    crash=0.01, cut=0.03, change=0.2, compact=0.05,
)  # fmt: skip
PARTITIONS = SLOW_APPLY._replace(cut=0.08, change=0.4, apply_delay_steps_max=4, pause=0.01)


@pytest.mark.slow
@pytest.mark.parametrize("faults", [SLOW_APPLY, PARTITIONS], ids=["slow apply", "partitions"])
@pytest.mark.parametrize("mode", ["callbacks", "messages"])
def test_changes_under_fire_keep_one_leader_and_lose_nothing(faults: Faults, mode: str) -> None:
    """Updates were lost elsewhere when members changed in a partition (redisraft#17)."""
    applied = 0
    for seed in range(3600, 3606):
        options = Options(founding="snapshot", outsiders=1, modes=(mode,))
        applied += chaos(seed, options, faults, count=4, steps=150).changes_applied
    assert applied > 5


STALLS = Faults(stall=0.2, crash=0.02, cut=0.02, campaign=0.05, transfer=0.3, write=0.1)


@pytest.mark.slow
def test_any_options_stay_safe_in_elections_with_stalling_disks() -> None:
    for seed in range(3700, 3700 + 2 * WILD_SEEDS):
        chaos(seed, faults=STALLS, count=3, steps=150)


# A fast network, so that a new leader has committed before the old one notices, and few writes, so
# that a node that was cut off from the leader may still win.
DRIFT = Faults(drop=0.02, crash=0.01, cut=0.08, pause=0.01, write=0.05)


@pytest.mark.slow
@pytest.mark.parametrize("is_drifting", [True, False])
def test_leases_give_no_stale_read_under_drift_and_pauses(is_drifting: bool) -> None:
    """Clocks are off by up to a tenth, pauses last up to three election timeouts.

    Elsewhere leases outlived both (tikv#964, sofa-jraft#25).

    What the core assumes (reads.py): the ticks of any two nodes differ by less than a tenth in
    speed from the nominal one, and a process that was stopped ticks for what it missed before it
    takes anything else. The harness keeps to both, and knows of no transfer here.
    """
    served = 0
    for seed in range(4300, 4312):
        options = Options(has_leases=True, has_drift=is_drifting)
        served += chaos(seed, options, DRIFT, count=3, steps=150).reads_served
    assert served > 100


# A seed does not shrink.
@pytest.mark.slow
@settings(max_examples=20, deadline=None, derandomize=True, phases=(Phase.explicit, Phase.generate))
@given(
    seed=st.integers(0, 1 << 32),
    options=st.builds(
        Options()._replace,
        pre_vote=st.sampled_from([0.0, 1.0]),
        check_quorum=st.sampled_from([0.0, 1.0]),
        eager_commit=st.sampled_from([0.0, 0.5, 1.0]),
        modes=st.sampled_from([(mode,) for mode in MODES]),
        message_bytes_max=st.sampled_from([1, 40, 1 << 20]),
        inflight_messages_max=st.sampled_from([1, 3, 256]),
        committed_bytes_per_ready_max=st.sampled_from([1, 100, 1 << 20]),
    ),
    count=st.sampled_from([3, 5]),
)
def test_any_seed_and_limits_stay_safe_and_recover(seed: int, options: Options, count: int) -> None:
    chaos(seed, options, count=count, steps=100)


@pytest.mark.slow
def test_a_seed_replays_exactly() -> None:
    first, second = chaos(4711), chaos(4711)
    assert first.committed == second.committed
    assert first.leaders == second.leaders
    assert first.posted == second.posted


@pytest.mark.slow
def test_chaos_is_not_idle() -> None:
    clusters = [chaos(seed, steps=200) for seed in range(5020, 5040)]

    def total(name: str) -> int:
        return sum(getattr(cluster, name) for cluster in clusters)

    assert sum(len(cluster.committed) for cluster in clusters) > 500
    assert sum(len(cluster.leaders) for cluster in clusters) > 40
    assert total("reads_served") > 400
    assert total("snapshots_installed") > 10
    assert total("changes_applied") > 50


def test_without_faults_a_cluster_elects_writes_and_reads_at_once() -> None:
    cluster = Cluster(3, 1)
    leader = cluster.elect()
    cluster.propose()
    cluster.read()
    cluster.run(4)
    assert [node.machine for node in cluster.nodes.values()] == [leader.machine] * 3
    assert leader.machine.applied >= 2
    assert cluster.reads_served == 1
