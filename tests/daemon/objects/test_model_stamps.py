"""A reader with the writer's validators gets the written model, and any other can migrate it."""

import os
import subprocess
import sys
import textwrap
import threading
from ipaddress import IPv4Address
from pathlib import Path
from types import SimpleNamespace
from typing import Annotated, Any, Generic, TypeVar

import msgspec
import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    PlainValidator,
    RootModel,
    SecretStr,
    WrapValidator,
    computed_field,
    create_model,
    field_validator,
    model_validator,
)

from rafterd.objects import stored_models
from rafterd.objects.model_stamps import stamps_of
from rafterd.objects.shapes import Shape
from rafterd.objects.values import Values

T = TypeVar("T")
WORLD = SimpleNamespace(now=100, hashes=0)


def hashed(text):
    WORLD.hashes += 1
    return f"#{text}"


def later(packed, cls):
    """Read a value some time after it was written. Return it, and the number of hashes."""
    WORLD.now, before = WORLD.now + 1, WORLD.hashes
    return Values(cls).unpack(packed, "key"), WORLD.hashes - before


def pack(model):
    return Values(type(model)).pack(model)


class User(BaseModel):
    password: str = Field(alias="pass")


class After(User):
    @model_validator(mode="after")
    def convert(self):
        self.password = hashed(self.password)
        return self


class Before(User):
    @model_validator(mode="before")
    @classmethod
    def convert(cls, data):
        return {"pass": hashed(data["pass"])}


class Wrap(User):
    @model_validator(mode="wrap")
    @classmethod
    def convert(cls, data, validate):
        return validate({"pass": hashed(data["pass"])} if isinstance(data, dict) else data)


class Initialized(User):
    def __init__(self, **data):
        super().__init__(**data)
        self.password = hashed(self.password)


class Session(User):
    expires: int = 0

    def model_post_init(self, _):
        self.expires = WORLD.now + 60

    @computed_field
    def initial(self) -> str:
        return self.password[0]


class Hidden(User):
    seen: int = Field(0, exclude=True)
    _expires: int = 0

    def model_post_init(self, _):
        self.password, self.seen, self._expires = hashed(self.password), WORLD.now, WORLD.now + 60


class Touched(User):
    at: int = Field(0, validate_default=True)

    @field_validator("at")
    @classmethod
    def touch(cls, _):
        return WORLD.now


class Custom(Session):
    address: IPv4Address = IPv4Address(1)


def user_with(*validators, kind=str):
    return create_model("User", password=(Annotated[kind, *validators], Field(alias="pass")))


HASHING_FIELDS = [
    user_with(Field(max_length=5), AfterValidator(hashed)),
    user_with(BeforeValidator(hashed)),
    user_with(PlainValidator(hashed)),
    user_with(WrapValidator(lambda text, validate: hashed(validate(text)))),
    user_with(AfterValidator(lambda s: SecretStr(hashed(s.get_secret_value()))), kind=SecretStr),
]
MODELS = [*HASHING_FIELDS, After, Before, Wrap, Initialized, Session, Hidden, Touched, Custom]


class Box(BaseModel, Generic[T]):
    items: dict[str, list[T]]


@pytest.mark.parametrize("cls", MODELS)
def test_the_written_value_is_read_and_no_validator_runs(cls):
    user = cls(**{"pass": "tulip"})
    for model in user, Box[cls](items={"a": [user]}), RootModel[list[cls]]([user]):
        found = model
        for _ in range(2):
            found, hashes = later(pack(found), type(model))
            assert (found, found.model_fields_set, hashes) == (model, model.model_fields_set, 0)


@pytest.mark.parametrize("cls", MODELS)
def test_a_reader_that_knows_no_stamps_reads_the_same(cls, monkeypatch):
    packed = pack(user := cls(**{"pass": "tulip"}))
    monkeypatch.setattr(stored_models, "stamps_of", lambda _: {})
    assert Values(cls).unpack(packed, "key") == user


@pytest.mark.parametrize("cls", HASHING_FIELDS)
def test_a_field_of_an_earlier_release_is_not_hashed_either(cls, monkeypatch):
    user = cls(**{"pass": "tulip"})
    with monkeypatch.context() as patch:
        patch.setattr(stored_models, "stamps_of", lambda _: {})
        of_release_7 = pack(user)
    for packed in of_release_7, Shape(cls, "0.6.0").encode(user):
        assert later(packed, cls) == (user, 0)


def test_a_stamp_takes_21_bytes():
    session = Session(**{"pass": "a"})
    text = session.model_dump_json(by_alias=True, round_trip=True)
    assert len(msgspec.msgpack.decode(pack(session))) == len(text) + 21


def test_a_new_field_does_not_renew_a_session():
    session = Session(**{"pass": "a"})
    found, _ = later(pack(session), create_model("Newer", __base__=Session, note=(str, "new")))
    assert (found.expires, found.note) == (session.expires, "new")


def test_a_session_keeps_its_expiry_when_an_assigned_value_is_normalized():
    class Named(Session):
        @model_validator(mode="after")
        def normalize(self):
            self.password = self.password.lower()
            return self

    session = Named(**{"pass": "a"}).model_copy(update={"password": "B"})
    found, _ = later(pack(session), Named)
    assert (found.password, found.expires) == ("b", session.expires)


def test_a_lock_and_an_index_are_made_again_and_the_expiry_is_not():
    class Team(BaseModel):
        users: list[User]
        expires: int = 0
        _lock: Any = None
        _by_password: dict[str, User] = {}

        def model_post_init(self, _):
            self.expires, self._lock = WORLD.now + 60, threading.Lock()
            self._by_password = {each.password: each for each in self.users}

    found = team = Team(users=[{"pass": "a"}])
    for _ in range(2):
        found, _ = later(pack(found), Team)
        assert (found.expires, found._lock.locked()) == (team.expires, False)
        assert found._by_password["a"] is found.users[0]


def test_a_private_text_is_not_stored_but_made_by_the_reader():
    class Sealed(Session):
        _key: str = ""

        def model_post_init(self, _):
            self.expires, self._key = WORLD.now + 60, f"key {WORLD.now}"

    packed = pack(sealed := Sealed(**{"pass": "a"}))
    text = sealed.model_dump_json(by_alias=True, round_trip=True)
    assert msgspec.msgpack.decode(packed).rstrip() == text
    found, _ = later(packed, Sealed)
    assert (found.expires, found._key) == (sealed.expires, f"key {WORLD.now}")


@pytest.mark.parametrize("name", ["_is_over", "is_over"])
def test_an_attribute_that_was_written_with_its_default_is_made_by_the_reader(name):
    class Offer(BaseModel):
        until: int
        is_over: bool = Field(False, exclude=True)
        _is_over: bool = False

        def model_post_init(self, _):
            if WORLD.now > self.until:
                self.is_over = self._is_over = True

    assert getattr(later(pack(Offer(until=WORLD.now)), Offer)[0], name)


def test_a_validator_still_chooses_the_member_of_a_union():
    def short(text):
        if len(text) > 2:
            raise ValueError("it is too long")
        return text

    either = user_with(AfterValidator(short)) | User
    cls = create_model(
        "Login", user=(either, ...), code=(Annotated[str, AfterValidator(hashed)], ...)
    )
    login = cls(user={"pass": "tulip"}, code="a")
    assert later(pack(login), cls)[0] == login


PROGRAM = """
from collections import defaultdict
from decimal import Decimal
from typing import ClassVar
from pydantic import BaseModel, model_validator

FACTORS = {"EUR": 1}
RATES = defaultdict(int, USD=1)
UNIT = 1
SCALE = Decimal(1)
runs = 0

def converted(price):
    return price

class Steps:
    def run(self, price):
        return price + 0

STEPS = Steps()

class Item(BaseModel):
    LATEST: ClassVar[int] = 1
    price: int
    version: int = 1
    _double: int = 0

    @model_validator(mode="after")
    def migrate(self):
        self.price = STEPS.run(converted(self.price)) * FACTORS["EUR"] * self.factor()
        self.price *= RATES["USD"] * UNIT * int(SCALE) * self.LATEST + runs
        self._double = 2 * self.price
        return self

    def factor(self):
        return len({"a"})
"""


def item_of(text):
    exec(text, names := {"__name__": "shop"})
    return names["Item"]


@pytest.mark.parametrize(
    "edit",
    [
        ("self.factor()", "self.factor() * 2"),
        ('"EUR": 1', '"EUR": 2'),
        ("return price\n", "return 2 * price\n"),
        ("price + 0", "price + 5"),
        ('{"a"}', '{"a", "b"}'),
        ("USD=1", "USD=2"),
        ("UNIT = 1", "UNIT = 2"),
        ("Decimal(1)", "Decimal(2)"),
        ("[int] = 1", "[int] = 2"),
    ],
)
def test_an_edit_of_a_validator_or_of_what_it_names_migrates_stored_values(edit):
    packed = pack(item_of(PROGRAM)(price=5))
    found, _ = later(packed, item_of(PROGRAM.replace(*edit)))
    assert (found.price, found._double) == (10, 20)


def test_a_variable_that_a_validator_names_migrates_nothing():
    packed = pack(item_of(PROGRAM)(price=5))
    assert later(packed, item_of(PROGRAM.replace("runs = 0", "runs = 1")))[0].price == 5


def test_a_migration_that_looks_up_its_steps_runs_for_a_new_version():
    text = textwrap.dedent("""
        from pydantic import BaseModel, model_validator

        class Item(BaseModel):
            price: int
            version: int = 1

            @model_validator(mode="before")
            @classmethod
            def migrate(cls, data):
                step = getattr(cls, f"from_{data.get('version')}", dict)
                return step(data)
    """)
    step = "    from_1 = staticmethod(lambda data: {'price': 100 * data['price']})\n"
    newer = item_of(text.replace("= 1", "= 2") + step)
    assert later(pack(item_of(text)(price=5)), newer)[0].price == 500


@pytest.mark.slow
def test_another_process_has_the_same_stamps():
    program = f"from {__name__} import *; print([[*stamps_of(each).values()] for each in MODELS])"
    found = subprocess.check_output(
        [sys.executable, "-c", program],
        cwd=Path(__file__).parents[3],
        env=os.environ | {"PYTHONHASHSEED": "7"},
        text=True,
    )
    assert found.strip() == str([[*stamps_of(each).values()] for each in MODELS])
