"""Per-shard counters of snapshot transfers."""


class ExpressCounters:
    """Totals since the start of this shard's express. Written on its loop only.

    Each send, and each connection on which an offer came, ends in exactly one of finished, refused,
    failed, timed_out, cancelled and peer_gone. `resumed` counts those that did not begin at
    chunk 0, `retried` the attempts after the first of each send.
    """

    __slots__ = (
        "bad_messages_total", "bytes_received_total", "bytes_sent_total", "chunks_received_total",
        "chunks_sent_total", "connect_failures_total", "lanes_over_limit_total",
        "receives_cancelled_total", "receives_failed_total", "receives_finished_total",
        "receives_peer_gone_total", "receives_refused_total", "receives_resumed_total",
        "receives_started_total", "receives_timed_out_total", "sends_cancelled_total",
        "sends_failed_total", "sends_finished_total", "sends_peer_gone_total",
        "sends_refused_total", "sends_resumed_total", "sends_retried_total",
        "sends_started_total", "sends_timed_out_total",
    )  # fmt: skip

    def __init__(self) -> None:
        self.bad_messages_total = 0
        self.bytes_received_total = 0
        self.bytes_sent_total = 0
        self.chunks_received_total = 0
        self.chunks_sent_total = 0
        self.connect_failures_total = 0
        self.lanes_over_limit_total = 0
        self.receives_cancelled_total = 0
        self.receives_failed_total = 0
        self.receives_finished_total = 0
        self.receives_peer_gone_total = 0
        self.receives_refused_total = 0
        self.receives_resumed_total = 0
        self.receives_started_total = 0
        self.receives_timed_out_total = 0
        self.sends_cancelled_total = 0
        self.sends_failed_total = 0
        self.sends_finished_total = 0
        self.sends_peer_gone_total = 0
        self.sends_refused_total = 0
        self.sends_resumed_total = 0
        self.sends_retried_total = 0
        self.sends_started_total = 0
        self.sends_timed_out_total = 0

    def add(self, name: str, count: int = 1) -> None:
        """Add to the total called `name` and `_total`."""
        setattr(self, f"{name}_total", getattr(self, f"{name}_total") + count)

    def as_dict(self) -> dict[str, int]:
        """Return all totals by name."""
        return {name: getattr(self, name) for name in self.__slots__}
