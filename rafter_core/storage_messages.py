"""Messages to the threads that store and apply entries (etcd's MsgStorageAppend).

They are another form of the asynchronous mode. A driver may treat the thread that stores and the
thread that applies as two more nodes, instead of calling `storage_done` and `apply_done`. For each
Ready it sends `append_message` to the one and `apply_message` to the other. Each thread does the
work of the messages in their order. After each message it sends the `responses` of the message:
those to this node go to `RawNode.step`, all others to their nodes.

The response to STORAGE_APPEND has the term in which the Ready was made. In a later term its entries
do not count, since they may have been replaced since (A-B-A).
"""

from __future__ import annotations

from rafter_core.messages import (
    APPEND_THREAD,
    APPLY_THREAD,
    STORAGE_APPEND,
    STORAGE_APPEND_RESPONSE,
    STORAGE_APPLY,
    STORAGE_APPLY_RESPONSE,
    Message,
)
from rafter_core.ready import Ready


def append_message(ready: Ready) -> Message | None:
    """Return the message that persists a Ready, with its responses; None if none is needed.

    `term`, `vote` and `commit` are the hard state if it changed, else 0.
    """
    if not ready.needs_storage and not ready._responses:
        return None
    responses = list(ready._responses)
    if ready._last_index or ready.snapshot is not None:
        # It comes after this node's acknowledgements to itself, which need the entries in memory.
        responses.append(
            Message(
                kind=STORAGE_APPEND_RESPONSE,
                to=ready._node_id,
                sender=APPEND_THREAD,
                term=ready._term,
                log_term=ready._last_term,
                index=ready._last_index,
                snapshot=ready.snapshot,
            )
        )
    hard_state = ready.hard_state
    return Message(
        kind=STORAGE_APPEND,
        to=APPEND_THREAD,
        sender=ready._node_id,
        term=0 if hard_state is None else hard_state.term,
        vote=0 if hard_state is None else hard_state.vote,
        commit=0 if hard_state is None else hard_state.commit,
        entries=ready.entries,
        snapshot=ready.snapshot,
        responses=responses,
    )


def apply_message(ready: Ready) -> Message | None:
    """Return the message that has the entries of a Ready applied, with its response, or None."""
    if not ready.committed:
        return None
    response = Message(
        kind=STORAGE_APPLY_RESPONSE,
        to=ready._node_id,
        sender=APPLY_THREAD,
        entries=ready.committed,
    )
    return Message(
        kind=STORAGE_APPLY,
        to=APPLY_THREAD,
        sender=ready._node_id,
        entries=ready.committed,
        responses=[response],
    )
