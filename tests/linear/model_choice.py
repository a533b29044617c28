"""Finds the model of each key of a history by the kinds of its operations."""

from __future__ import annotations

from collections.abc import Callable

from tests.linear.history import History, HistoryError, Operation
from tests.linear.lease_model import Lease
from tests.linear.member_models import MemberSet, Pool, Queue
from tests.linear.models import AppendList, Batch, Counter, Model, Register

OF_KIND: dict[str, Model] = {
    **dict.fromkeys(("push", "pop"), Queue()),
    **dict.fromkeys(("add_member", "remove_member", "has_member", "draw_member"), MemberSet()),
    **dict.fromkeys(("put", "take", "read_part"), Pool()),
    **dict.fromkeys(Lease.shapes, Lease()),
    "read_all": Queue(),  # alone: nothing was ever there
}
"""The models that a single operation tells."""


def models_by_kind(history: History) -> Callable[[str], Model]:
    """Return the model of each key, as the kinds of its operations tell.

    Raises HistoryError for a key whose operations belong to no one model.
    """
    models = {key: _model_of(key, operations) for key, operations in history.by_key().items()}
    return models.__getitem__


def _model_of(key: str, operations: list[Operation]) -> Model:
    kinds = {operation.kind for operation in operations}
    reads = [operation for operation in operations if operation.kind == "read"]
    own = next((one for kind, one in OF_KIND.items() if kind in kinds), None)
    if own is not None:
        model: Model = own
    elif kinds & {"write_many", "read_many"} or any(
        len(one.arguments) == 2 for one in operations if one.kind in {"write", "append"}
    ):
        model = Batch()
    elif "add" in kinds or any(type(one.result) is int for one in reads):
        model = Counter()
    elif "append" in kinds:
        model = AppendList()
    elif any(one.arguments for one in reads):
        model = Batch()
    else:
        model = Register()
    if not kinds <= model.shapes.keys():
        raise HistoryError(f"key {key!r} has {', '.join(sorted(kinds))}: no model has all of them")
    return model
