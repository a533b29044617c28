"""The settings as parameters of CONFIG GET and CONFIG SET."""

from functools import partial
from typing import get_args

from msgspec import inspect

from rafter_kv.data.commands.arguments import parse_integer
from rafterd.config.schema import SETTINGS, Config
from rafterd.multiraft.declarations import Declaration, Redis


def parameter_values(config: Config) -> dict[str, str]:
    """Return the configured value of each parameter. `maxmemory` must not be a percentage."""
    return {
        redis.name: _format(setting.value(config), redis)
        for setting in SETTINGS.values()
        if (redis := setting.redis)
    }


def _format(value: object, redis: Redis) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    if isinstance(value, int | float):
        return str(round(value * redis.scale))
    return str(redis.parse(str(value)) if redis.parse else value)


def _parse(setting: Declaration, redis: Redis, argument: bytes) -> str:
    text, info = argument.decode("utf-8", "replace"), inspect.type_info(setting.type)
    if redis.parse:
        return str(redis.parse(text))
    if isinstance(info, inspect.IntType | inspect.FloatType):
        number = parse_integer(argument)
        if number is None:
            raise ValueError("argument couldn't be parsed into an integer")
        low, high = (int(_format(limit, redis)) for limit in (info.ge, info.le))
        if not low <= number <= high:
            raise ValueError(f"argument must be between {low} and {high} inclusive")
        return str(number)
    assert isinstance(info, inspect.BoolType | inspect.LiteralType), f"{setting.key} needs `parse`"
    choices = get_args(get_args(setting.type)[0]) or ("yes", "no")
    if text.lower() not in choices:
        raise ValueError(f"argument(s) must be one of the following: {', '.join(choices)}")
    return text.lower()


PARSERS = {
    redis.name: partial(_parse, setting, redis)
    for setting in SETTINGS.values()
    if (redis := setting.redis) and redis.is_mutable
}
"""For each mutable parameter: returns the value to store, or raises ValueError."""
