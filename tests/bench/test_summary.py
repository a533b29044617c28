"""The arithmetic of the README's table."""

from bench.compare.load import Run
from bench.compare.rows import Row
from bench.summary import ALL, LEADER, cpu, median, rates

RUN = Run(12_345, 1, 2, cpu_us=48, load_cpu_us=0, other_cores=0, process_cpu_us=(25, 9, 11))
MEDIANS = {Row("set", "SET", 64): {LEADER: RUN, ALL: RUN._replace(rate=9000, cpu_us=80)}}


def test_the_median_is_the_run_with_the_middle_rate() -> None:
    assert median([RUN, RUN._replace(rate=1), RUN._replace(rate=1e6)]) is RUN


def test_rates_have_three_digits_and_cpu_is_divided_by_role() -> None:
    assert "| SET | 9,000 | 12,300 |  |  |" in rates(MEDIANS, "")
    assert "at the leader | 1.0 | 2.0 | 48.0 | 25.0 | 10.0 | 3.0 |" in cpu(MEDIANS)
