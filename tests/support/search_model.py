"""Random documents and searches, with a brute-force evaluation that shares no code with rafter."""

import json
import math
import struct
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Any, NamedTuple

Document = dict[str, Any]
Documents = Mapping[bytes, Document]

PREFIX = b"doc:"
STEMS = {
    "run": "run", "runs": "run", "running": "run", "jump": "jump", "jumped": "jump", "fox": "fox",
    "foxes": "fox", "box": "box", "rung": "rung", "über": "über", "x1": "x1",
}  # fmt: skip
WORDS = [*STEMS]
TAGS = ["red", "Red", "green", "dark green", "a-b", "grey"]
WEIGHTS = {"title": 2.0, "body": 1.0}
_DIMENSIONS = 3
_EARTH_KM = 6372.797560856


def definition(is_json: bool = False, metric: str = "L2") -> list[bytes]:
    """Return the arguments of FT.CREATE after the name."""
    fields = {
        "tag": "TAG", "exact": "TAG CASESENSITIVE INDEXMISSING", "n": "NUMERIC",
        "title": "TEXT WEIGHT 2 SORTABLE", "body": "TEXT", "place": "GEO",
        "v": f"VECTOR FLAT 6 TYPE FLOAT32 DIM {_DIMENSIONS} DISTANCE_METRIC {metric}",
    }  # fmt: skip
    schema = [
        f"$.{name} AS {name} {rest}" if is_json else f"{name} {rest}"
        for name, rest in fields.items()
    ]
    head = f"ON {'JSON' if is_json else 'HASH'} PREFIX 1 {PREFIX.decode()} SCHEMA"
    return " ".join([head, *schema]).encode().split()


def _vector(rng: Random) -> list[float]:
    return [rng.randint(-3, 3) / 2 for _ in range(_DIMENSIONS)]


def _blob(vector: list[float]) -> bytes:
    return struct.pack(f"<{len(vector)}f", *vector)


def random_document(rng: Random) -> Document:
    """Return a document with most of the fields. Small ranges make ties common."""
    document: Document = {
        "tag": rng.sample(TAGS, rng.randint(1, 2)),
        "exact": [rng.choice(TAGS)],
        "n": rng.randint(-5, 5),
        "title": " ".join(rng.choices(WORDS, k=rng.randint(1, 3))),
        "body": rng.choice([" ", ", ", " the "]).join(rng.choices(WORDS, k=rng.randint(1, 9))),
        "place": f"{rng.randint(0, 5)},{rng.randint(40, 45)}",
        "v": _vector(rng),
    }
    return {name: value for name, value in document.items() if rng.random() < 0.85} | {"other": "x"}


def writes(key: bytes, document: Document, is_json: bool = False) -> list[list[bytes]]:
    """Return the commands that replace a key with a document."""
    if is_json:
        return [[b"DEL", key], [b"JSON.SET", key, b"$", json.dumps(document).encode()]]
    command = [b"HSET", key]
    for name, value in document.items():
        text = ",".join(value) if name in ("tag", "exact") else str(value)
        command += name.encode(), _blob(value) if name == "v" else text.encode()
    return [[b"DEL", key], command]


def _words(document: Document, name: str) -> list[str]:
    return [word for word in document.get(name, "").replace(",", " ").split() if word != "the"]


def _distance(metric: str, one: list[float], other: list[float]) -> float:
    product = sum(a * b for a, b in zip(one, other, strict=True))
    if metric == "L2":
        return sum((a - b) ** 2 for a, b in zip(one, other, strict=True))
    if metric == "IP":
        return 1 - product
    lengths = math.sqrt(sum(a * a for a in one) * sum(b * b for b in other))
    return 1 - product / lengths if lengths else 1


def _kilometers(place: str, longitude: int, latitude: int) -> float:
    east, north, other_east, other_north = map(
        math.radians, (*map(int, place.split(",")), longitude, latitude)
    )
    cosine = math.sin(north) * math.sin(other_north)
    cosine += math.cos(north) * math.cos(other_north) * math.cos(east - other_east)
    return _EARTH_KM * math.acos(min(1, cosine))


def edits_between(one: str, other: str) -> int:
    row: list[int] = [*range(len(other) + 1)]
    for at, letter in enumerate(one, 1):
        above: list[int] = row
        row = [at]
        for column, counterpart in enumerate(other):
            row.append(
                min(row[-1] + 1, above[column + 1] + 1, above[column] + (letter != counterpart))
            )
    return row[-1]


class Scored(NamedTuple):
    """A word or tag that adds to the scores of the documents that meet all its conditions."""

    uses: Callable[[Document], float]
    weight: float = 1.0
    is_tag: bool = False
    conditions: tuple[Callable[[Document], bool], ...] = ()


@dataclass
class Clause:
    """A part of a query. Its terms count only where it matches."""

    text: str
    matches: Callable[[Document], bool]
    terms: list[Scored] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.terms = [t._replace(conditions=(*t.conditions, self.matches)) for t in self.terms]


def _tag_clause(text: str, name: str, *tests: Callable[[str], bool]) -> Clause:
    def term(fits: Callable[[str], bool]) -> Scored:
        return Scored(lambda document: any(map(fits, document.get(name, ()))), is_tag=True)

    terms = [*map(term, tests)]
    return Clause(f"@{name}:{{{text}}}", lambda d: any(each.uses(d) for each in terms), terms)


def _uses(names: list[str], fits: Callable[[str], bool]) -> Callable[[Document], float]:
    return lambda document: sum(WEIGHTS[n] * sum(map(fits, _words(document, n))) for n in names)


def _text_clause(rng: Random) -> Clause:
    names = rng.choice([["title"], ["body"], ["title", "body"]])
    scope = "" if len(names) > 1 and rng.random() < 0.7 else f"@{'|'.join(names)}:"
    word, other = rng.choices(WORDS, k=2)
    if rng.random() < 0.08:
        text = rng.choice(['"The"', "$stop", f'"the {word}"'])
        # A stop word alone is a word that no document has, so tags beside it count by their rarity.
        terms = [] if " " in text else [Scored(lambda _: 0)]
        return Clause(scope + text, lambda _: False, terms)
    if rng.random() < 0.2:
        return Clause(
            f'{scope}"{word} {other}"',
            lambda d: any(f" {word} {other} " in f" {' '.join(_words(d, n))} " for n in names),
            [Scored(_uses(names, each.__eq__)) for each in (word, other)],
        )
    forms: list[tuple[str, Callable[[str], bool]]] = [
        (word.upper(), lambda each: STEMS[each] == STEMS[word]),
        (word, lambda each: STEMS[each] == STEMS[word]),
        (f'"{word}"', word.__eq__),
        (f"{word[:2]}*", lambda each: each.startswith(word[:2])),
        (f"*{word[-2:]}", lambda each: each.endswith(word[-2:])),
        (f"*{word[1:3]}*", lambda each: word[1:3] in each),
        (f"%{word}%", lambda each: edits_between(word, each) <= 1),
        ("w'?o*'", lambda each: each[1] == "o"),
    ]
    text, fits = rng.choice(forms)
    uses = _uses(names, fits)
    halves = [Scored(uses, 0.5), Scored(_uses(names, word.__eq__), 0.5)]
    terms = halves if text.lower() == word else [Scored(uses)]
    return Clause(scope + text, lambda document: uses(document) > 0, terms)


def _other_clause(rng: Random, metric: str, parameters: dict[str, bytes]) -> Clause:
    tags, low = rng.sample(TAGS, 2), rng.randint(-6, 4)
    (one, other), high = map(str.lower, tags), low + rng.randint(0, 6)
    escaped = " | ".join(tag.replace("-", "\\-") for tag in tags)
    name, vector, radius = f"p{len(parameters)}", _vector(rng), rng.randint(0, 9) / 3 + 0.01
    parameters |= {name: tags[0].encode(), f"v{name}": _blob(vector)}
    east, north, reach = rng.randint(0, 5), rng.randint(40, 45), rng.randint(1, 400)
    return rng.choice([
        _tag_clause(escaped, "tag", lambda t: t.lower() == one, lambda t: t.lower() == other),
        _tag_clause("gr*", "tag", lambda tag: tag.startswith("gr")),
        _tag_clause('"a-"*', "tag", lambda tag: tag.startswith("a-")),
        _tag_clause(f"${name}", "exact", tags[0].__eq__),
        Clause("ismissing(@exact)", lambda d: "exact" not in d),
        Clause(f"@n:[{low} ({high}]", lambda d: low <= d.get("n", math.nan) < high),
        Clause(f"@n:[({low} +inf]", lambda d: low < d.get("n", math.nan)),
        Clause(f"@n!={low}", lambda d: d.get("n") != low),
        Clause(
            f"@place:[{east} {north} {reach} km]",
            lambda d: "place" in d and _kilometers(d["place"], east, north) <= reach,
        ),
        Clause(
            f"@v:[VECTOR_RANGE {radius} $v{name}]",
            lambda d: "v" in d and _distance(metric, d["v"], vector) <= radius,
        ),
        Clause("*", lambda _: True),
    ])  # fmt: skip


def _clause(rng: Random, metric: str, parameters: dict[str, bytes], depth: int) -> Clause:
    kind = rng.choice(
        ["text", "other", *["and", "or", "or", "not", "optional", "weight"][: 6 * depth]]
    )
    if kind == "text":
        return _text_clause(rng)
    if kind == "other":
        return _other_clause(rng, metric, parameters)
    one, other = (_clause(rng, metric, parameters, depth - 1) for _ in range(2))
    if kind == "not":
        return Clause(f"-({one.text})", lambda d: not one.matches(d))
    if kind == "optional":
        return Clause(f"({one.text}) ~({other.text})", one.matches, one.terms + other.terms)
    if kind == "weight":
        terms = [each._replace(weight=3 * each.weight) for each in one.terms]
        return Clause(f"({one.text})=>{{$weight: 3}}", one.matches, terms)
    sign, join = (" ", all) if kind == "and" else ("|", any)
    text = f"({one.text}){sign}({other.text})"
    return Clause(text, lambda d: join((one.matches(d), other.matches(d))), one.terms + other.terms)


class RandomSearch:
    """One FT.SEARCH without content, on an index of `definition`."""

    def __init__(self, rng: Random, index: bytes, metric: str = "L2", depth: int = 2) -> None:
        parameters = {"stop": b"IT"}
        self._metric, self._clause = metric, _clause(rng, metric, parameters, depth)
        self._nearest = rng.randint(0, 8) if rng.random() < 0.3 else None
        self._vector, query = _vector(rng), self._clause.text
        if self._nearest is not None:
            query = f"({query})=>[KNN {self._nearest} @v $vector AS d]"
        self._sorted_by = rng.choice([None, None, "n", "title", "body", "tag"])
        if self._nearest is not None and rng.random() < 0.3:
            self._sorted_by = "d"
        self._is_descending = self._sorted_by is not None and rng.random() < 0.5
        self._offset, self._count = rng.choice([0, 0, 2]), rng.choice([0, 3, 10, 200])
        self._has_scores = rng.random() < 0.5
        options = f"NOCONTENT DIALECT {rng.randint(1, 2)} LIMIT {self._offset} {self._count}"
        options += " WITHSCORES" * self._has_scores
        self._scorer = rng.choice(["BM25STD", "BM25STD", "BM25STD.NORM", "BM25STD.TANH"])
        options += f" SCORER {self._scorer}"
        if self._sorted_by is not None:
            options += f" SORTBY {self._sorted_by} {'DESC' if self._is_descending else 'ASC'}"
        parameters["vector"] = _blob(self._vector)
        pairs = [word for name, value in parameters.items() for word in (name.encode(), value)]
        self.command = [b"FT.SEARCH", index, query.encode(), *options.encode().split()]
        self.command += [b"PARAMS", b"%d" % len(pairs), *pairs]

    def _scores(self, documents: Documents) -> dict[bytes, float]:
        lengths = {
            key: sum(len(_words(d, name)) for name in WEIGHTS) for key, d in documents.items()
        }
        scores = dict.fromkeys(documents, 0.0)
        has_words = not all(term.is_tag for term in self._clause.terms)
        for uses, weight, is_tag, conditions in self._clause.terms:
            counts = {key: count for key, each in documents.items() if (count := uses(each))}
            rarity = math.log(1 + (len(documents) - len(counts) + 0.5) / (len(counts) + 0.5))
            for key, count in counts.items():
                if not all(holds(documents[key]) for holds in conditions):
                    continue
                if is_tag:
                    scores[key] += weight * (rarity if has_words else 1)
                    continue
                relative = lengths[key] * len(lengths) / sum(lengths.values())
                scores[key] += (
                    weight * rarity * 2.2 * count / (count + 1.2 * (0.25 + 0.75 * relative))
                )
        return scores

    def _scaled(self, score: float, best: float) -> float:
        if self._scorer == "BM25STD.NORM":
            return score / best if best else 0
        return math.tanh(score / 4) if self._scorer == "BM25STD.TANH" else score

    def _sort_value(self, document: Document) -> Any:
        if self._sorted_by == "d":
            return _distance(self._metric, document["v"], self._vector)
        value = document.get(self._sorted_by or "")
        value = value[0] if isinstance(value, list) else value
        return value.lower().encode() if isinstance(value, str) else value

    def mismatch(self, reply: list[Any], documents: Documents) -> str:
        """Compare a reply in RESP2 with the documents; return the difference, or nothing."""
        scores = self._scores(documents)
        keys = sorted(key for key, document in documents.items() if self._clause.matches(document))
        if self._nearest is not None:
            keys = [key for key in keys if "v" in documents[key]]
            keys.sort(key=lambda key: _distance(self._metric, documents[key]["v"], self._vector))
            keys = keys[: self._nearest]
        is_ranked = self._sorted_by is None and self._nearest is None
        if is_ranked:
            keys.sort(key=lambda key: -round(scores[key], 9))
        elif self._sorted_by is not None:
            values = {key: self._sort_value(documents[key]) for key in keys}
            having = [(value, key) for key, value in values.items() if value is not None]
            lacking = [key for key, value in values.items() if value is None]
            keys = [key for _, key in sorted(having, reverse=self._is_descending)]
            keys += sorted(lacking, reverse=self._is_descending)
        expected = keys[self._offset : self._offset + self._count]
        found = reply[1 :: 1 + self._has_scores]
        is_right = found == expected
        is_plausible = len({*found} & {*keys}) == len(found) == len(expected)
        if is_ranked and self._clause.terms and is_plausible:
            # Equal sums may differ in their last bit.
            is_right = _are_close([scores[key] for key in found], [scores[key] for key in expected])
        if is_right and self._has_scores:
            best = max((scores[key] for key in keys), default=0)
            scaled = [self._scaled(scores[key], best) for key in found]
            is_right = _are_close([*map(float, reply[2::2])], scaled)
        if is_right and reply[0] == len(keys):
            return ""
        return f"{self.command} returned {reply}, not {len(keys)} and {expected}"


def _are_close(found: list[float], expected: list[float]) -> bool:
    return len(found) == len(expected) and all(map(math.isclose, found, expected))
