"""Parses the steps of FT.AGGREGATE, and finds the properties that they need from documents."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypeAlias, final

from rafter_kv.data.search.language.arguments import Reader, error, shown, unsupported, without_at
from rafter_kv.data.search.language.expressions import Expression, parse_expression

STEPS_MAX: Final = 128
"""Steps and reducers of one aggregation."""
EXPRESSION_BYTES_MAX: Final = 16 << 10
"""All its expressions together."""
PROPERTIES_MAX: Final = 1024
SAMPLE_MAX: Final = 1000
KEY: Final = b"__key"
SCORE: Final = b"__score"

Order: TypeAlias = tuple[tuple[bytes, bool], ...]
"""Properties, each with whether it is descending."""


@final
class Apply:
    """Adds a property to each row."""

    __slots__ = ("expression", "name")

    def __init__(self, expression: Expression, name: bytes) -> None:
        self.expression = expression
        self.name = name


@final
class Filter:
    """Keeps the rows for which an expression is true."""

    __slots__ = ("expression",)

    def __init__(self, expression: Expression) -> None:
        self.expression = expression


@final
class Sort:
    """Sorts rows."""

    __slots__ = ("order",)

    def __init__(self, order: Order) -> None:
        self.order = order


@final
class Limit:
    """Keeps a range of rows."""

    __slots__ = ("count", "offset")

    def __init__(self, offset: int, count: int) -> None:
        self.offset = offset
        self.count = count


@final
class Reducer:
    """Computes the property `name` of a group. `number` is a quantile or the size of a sample."""

    __slots__ = ("function", "name", "number", "order", "source")

    def __init__(
        self, function: bytes, source: bytes, name: bytes, number: float, order: Order
    ) -> None:
        self.function = function
        self.source = source
        self.name = name
        self.number = number
        self.order = order


@final
class Group:
    """Replaces the rows that agree in some properties with one."""

    __slots__ = ("names", "reducers")

    def __init__(self, names: tuple[bytes, ...], reducers: tuple[Reducer, ...]) -> None:
        self.names = names
        self.reducers = reducers


Step: TypeAlias = Apply | Filter | Sort | Limit | Group

_OF_ONE_PROPERTY: Final = (
    b"COUNT_DISTINCT", b"COUNT_DISTINCTISH", b"SUM", b"MIN", b"MAX", b"AVG", b"STDDEV", b"TOLIST",
    b"QUANTILE", b"RANDOM_SAMPLE", b"FIRST_VALUE",
)  # fmt: skip


def renamings(words: list[bytes]) -> list[tuple[bytes, bytes]]:
    """Return the source and the name of each value in a list such as `a AS b c`."""
    if len(words) > PROPERTIES_MAX:
        raise error(f"RETURN and LOAD take at most {PROPERTIES_MAX} arguments")
    reader, pairs = Reader(words), []
    while reader:
        source = reader.name("AS")
        pairs.append((source, reader.word("AS") if reader.takes(b"AS") else source))
    return pairs


class Pipeline:
    """The steps of an aggregation. `take` raises CommandError."""

    def __init__(self) -> None:
        self.steps: list[Step] = []
        self.loads_all = False
        self.loaded: dict[bytes, bytes] = {}
        """By name, the sources of the properties in LOAD."""
        self.implied: dict[bytes, None] = {}
        """The properties that steps use without LOAD. They must be fields or distances."""
        self.names: dict[bytes, None] = {}
        """The properties that rows have after the last step, in the order of the reply."""
        self.is_grouped = False
        self.depends_on_order = True
        """Whether the order of the documents may change the result. All versions must agree."""
        self._has_limit = False
        self._count = self._expression_bytes = 0

    def take(self, option: bytes, reader: Reader) -> bool:
        """Parse the step that an option begins; return False if it begins none."""
        if option == b"LOAD":
            self._load(reader)
        elif option == b"APPLY":
            text = reader.word("APPLY")
            name = reader.word("AS") if reader.takes(b"AS") else text
            self._add(Apply(self._expression(text), name))
            self.names[name] = None
        elif option == b"FILTER":
            self._add(Filter(self._expression(reader.word("FILTER"))))
        elif option == b"SORTBY":
            self._sort(reader)
        elif option == b"LIMIT":
            self._has_limit = True
            self._take_limit()
            self._add(Limit(reader.count("LIMIT"), reader.count("LIMIT")))
        elif option == b"GROUPBY":
            self._group(reader)
        else:
            return False
        if len(self.names) > PROPERTIES_MAX:
            raise error(f"an aggregation has at most {PROPERTIES_MAX} properties")
        return True

    def _add(self, step: Step) -> None:
        self.steps.append(step)
        self._count += 1 + (len(step.reducers) if isinstance(step, Group) else 0)
        if self._count > STEPS_MAX:
            raise error(f"an aggregation has at most {STEPS_MAX} steps and reducers")

    def _take_limit(self) -> Limit | None:
        """Remove and return the last step if it is a limit."""
        last = self.steps[-1] if self.steps else None
        if not isinstance(last, Limit):
            return None
        self.steps.pop()
        return last

    def _sort(self, reader: Reader) -> None:
        """Add a SORTBY. A LIMIT just before it applies afterwards, unless it ends another sort."""
        is_sorted = len(self.steps) > 1 and isinstance(self.steps[-2], Sort)
        limit = None if is_sorted else self._take_limit()
        self._add(Sort(self._order(Reader(reader.counted("SORTBY")))))
        if reader.takes(b"MAX") and (count := reader.count("MAX")):
            limit = Limit(0 if limit is None else limit.offset, count)
        if limit is not None:
            self.steps.append(limit)

    def _use(self, names: Iterable[bytes]) -> None:
        for name in names:
            if name not in self.names:
                if self.is_grouped:
                    raise error(f"Property `{shown(name)}` not loaded nor in pipeline")
                self.names[name] = self.implied[name] = None

    def _expression(self, text: bytes) -> Expression:
        self._expression_bytes += len(text)
        if self._expression_bytes > EXPRESSION_BYTES_MAX:
            raise error(f"the expressions are longer than {EXPRESSION_BYTES_MAX} bytes")
        expression = parse_expression(text)
        self._use(expression.properties)
        return expression

    def _load(self, reader: Reader) -> None:
        if self.is_grouped:
            raise error("LOAD cannot be applied after GROUPBY")
        if reader.takes(b"*"):
            self.loads_all = True
            return
        for source, name in renamings(reader.counted("LOAD")):
            self.loaded[name], self.names[name] = source, None
            self.implied.pop(name, None)

    def _order(self, reader: Reader) -> Order:
        order: list[tuple[bytes, bool]] = []
        while reader:
            name = reader.name("SORTBY")
            order.append((name, reader.is_descending()))
        self._use([name for name, _ in order])
        return tuple(order)

    def _group(self, reader: Reader) -> None:
        names = tuple([without_at(word) for word in reader.counted("GROUPBY")])
        self._use(names)
        reducers: list[Reducer] = []
        while reader.takes(b"REDUCE"):
            reducers.append(self._reducer(reader))
        self._add(Group(names, tuple(reducers)))
        self.names = dict.fromkeys([*names, *[each.name for each in reducers]])
        if not (self.is_grouped or self._has_limit):
            ordered = (b"FIRST_VALUE", b"TOLIST", b"RANDOM_SAMPLE")
            self.depends_on_order = any(each.function in ordered for each in reducers)
        self.is_grouped = True

    def _reducer(self, reader: Reader) -> Reducer:
        function = reader.keyword("REDUCE")
        what = shown(function)
        words = reader.counted(what)
        given, source, number = Reader(words), b"", 0.0
        order: Order = ()
        if function in _OF_ONE_PROPERTY:
            source = given.name(what)
            self._use([source])
        elif function != b"COUNT":
            raise unsupported(b"REDUCE " + function)
        if function == b"QUANTILE":
            number = given.number(what)
            if not 0 <= number <= 1:
                raise error("Bad arguments for QUANTILE: it must be between 0 and 1")
        elif function == b"RANDOM_SAMPLE":
            number = float(given.count(what))
            if number > SAMPLE_MAX:
                raise error(f"Bad arguments for RANDOM_SAMPLE: the size is at most {SAMPLE_MAX}")
        elif function == b"FIRST_VALUE" and given.takes(b"BY"):
            order = self._order(given)
        if given:
            raise error(f"Bad arguments for {what}: there are too many")
        listed = b",".join([without_at(word) for word in words])
        generated = (b"__generated_alias%b%b" % (function, listed)).lower()
        name = reader.word("AS") if reader.takes(b"AS") else generated
        return Reducer(function, source, name, number, order)
