"""Keeps forked children from holding the lock and the ports of their parent's nodes."""

import os
from collections.abc import Callable, Iterable

owners: set[Callable[[], Iterable[int]]] = set()
"""Each returns descriptors that a child has to give up."""


def _give_up_descriptors() -> None:
    if not owners:
        return
    # They are replaced rather than closed, since inherited objects still have their numbers.
    null = os.open(os.devnull, os.O_RDWR)
    while owners:
        for descriptor in owners.pop()():
            if descriptor >= 0:
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)


os.register_at_fork(after_in_child=_give_up_descriptors)
