"""Generated models and records come back equal, on another node and after a restart.

Their validators and hooks change each number that they see, so a read that ran one would show.
"""

import enum
import itertools
import random
from dataclasses import field, make_dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Annotated, NamedTuple
from uuid import UUID

import msgspec
import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    PlainSerializer,
    PlainValidator,
    SecretStr,
    create_model,
)

from rafterd.objects import Dict
from tests.daemon.library.api.kit import with_nodes
from tests.daemon.objects.kit import create
from tests.support.scale import scaled

Color = enum.Enum("Color", "RED GREEN")
HOUR = timedelta(hours=1)
TICKS = itertools.count(1)
LEAVES = [
    (int, lambda draw: draw.randint(-(2**40), 2**40)),
    (float, lambda draw: draw.choice([draw.random(), float("inf")])),
    (str, lambda draw: "".join(draw.choices('aé\n\t "', k=draw.randrange(5)))),
    (bytes, lambda draw: draw.randbytes(3)),
    (bool, lambda draw: draw.random() < 0.5),
    (Decimal, lambda draw: Decimal(draw.randrange(999)) / 100),
    (UUID, lambda draw: UUID(int=draw.getrandbits(128))),
    (date, lambda draw: date(2030, 1, draw.randint(1, 31))),
    (datetime, lambda draw: datetime(2030, 1, 1, tzinfo=timezone(draw.randrange(9) * HOUR))),
    (Color, lambda draw: draw.choice([*Color])),
]  # fmt: skip
Span = Annotated[
    range,
    PlainValidator(lambda value: value if type(value) is range else range(value)),
    PlainSerializer(len),
]
MODEL_LEAVES = [
    (SecretStr, lambda draw: SecretStr(str(draw.random()))),
    (Span, lambda draw: range(draw.randrange(9))),
    (Annotated[int, AfterValidator(lambda n: n + next(TICKS))], lambda draw: draw.randrange(9)),
    (Annotated[int, BeforeValidator(lambda n: n + next(TICKS))], lambda draw: draw.randrange(9)),
]


def stamp(record):
    record.stamp = next(TICKS)


class Stamped(BaseModel):
    stamp: int = 0
    _private: int = 0

    def model_post_init(self, _):
        self.stamp, self._private = next(TICKS), next(TICKS)


class Types:
    """Draws types. Each comes with a function that draws a value of it."""

    def __init__(self, seed):
        self.draw, self._names = random.Random(seed), (f"Kind{n}" for n in itertools.count())

    def any(self, depth, *, in_model=False):
        if depth == 0:
            return self.draw.choice(LEAVES)
        choices = [self.container, self.model, self.union]
        return self.draw.choice(choices + [self.record] * 2)(depth - 1, in_model)

    def container(self, depth, in_model):
        kind, make = self.any(depth, in_model=in_model)
        return self.draw.choice(
            [
                (list[kind], lambda draw: [make(draw) for _ in range(draw.randrange(3))]),
                (tuple[kind, int], lambda draw: (make(draw), 1)),
                (dict[str, kind], lambda draw: {key: make(draw) for key in "ba"}),
                (kind | None, lambda draw: draw.choice([None, make(draw)])),
            ]
        )

    def union(self, depth, in_model):
        """Two classes with the same fields, as a credit and a debit have."""
        kind, make = self.any(depth, in_model=in_model)
        if in_model:
            classes = [create_model(next(self._names), value=(kind, ...)) for _ in "ab"]
        else:
            classes = [
                msgspec.defstruct(next(self._names), [("value", kind)], tag=True) for _ in "ab"
            ]
        return classes[0] | classes[1], lambda draw: draw.choice(classes)(value=make(draw))

    def _fields(self, depth, in_model):
        count = self.draw.randint(1, 3)
        return {
            f"f{n}": self.any(self.draw.randint(0, depth), in_model=in_model) for n in range(count)
        }

    def record(self, depth, in_model):
        fields, name = self._fields(depth, in_model), next(self._names)
        pairs, hook = [(key, kind) for key, (kind, _) in fields.items()], {"__post_init__": stamp}
        choice = self.draw.randrange(2 if in_model else 3)
        if choice == 0:
            last = "stamp", int, field(default=0)
            cls = make_dataclass(
                name, [*pairs, last], namespace=hook, slots=self.draw.random() < 0.5
            )
        elif choice == 1:
            cls = NamedTuple(name, pairs)
        else:
            is_row = self.draw.random() < 0.5
            cls = msgspec.defstruct(
                name, [*pairs, ("stamp", int, 0)], namespace=hook, array_like=is_row
            )
        return cls, lambda draw: cls(**{key: make(draw) for key, (_, make) in fields.items()})

    def model(self, depth, _in_model):
        fields = self._fields(depth, True) | {"own": self.draw.choice(MODEL_LEAVES)}
        declared = {key: (kind, Field(alias=key.upper())) for key, (kind, _) in fields.items()}
        cls = create_model(next(self._names), __base__=Stamped, **declared)
        return cls, lambda draw: cls(
            **{key.upper(): make(draw) for key, (_, make) in fields.items()}
        )


@pytest.mark.slow
@with_nodes
async def test_generated_values_are_read_as_written_on_another_node_and_after_a_restart(nodes):
    written = {}
    for seed in range(scaled(120, 1500)):
        types = Types(seed)
        kind, make = types.draw.choice([types.record, types.model])(2, False)
        written[f"seed {seed}"] = kind, make(types.draw)

    async def check(group):
        for key, (kind, value) in written.items():
            found = await Dict(group, kind, timeout=30).get(key)
            assert (found, repr(found)) == (value, repr(value)), key

    one, two = await create(nodes, Dict.machine, (1, 2))
    for at, (key, (kind, value)) in enumerate(written.items()):
        await Dict(one, kind, timeout=30).set(key, value)
        if at == len(written) // 2:
            await two.snapshot()
    await check(two)
    await nodes.stop(1, 2)
    await check((await create(nodes, Dict.machine, (1, 2)))[1])
