"""Lets 0.8.0 read a stored model that has a `Parsed` or `Implied` part.

It reads the *notes* instead of the image: it validates their JSON, then applies their patches,
which restore all other attributes. `old_models` reads the notes that 0.8.0 itself wrote.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from rafterd.objects.model_json import input_key
from rafterd.objects.models import Implied, attributes_in, fields_of

PARSED: Final = "parsed"
GIVEN: Final = "__pydantic_fields_set__"
"""The name under which a patch has `model_fields_set`."""


class Parsed(NamedTuple):
    """The image of a field that only its own validators can read."""

    tag: str
    text: bytes
    runs_after: bool
    """Whether the field's `after` validators are needed to make its type."""


def needs_notes(packed: Any) -> bool:
    """Tell whether an image has a `Parsed` or `Implied` part at any depth."""
    parts = packed.values() if type(packed) is dict else packed
    is_divided = type(packed) in (tuple, list, dict)
    return type(packed) in (Parsed, Implied) or (is_divided and any(map(needs_notes, parts)))


def notes_for(model: Any, image: Any) -> tuple[str, list[object]]:
    """Return the JSON and the patches of a model."""
    from pydantic_core import to_json

    data = _input(model, image)
    text = to_json(data, bytes_mode="base64", inf_nan_mode="constants", serialize_unknown=True)
    return text.decode(), [*_patches(model, image, [])]


def _parts(value: Any, packed: Any) -> Iterator[tuple[Any, Any, Any]]:
    """Yield the key, the value and the image of each part of a container, record or model."""
    if type(packed) is Parsed:
        return
    if packed[0] == "model":
        for name, each in attributes_in(value).items():
            yield name, each, packed[2][name][0]
    elif packed[0] == "record":
        yield from ((name, getattr(value, name), each) for name, each in packed[2].items())
    elif isinstance(value, dict):
        yield from zip(value, value.values(), packed[2], strict=True)
    elif isinstance(value, list | tuple):
        yield from zip(range(len(value)), value, packed[1:], strict=True)


def _key(model: Any, name: str) -> str:
    field = fields_of(type(model)).get(name)
    return input_key(name, field.info) if field else name


def _input(value: Any, packed: Any) -> Any:
    """Return data that has the types of a value's fields, under the keys that validation takes."""
    tag = packed[0] if isinstance(packed, tuple) else None
    if tag in ("json", PARSED):
        return json.loads(packed[1])
    if tag == "secret":
        return value.get_secret_value()
    if tag not in ("model", "record") and not isinstance(value, list | tuple | dict):
        return value
    found = {key: _input(*part) for key, *part in _parts(value, packed)}
    if tag == "model":
        is_root = value.__pydantic_root_model__
        return found["root"] if is_root else {_key(value, name): found[name] for name in found}
    return [*found.values()] if isinstance(value, list | tuple) else found


def _patches(value: Any, packed: Any, path: list[Any]) -> Iterator[object]:
    """Yield the path, the image and the signature of each attribute that needs no notes."""
    for at, (key, each, image) in enumerate(_parts(value, packed)):
        if packed[0] != "model":
            yield from _patches(each, image, [*path, at]) if needs_notes(image) else ()
        elif needs_notes(image):
            yield from _patches(each, image, [*path, [key, _key(value, key)]])
        else:
            yield [*path, [key, _key(value, key)]], image, packed[2][key][1], True
    if packed[0] == "model":
        for name, each in (packed[3] | {GIVEN: ("set", *sorted(value.model_fields_set))}).items():
            if type(each) is not Implied:
                yield [*path, [name, name]], each, 0, False
