"""The values in a dict or queue. Clients encode them, so replicas need not know their types."""

from __future__ import annotations

from typing import Annotated, Final, Generic, TypeAlias, TypeVar, cast

from msgspec import Meta

from rafterd.library.api.errors import GroupError
from rafterd.objects.errors import InvalidArgument
from rafterd.objects.shapes import CODING_ERRORS, Shape, encode

V = TypeVar("V")

VALUE_BYTES_MAX: Final = 1 << 20
Value: TypeAlias = Annotated[bytes, Meta(max_length=VALUE_BYTES_MAX)]


class Values(Generic[V]):
    """Encodes and decodes values of one type."""

    def __init__(self, annotation: type[V]) -> None:
        self._shape = Shape(annotation, "the type of the values")

    def pack(self, value: V) -> bytes:
        """Encode a value. Raises InvalidArgument."""
        try:
            packed = encode(value)
            self._shape.decode(packed)
        except CODING_ERRORS as error:
            raise InvalidArgument(f"the value does not have the declared type: {error}") from None
        if len(packed) > VALUE_BYTES_MAX:
            raise InvalidArgument(
                f"the value has {len(packed)} bytes, {VALUE_BYTES_MAX} are allowed: keep large "
                "values elsewhere"
            )
        return packed

    def unpack(self, packed: bytes, where: object) -> V:
        """Decode a value. Raises GroupError if a client has stored another type."""
        try:
            return cast("V", self._shape.decode(packed))
        except CODING_ERRORS as error:
            raise GroupError(f"the value of {where!r} has another type: {error}") from None
