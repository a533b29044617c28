"""Find misspelt environment variables."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

_LINK = re.compile(r"(.+_)?(SERVICE_HOST|SERVICE_PORT(_.+)?|PORT_\d+_(TCP|UDP|SCTP)(_.+)?|ENV_.+)")


def is_of_others(name: str, value: str) -> bool:
    """Return whether a variable, without its prefix, is a service link.

    Kubernetes and Docker set these in every container, prefixed with the service's name, which may
    equal the program's.
    """
    if _LINK.fullmatch(name):
        return True
    return (name.endswith("PORT") and "://" in value) or (name == "NAME" and value[:1] == "/")


def misspelt(
    environment: Mapping[str, str], prefix: str, known: Iterable[str]
) -> Iterator[tuple[str, str | None]]:
    """Yield each variable with `prefix` that is not `known`, and the known one nearest to it."""
    names = [name for name in environment if name.startswith(prefix)]
    unknown = sorted(set(names).difference(known := list(known)))
    for name in unknown:
        bare = name.removeprefix(prefix)
        if not is_of_others(bare, environment[name]):
            yield name, _nearest(bare, prefix, known)


def _nearest(bare: str, prefix: str, known: Iterable[str]) -> str | None:
    # Imported here: hardly any run needs it.
    import difflib

    spellings: dict[str, str] = {}
    for name in known:
        own = name.removeprefix(prefix)
        # DATA_DIR, NODE_DATA_DIR and NODE__DATA_DIR all mean the last.
        for spelling in (own.replace("_", ""), own.rpartition("__")[2].replace("_", "")):
            spellings.setdefault(spelling, name)
    near = difflib.get_close_matches(bare.upper().replace("_", ""), spellings, 1, 0.75)
    return spellings[near[0]] if near else None
