"""Fits the stored fields of a record or model to the reader's class, which may have changed."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple

from rafterd.objects.misfits import FieldMisfit, Misfit, in_field, misfit_of

MIGRATE: Final = "migrate_stored"
TO_MIGRATE: Final = ". Convert older values in "
_ABSENT: Final = object()


class Place(NamedTuple):
    """A field of the reader's class."""

    annotation: Any
    widened: Callable[[Any], Any]
    """Returns an equal value of the field's type, such as a float for an int, or raises."""
    default: Callable[[dict[str, Any]], Any] | None
    """Makes the value of a field that is not stored, from the others. None if it is required."""


class Stored:
    """The stored fields of one record. `values` has them all, by name."""

    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.typed: dict[str, Any] = {}
        """The values that are known to have the types of their fields."""
        self.errors: dict[str, Exception] = {}
        """Why some could not be read as their fields, and so are plain data."""
        self.migrated: set[str] = set()
        """The fields that `migrate_stored` has set."""

    def fitted(
        self, cls: type, places: Mapping[str, Place], unknown: str | None = None
    ) -> tuple[dict[str, Any], dict[str, Any]]:
        """Return the fields of a class, and the other stored ones. Raises Misfit.

        `unknown` is "allow" if the class keeps such others, and "forbid" if it refuses them.
        """
        values = self._migrated(cls)
        for name, each in values.items():
            if name in places and each is not self.typed.get(name, _ABSENT):
                try:
                    if name in self.errors and name not in self.migrated:
                        raise self.errors[name]
                    values[name] = places[name].widened(each)
                except Exception as error:  # noqa: BLE001 - a parser may raise anything
                    raise in_field(
                        cls, name, places[name].annotation, error, migration_advice(cls)
                    ) from None
        others = {name: each for name, each in values.items() if name not in places}
        for name, (annotation, _, default) in places.items():
            if name in values:
                continue
            if default is None or (others and unknown != "allow"):  # it may have been renamed
                beside = ", but an unknown field is" if others else ""
                raise in_field(
                    cls,
                    name,
                    annotation,
                    Misfit(f"it is not stored{beside}"),
                    migration_advice(cls),
                )
            values[name] = default(values)
        if others and unknown == "forbid":
            raise FieldMisfit(
                f"it has a field that {cls.__name__} does not know{migration_advice(cls)}"
            )
        return {name: values[name] for name in places}, others

    def _migrated(self, cls: type) -> dict[str, Any]:
        if not hasattr(cls, MIGRATE):
            return self.values
        try:
            values = {**getattr(cls, MIGRATE)({**self.values})}
        except Exception as error:  # noqa: BLE001 - it is the application's code
            raise FieldMisfit(
                f"`{cls.__name__}.{MIGRATE}` has failed: {misfit_of(error)}"
            ) from None
        self.migrated = {key for key in values if values[key] is not self.values.get(key, _ABSENT)}
        return values


def migration_advice(cls: type) -> str:
    """Return the sentence that ends the error about an older value of a class."""
    return f"{TO_MIGRATE}{cls.__name__}.{MIGRATE}"
