"""Pydantic models in a dict or queue: validated JSON, which is read through the reader's model.

An ordinary model is a msgpack `str` with its JSON. Trailing whitespace has one character for each
key of that JSON, a tab if the field was not set.

If JSON would lose something, the model has the exact form of `models`, which clients with 0.6.0
need. Its *notes* have the JSON to validate, and the *patches* that restore the rest. If that JSON
is the one before the image, they have only its trailing whitespace.

The JSON of a model with validators ends with a stamp of `model_stamps`. A reader with the same
stamp does not run them. It also applies the *pins*: patches for the numbers and times outside the
JSON, which may be from the clock. Other attributes outside the JSON are left to the reader's code,
since they may be secrets or belong to one process.
"""

from __future__ import annotations

import contextlib
import functools
import json
from collections.abc import Iterable, Iterator
from datetime import date, datetime, time
from typing import Any, Final, NamedTuple

from msgspec.msgpack import decode, encode

from rafterd.objects.model_checks import MASK, checked_input, is_due_to_edit
from rafterd.objects.model_code import is_rewritten
from rafterd.objects.model_json import (
    ATOMS,
    from_json,
    from_stored_json,
    input_key,
    key_of,
    objects_in,
    schemas_in,
    to_json,
    with_plain_zones,
)
from rafterd.objects.model_skipping import Kept, Runs, has_one_reading, reading_validator
from rafterd.objects.model_stamps import stamps_of
from rafterd.objects.models import (
    ImageReader,
    NoImage,
    attributes_in,
    decode_model,
    encode_model,
    fields_of,
    is_exactly,
    is_model,
    open_form,
    other_field,
)
from rafterd.objects.records import attributes_of, is_record, per_class

_GIVEN: Final = "__pydantic_fields_set__"
_ABSENT: Final = object()
_PIN: Final = ["", ""]
"""The first step in the path of a pin. No model has that attribute, so 0.7.0 skips the pin."""
_PINNED: Final = (int, float, date, datetime, time)


class _Patch(NamedTuple):
    path: list[Any]
    """Positions in containers, and `[name, key]` for the attributes of models."""
    packed: Any
    signature: int
    keeps_value: bool
    """Whether validation gives an unequal value, and not only another type or time zone."""


class _Checked(NamedTuple):
    text: str
    patches: list[_Patch]
    twin: Any
    """What validating the text and applying the patches gives."""
    is_plain: bool
    """Whether the text will do without the exact form."""


class _GivenOfRead(set[str]):
    """The `model_fields_set` of a model that was read from `form`. `model_copy` keeps it."""

    __slots__ = ("form",)

    def __init__(self, names: Iterable[str] = (), form: Any = None) -> None:
        super().__init__(names)
        self.form = form

    def __copy__(self) -> _GivenOfRead:
        return _GivenOfRead(self, self.form)

    def __reduce__(self) -> tuple[Any, ...]:
        return set, ([*self],)  # a pickle needs no rafter, and has no earlier values

    def __repr__(self) -> str:
        return repr({*self})


# Writing --------------------------------------------------------------------------------------


def store_model(model: Any) -> object:
    """Return what stands for a model in msgpack, or None if only the exact form can.

    Raises ValueError if it is invalid, and was not so when it was read.
    """
    checked = _check(model)
    with contextlib.suppress(Exception):  # a validator may raise anything for its own output
        if checked and stamps_of(type(model)):
            form = _stamped(checked, [Runs.NOTHING])
            if not form and not _is_same(model, checked.twin, trusts_code=True):
                checked = _check(checked.twin) or checked  # its JSON needs no conversion
            if form := form or _stamped(checked, Runs):
                return form
    return checked and _form(checked, "", [])


def _check(model: Any) -> _Checked | None:
    """Return what makes a model again through all its validators. Raises as `store_model`."""
    cls, errors, kept, checked = type(model), list[Any](), Kept(), None
    with contextlib.suppress(Exception):
        text = _marked(model, to_json(model, warnings=False))
        if MASK not in text and not any(_patches(model, twin := _validated(cls, text), [])):
            return _Checked(text, [], twin, True)
    with contextlib.suppress(Exception):
        text, errors = checked_input(model)
        text = _marked(model, text)
        twin = _validated(cls, text, was_valid=True)
        patches = [*_patches(model, twin, [])]
        if kept := _kept(patches):
            errors = checked_input(model, kept)[1]
        if not any(_patches(model, _patched(twin, patches), [], is_patched=True)):
            checked = _Checked(text, patches, twin, not patches and _is_enough(model, text))
    _refuse(model, errors, kept)
    return checked


def _form(checked: _Checked, stamp: str, pins: list[_Patch]) -> object:
    if checked.is_plain and not pins:
        return checked.text + stamp
    with contextlib.suppress(Exception):
        exact = _with_notes(checked.twin, checked.text + stamp, checked.patches + pins)
        return None if isinstance(exact, str) else exact
    return None


def _stamped(checked: _Checked, choices: Iterable[Runs]) -> object:
    """Return the form whose reader runs the least code and still gets the twin, or None."""
    cls = type(checked.twin)
    patched = [each.path for each in checked.patches]
    found = _pins(checked.twin, [_PIN]) if _hidden(cls) else ()
    pins = [each for each in found if each.path[1:] not in patched]
    if pins and _form(checked, "", pins) is None:  # the model has something like a lock
        pins = []
    stored = {each.path[-1][0] for each in checked.patches + pins}
    if any(is_rewritten(cls, None, name) for name in _hidden(cls) - stored):
        choices = [each for each in choices if each is not Runs.NOTHING]  # a default may not last
    for runs in choices:
        with contextlib.suppress(Exception):
            model = _read(cls, checked.text, checked.patches + pins, runs)
            if _is_same(checked.twin, model, trusts_code=runs is not Runs.NOTHING):
                return _form(checked, stamps_of(cls)[runs], pins)
    return None


@per_class
def _hidden(cls: Any) -> set[str]:
    """Return the private and excluded attributes of a model, and of those within it."""
    names: set[str] = set()
    for each in schemas_in(cls):
        if isinstance(model := each.get("cls"), type) and is_model(model):
            names.update(vars(model)["__private_attributes__"])
            names.update(name for name, field in fields_of(model).items() if field.info.exclude)
    return names


def _pins(value: Any, path: list[Any]) -> Iterator[_Patch]:
    """Yield a patch for each private or excluded attribute with a number or time of its own."""
    cls = type(value)
    if cls in (list, tuple, dict):
        for at, each in enumerate(_items(value)):
            yield from () if type(each) in ATOMS else _pins(each, [*path, at])
    for name, each in _all_attributes(value).items() if is_model(cls) else ():
        field = fields_of(cls).get(name)
        info = field.info if field else cls.__private_attributes__.get(name)
        place = [*path, [name, input_key(name, info) if field else name]]
        if field and not info.exclude:
            yield from _pins(each, place)
        elif info and type(each) in _PINNED and not is_exactly(each, info.default):
            field = field or other_field(cls)
            with contextlib.suppress(NoImage):
                yield _Patch(place, decode(encode(field.pack(each))), field.signature, False)


def _is_same(value: Any, other: Any, *, trusts_code: bool) -> bool:
    """Tell whether two values have the same types and attributes throughout.

    With `trusts_code`, an object that equals only itself, such as a lock, needs only its type.
    """
    cls: Any = type(value)
    if cls is not type(other):
        return False
    if cls in ATOMS and value == other:
        return True
    if is_model(cls) or is_record(cls):
        own, found = _state(value), _state(other)
        if own.keys() != found.keys():
            return False
        value, other = [*own.values()], [found[name] for name in own]
    elif isinstance(value, dict):
        value, other = [*value.items()], [*other.items()]
    elif isinstance(value, set | frozenset):
        value, other = sorted(value, key=repr), sorted(other, key=repr)
    elif not isinstance(value, list | tuple):
        return is_exactly(value, other) or (trusts_code and cls.__eq__ is vars(object)["__eq__"])
    return len(value) == len(other) and all(
        _is_same(*pair, trusts_code=trusts_code) for pair in zip(value, other, strict=True)
    )


def _state(record: Any) -> dict[str, Any]:
    if not is_model(type(record)):
        return attributes_of(record)
    others = (record.model_extra or {}) | (getattr(record, "__pydantic_private__", None) or {})
    return {**vars(record), **others, _GIVEN: ",".join(sorted(record.model_fields_set))}


def _is_enough(model: Any, text: str) -> bool:
    """Tell whether a text is a model's own JSON, and 0.6.0 can read it."""
    with contextlib.suppress(Exception):
        from_json(type(model), text, was_valid=True)
        return text.rstrip() == to_json(model, warnings=False)
    return False


def with_image(cls: Any, form: object) -> object:
    """Return a result of `store_model` in a form that 0.6.0 reads as it does its own."""
    if not (isinstance(form, str) and is_model(cls)):
        return form
    return _with_notes(load_model(cls, form), form, [])


def _with_notes(model: Any, text: str, patches: list[_Patch]) -> object:
    with contextlib.suppress(ValueError):
        if text.rstrip() == (own := to_json(model, warnings=False)):
            text = text.removeprefix(own)
    return encode_model(model, notes=(text, patches), needs_image=bool(_kept(patches)))


def _refuse(model: Any, errors: list[Any], kept: Kept) -> None:
    """Raise the first error that an edit has caused."""
    read, read_errors = None, []
    if errors and isinstance(given := model.model_fields_set, _GivenOfRead):
        with contextlib.suppress(ValueError):  # `model_construct` may pass it to another class
            read_errors = checked_input(read := load_model(type(model), given.form), kept)[1]
    for each in errors:
        if is_due_to_edit(each, model, read, read_errors):
            place = ".".join(map(str, [type(model).__name__, *each["loc"]]))
            raise ValueError(f"{place}: {each['msg']}")


def _kept(patches: list[Any]) -> Kept:
    return Kept((path[-1][1], signature) for path, _, signature, is_kept in patches if is_kept)


def _marked(model: Any, text: str) -> str:
    unset = {at for at, each, name in _numbered(model, text) if name not in each.model_fields_set}
    return text + "".join(" \t"[at in unset] for at in range(max(unset, default=-1) + 1))


def _numbered(model: Any, text: str) -> Iterator[tuple[int, Any, str]]:
    """Yield the number of each key of some JSON that is a field, with its model and its name."""
    numbers: dict[tuple[int, str], int] = {}

    def number(found: dict[str, Any]) -> dict[str, Any]:
        for key in found:
            numbers[id(found), key] = len(numbers)
        return found

    for each, found in objects_in(model, json.loads(text, object_hook=number)):
        for name, field in fields_of(type(each)).items():
            key = input_key(name, field.info)
            if (at := numbers.get((id(found), key if key in found else name))) is not None:
                yield at, each, name


def _all_attributes(model: Any) -> dict[str, Any]:
    private = getattr(model, "__pydantic_private__", None) or {}
    return attributes_in(model) | private


@per_class
def _made_anew(cls: Any) -> list[str]:
    """Return the attributes outside the JSON whose factories may give a reader another value."""
    excluded = {name: info for name, info in cls.model_fields.items() if info.exclude}
    found = (excluded | cls.__private_attributes__).items()
    return [name for name, info in found if info.default_factory not in (None, list, dict, set)]


def _patches(
    model: Any, twin: Any, path: list[Any], *, is_patched: bool = False
) -> Iterator[_Patch]:
    """Yield what a validated copy lacks. A subclass, or a value of a wrong type, is converted."""
    fields, found = fields_of(type(twin)), _all_attributes(twin)
    own = _all_attributes(model)
    if type(model) is not type(twin):
        own = {name: each for name, each in own.items() if name in found}
    for name in () if is_patched else _made_anew(type(twin)):
        found.pop(name, None)
    if (given := model.model_fields_set & own.keys()) != twin.model_fields_set & own.keys():
        own[_GIVEN] = given
    for name, value in own.items():
        other = found.get(name, _ABSENT)
        inner: list[Any] = []
        is_matched = _match(value, other, [], inner)
        if is_matched and not inner:
            continue
        field = fields.get(name) or other_field(type(twin))
        place = [*path, [name, input_key(name, field.info) if name in fields else name]]
        if any(type(a) is not type(b) and type(a) in field.classes.values() for _, a, b in inner):
            is_matched = False  # a union has the subclass too
        if is_matched or (name in fields and _is_conversion(field, value, other)):
            for positions, *pair in inner:
                yield from _patches(pair[0], pair[1], place + positions, is_patched=is_patched)
            continue
        with contextlib.suppress(NoImage):  # such as a lock, which the model makes again
            packed, reader = decode(encode(field.pack(value))), ImageReader(field)
            if not (is_exactly(reader.value(packed), other) or reader.is_changed):
                yield _Patch(place, packed, field.signature, name in fields and value != other)


def _match(value: Any, other: Any, path: list[int], models: list[Any]) -> bool:
    """Tell whether two values are the same apart from their models, which are collected."""
    cls = type(other)
    if cls in ATOMS and cls is type(value) and value == other:
        return True
    if cls is type(value) and cls in (list, tuple, dict) and len(value) == len(other):
        is_same = cls is not dict or is_exactly([*value], [*other])
        for at, pair in enumerate(zip(_items(value), _items(other), strict=True)):
            is_same &= _match(*pair, [*path, at], models)
        return is_same
    if is_model(cls) and isinstance(value, cls):
        models.append((path, value, other))
        return True
    return is_exactly(value, other)


def _items(container: Any) -> Any:
    return [*container.values()] if isinstance(container, dict) else container


def _is_conversion(field: Any, value: Any, other: Any) -> bool:
    """Tell whether validation has only normalized a value: its type, or case and padding."""
    if type(value) is type(other) is str:
        return other.lower() in (value.lower(), value.strip().lower())
    if type(value) is float and other is None:
        return False  # JSON has null for NaN and infinity
    if type(value) is int and type(other) is float:
        return value == other
    return field.has_type(other) and not field.has_type(value)


# Reading --------------------------------------------------------------------------------------


def load_model(cls: Any, form: Any) -> Any:
    """Return a stored model of any release, even if it is invalid by now. Raises ValueError."""
    text, image = open_form(cls, form)
    patches = []
    if image and isinstance(image[0], list):
        (noted, patches), image = image[0], None
        text = noted if noted.strip() else text + noted
    model = _from_image(cls, form, text) if image else _from_text(cls, text, patches)
    object.__setattr__(model, _GIVEN, _GivenOfRead(model.model_fields_set, form))
    return model


def _from_text(cls: Any, text: str, patches: list[Any]) -> Any:
    with contextlib.suppress(Exception):  # a field has another type, which code may convert
        runs = next((each for each, stamp in stamps_of(cls).items() if text.endswith(stamp)), None)
        if runs or (_kept(patches) and has_one_reading(cls)):
            return _read(cls, text, patches, runs)
    return _patched(_validated(cls, text, was_valid=True), patches)


def _read(cls: Any, text: str, patches: list[Any], runs: Runs | None) -> Any:
    """Read a model without the code whose results it has. None stands for another stamp."""
    model = reading_validator(cls, runs, _kept(patches)).validate_json(text)
    pins = [(path[1:], *rest) for path, *rest in patches if runs and path[0] == _PIN]
    return _patched(_with_marks(with_plain_zones(model), text), patches + pins)


def _validated(cls: Any, text: str, *, was_valid: bool = False) -> Any:
    model = from_stored_json(cls, text) if was_valid else from_json(cls, text, was_valid=False)
    return _with_marks(model, text)


def _with_marks(model: Any, text: str) -> Any:
    if "\t" in (marks := text[len(text.rstrip()) :]):
        for at, each, name in _numbered(model, text):
            if marks[at : at + 1] == "\t":
                each.model_fields_set.discard(name)
    return model


def _patched(model: Any, patches: list[Any]) -> Any:
    """Apply the patches whose places the reader's model still has."""
    for (*path, last), packed, signature, _ in patches:
        with contextlib.suppress(LookupError, AttributeError, TypeError):
            owner = model
            for step in path:
                is_item = isinstance(step, int)
                owner = _items(owner)[step] if is_item else getattr(owner, _name(owner, *step))
            _patch(owner, _name(owner, *last), packed, signature)
    return model


def _patch(model: Any, name: str, packed: Any, signature: int) -> None:
    field = fields_of(type(model)).get(name)
    reader = ImageReader(field or other_field(type(model)))
    value = reader.value(packed)
    if reader.is_changed:
        return
    if field:
        if signature == field.signature or field.has_type(value):
            vars(model)[name] = value
    elif name == _GIVEN:
        object.__setattr__(model, _GIVEN, value & attributes_in(model).keys())
    elif name in type(model).__private_attributes__:
        model.__pydantic_private__[name] = value
    elif model.model_extra is not None:
        model.model_extra[name] = value


def _name(model: Any, name: str, key: str) -> str:
    """Return the present name of an attribute, which may have been renamed under its key."""
    fields = fields_of(type(model)).items()
    return next((each for each, field in fields if input_key(each, field.info) == key), name)


def _from_image(cls: Any, form: Any, text: str) -> Any:
    """Read an exact form without notes. Its JSON is validated only in order to follow aliases."""

    @functools.cache
    def valid() -> Any:
        with contextlib.suppress(Exception):  # a validator may raise anything for its own output
            return _validated(cls, text)
        return None

    @functools.cache
    def twins() -> dict[int, Any]:
        return {id(found): each for each, found in objects_in(valid(), data)}

    try:
        model = decode_model(cls, form)
    except ValueError:
        if valid() is None or MASK in text:
            raise
        return valid()
    data = json.loads(text) if text else None
    for each, found in objects_in(model, data):
        for name, field in fields_of(type(each)).items():
            key = key_of(name, field.info)
            if key != name and key in found and name not in each.model_fields_set:
                own = each.model_dump(mode="json", by_alias=True, include={name}, warnings=False)
                is_other = own.get(key) != found[key] and MASK not in str(found[key])
                twin: Any = twins().get(id(found)) if is_other else None
                if type(twin) is type(each):
                    vars(each)[name] = getattr(twin, name)
                    each.model_fields_set.add(name)
    return model
