from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.command_spec import Routing
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.routes import ROUTES, find_route


def test_every_command_has_exactly_one_way_to_be_executed() -> None:
    for spec in COMMANDS.values():
        assert (spec.handler is None) != (spec.operation is None), spec.name
        assert (spec.routing is Routing.LOCAL) == (spec.handler is not None), spec.name


def test_names_are_canonical_and_unique() -> None:
    for name, spec in COMMANDS.items():
        assert name == spec.name == name.upper()
        for part in spec.subcommands:
            assert part.name.startswith(name + b"|")
            assert part.level <= spec.level
            assert (part.handler is None) == (part.operation is not None)


def test_a_route_is_found_by_a_name_in_any_case() -> None:
    for name in (b"get", b"GET", b"Get", b"gEt"):
        assert find_route(name) == ROUTES[b"GET"]
    assert ROUTES[b"GET"].name == b"GET"
    assert find_route(b"nosuch") is None
    assert find_route(b"") is None


def test_no_command_needs_a_level_that_this_version_does_not_know() -> None:
    assert all(0 <= spec.level <= FEATURE_LEVEL for spec in COMMANDS.values())


def test_routes_say_what_the_specs_say() -> None:
    for route in ROUTES.values():
        spec = route.spec
        assert route.name == spec.name
        for count in (*range(1, 20), 1000):
            assert route.accepts([b""] * count) == spec.accepts(count)
        assert route.is_write == spec.is_write
        assert bool(route.key_position) == (spec.routing is Routing.KEY)


def test_commands_with_keys_are_routed_by_them() -> None:
    for spec in COMMANDS.values():
        by_keys = spec.routing in (
            Routing.KEY,
            Routing.SPLIT_ARRAY,
            Routing.SPLIT_SUM,
            Routing.SAME_GROUP,
            Routing.TOGETHER,
            Routing.WAIT,
        )
        # Connections answer some for which cluster clients choose a node as for keys: those with
        # shard channels, and those with subcommands on keys.
        has_keys = bool(spec.first_key or spec.find_keys) and spec.handler is None
        assert by_keys == has_keys, spec.name
