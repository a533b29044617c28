"""The figures in docs/reference/limits.md are those of the source."""

import re
from typing import Any, get_args

from rafter_core import membership
from rafter_core.sessions import batch, session
from rafter_kv.data.commands import json_reads, json_writes, lcs, long_commands
from rafter_kv.data.json import budget, path_syntax, regex_syntax, scalars, scanning
from rafter_kv.data.lua_runtime import functions, meter, program, replies
from rafter_kv.data.machine import admission, feed_writer, growth, machine, store_budget
from rafter_kv.data.rdb import payload
from rafter_kv.data.search import catalog, parts, portions, protocol
from rafter_kv.data.search.evaluation import highlighting, paging
from rafter_kv.data.search.indexing import extraction, vocabulary
from rafter_kv.data.search.language import arguments, expressions, query_parser, schema, steps
from rafter_kv.data.search.language import functions as search_functions
from rafter_kv.data.search.results import aggregation
from rafter_kv.data.state import databases, feed_set, scripts, string_limit, watched_keys
from rafter_kv.data.values import expansion
from rafter_kv.resp import slow_parser
from rafter_kv.server.commands import connection as connection_commands
from rafter_kv.server.commands import feeds
from rafter_kv.server.connection import request_reader, searches
from rafter_kv.server.front_end import front_end, message_hub
from rafter_kv.server.front_end.caching import tracked_keys
from rafter_kv.server.front_end.in_flight import transaction
from rafter_kv.server.front_end.overload import window
from rafter_kv.server.script_effects import evaluator, script_run
from rafter_kv.server.transactions import coordinator, cross_group, outcomes, watching
from rafter_kv.tools.archive import archive_table
from rafter_kv.tools.backup import backup_settings, s3_bucket
from rafter_transport.express.limits import ExpressLimits
from rafter_transport.limits import GUEST_OTHER_BYTES
from rafterd import rpc
from rafterd.config.schema import Config
from rafterd.kv_service.router import lanes
from rafterd.library.api import config, events, group, socket_server, values
from rafterd.multiraft import placement, settings
from rafterd.objects import deadlines, dict_commits, dict_state, lines, queues, shapes
from rafterd.pubsub import publications, unheard
from tests.support.repository import ROOT

FIGURE = re.compile(r"(\d+(?:,\d{3})*)(?: ([KMG])iB)?")
UNITS = {"": 1, "K": 1 << 10, "M": 1 << 20, "G": 1 << 30}
CLIENT = Config().client
CHECKSUM_BYTES = 8
"""What each chunk takes in the manifest of a snapshot."""
UNPACKED_MAX = 7999
"""A limit of Lua itself, which tests/kv/data/lua_runtime/test_bridge.py reaches."""


def length_max(annotated: Any) -> int:
    return int(get_args(annotated)[1].max_length)


SOURCE: dict[str, list[float]] = {
    "Nodes": [settings.NODES_MAX],
    "Shards per node": [settings.SHARDS_MAX],
    "Groups": [placement.GROWN_GROUPS_MAX, settings.GROUPS_MAX],
    "Databases": [databases.DATABASES],
    "Snapshot of a group": [
        round(ExpressLimits().manifest_bytes_max // CHECKSUM_BYTES, -3),
        Config().snapshot.chunk_bytes,
    ],
    "Backup in S3": [],
    "One group in an archive in S3": [s3_bucket._PARTS_MAX * s3_bucket.PART_BYTES >> 30 << 30],
    "Users' rules in a backup": [backup_settings.USERS_BYTES_MAX],
    "Archives": [archive_table.ARCHIVES_MAX],
    "Key, channel": [CLIENT.key_bytes_max],
    "Argument, including": [CLIENT.value_bytes_max, string_limit.STRING_BYTES_MAX],
    "String grown": [string_limit.STRING_BYTES_DEFAULT],
    "Request": [
        slow_parser.ARGUMENTS_MAX,
        CLIENT.query_buffer_bytes_max,
        slow_parser.ARGUMENT_OVERHEAD_BYTES,
    ],
    "Inline command": [slow_parser.INLINE_BYTES_MAX],
    "Request, or unread replies": [request_reader.BYTES_BEFORE_LOGIN_MAX],
    "Size of a transaction": [CLIENT.query_buffer_bytes_max, transaction._ARGUMENT_BYTES],
    "Commands in a transaction": [
        batch.COMMANDS_MAX - coordinator._HEADERS_MAX,
        transaction.COMMANDS_ASSURED,
        transaction.EXECUTION_BYTES,
    ],
    "Watched keys": [watching.KEYS_MAX, watched_keys.WATCHED_MAX],
    "Cross-group transactions": [lanes.LANES_MAX],
    "Conflicts of a cross-group": [outcomes.CONFLICTS_MAX],
    "Keys that a cross-group": [cross_group.COPIED_KEYS_MAX],
    "`SORT`": [expansion.EXPANDED_BYTES_MAX, expansion.EXPANDED_BYTES_MAX // session.ITEM_BYTES],
    "`RESTORE`": [payload.INFLATED_BYTES_MAX, expansion.EXPANDED_BYTES_MAX],
    "`LCS`": [lcs._LENGTH_MAX, lcs._CELLS_MAX],
    "Negative count": [long_commands.REPEATED_MAX],
    "Connections per shard": [CLIENT.connections_max],
    "Wait for a silent leader": [CLIENT.request_timeout_seconds],
    "Unanswered commands": [CLIENT.pipeline_commands_max],
    "Commands that return data": [window.COMMANDS_MAX, window.SCALE_MAX],
    "Unread replies": [CLIENT.output_buffer_bytes_max],
    "Name of a client": [connection_commands._NAME_BYTES_MAX],
    "Estimated growth": [growth.GROWTH_BYTES_MAX],
    "Data stored": [store_budget.STORED_BYTES_MAX],
    "Replies to logged commands": [machine.REPLY_BYTES_MAX],
    "Times that": [admission.STREAM_REPEATS_MAX],
    "Pattern with": [admission.PATTERN_BYTES_MAX],
    "CPU time without progress": [CLIENT.script_cpu_seconds],
    "CPU time in total": [CLIENT.script_total_cpu_seconds],
    "Elapsed time": [script_run.ELAPSED_FACTOR],
    "Lua memory": [meter.BYTES_MAX, meter.ALLOCATOR_BYTES_MAX, meter.PROCESS_BYTES_MAX],
    "Further Lua memory": [script_run.HEAP_BYTES_MAX],
    "Write commands": [script_run.WRITTEN_BYTES_ASSURED, script_run.WRITTEN_BYTES_MAX],
    "Argument of a write": [CLIENT.value_bytes_max, CLIENT.query_buffer_bytes_max],
    "Scripts that commit": [evaluator.OVERLAY_BYTES_ASSURED, evaluator.GROWN_BYTES_ASSURED],
    "Reply of a script": [replies.REPLY_BYTES_MAX, session.ITEM_BYTES, replies.DEPTH_MAX],
    "Source of a script": [program.SOURCE_BYTES_MAX],
    "Values that `unpack`": [UNPACKED_MAX],
    "Code that": [functions._LOAD_TICKS_MAX * meter.TICK_INSTRUCTIONS],
    "Cached scripts": [scripts.SCRIPTS_MAX, scripts.SCRIPT_BYTES_MAX],
    "Function libraries": [functions.LIBRARIES_MAX, scripts.SCRIPT_BYTES_MAX],
    "Unread messages": [CLIENT.subscriber_bytes_max, front_end.SLOW_SECONDS_MAX],
    "Subscriptions": [CLIENT.subscriptions_max] if CLIENT.subscriptions_max else [],
    "Messages queued": [publications.PENDING_BYTES_MAX],
    "Messages of other shards": [message_hub.BYTES_MAX],
    "Messages of a gateway": [publications.PENDING_BYTES_MAX],
    "Data that a shard holds": [GUEST_OTHER_BYTES],
    "Unconfirmed messages": [unheard.KEPT_BYTES_MAX],
    "`PUBSUB`": [rpc.REQUESTS_MAX],
    "Tracked keys per node": [CLIENT.tracked_keys_max],
    "Tracked keys per command": [tracked_keys.READ_KEYS_MAX],
    "Feeds per cluster": [feed_set.FEEDS_MAX],
    "`MATCH` pattern": [feeds.PATTERN_BYTES_MAX],
    "Undelivered changes": [feed_set.OUTBOX_BYTES_MAX],
    "Values that commands": [feed_writer.COPIED_BYTES_MAX],
    "Size of a document": [string_limit.STRING_BYTES_DEFAULT],
    "Nesting": [scanning.DEPTH_MAX],
    "Number": [scalars.NUMBER_BYTES_MAX],
    "Path": [path_syntax.PATH_BYTES_MAX, path_syntax.NESTING_MAX],
    "Paths of one": [json_reads._PATHS_MAX, json_reads._PATHS_BYTES_MAX],
    "Regular expression": [regex_syntax.PATTERN_BYTES_MAX, regex_syntax.INSTRUCTIONS_MAX],
    "Matches of a path": [budget.MATCHES_MAX],
    "Work of a command": [budget._STEPS_MIN, budget._STEPS_PER_BYTE, budget._STEPS_MAX],
    "Work of a write": [budget._STEPS_MIN],
    "Reply about a document": [budget.reply_bytes_max(0)],
    "Documents that one": [json_writes._EDITED_DOCUMENTS_MAX],
    "Indexes of a database": [catalog.INDEXES_MAX, catalog.DEFINITIONS_BYTES_MAX],
    "Index": [catalog.NAME_BYTES_MAX, schema.DEFINITION_BYTES_MAX, schema.FIELDS_MAX],
    "`TEXT` fields": [schema.TEXT_FIELDS_MAX],
    "Dimensions": [schema.DIMENSIONS_MAX],
    "Field of a document": [
        extraction.VALUES_MAX,
        extraction.TAGS_BYTES_MAX,
        extraction.VECTOR_ELEMENTS_MAX,
    ],
    "Arguments of a search": [arguments.ARGUMENTS_MAX, steps.PROPERTIES_MAX],
    "Query": [
        query_parser.QUERY_BYTES_MAX,
        query_parser.DEPTH_MAX,
        query_parser.TERMS_MAX,
        query_parser.PATTERNS_MAX,
    ],
    "Part of a query": [
        query_parser.TERM_BYTES_MAX,
        query_parser.PATTERN_BYTES_MAX,
        query_parser.FUZZY_BYTES_MAX,
    ],
    "Words or tags": [vocabulary.EXPANSIONS_MAX],
    "Reply of a search": [parts.RESULTS_MAX, 2 * parts.BYTES_MAX],
    "What a search loads": [parts.ROWS_MAX, parts.BYTES_MAX],
    "Fields of a hash": [paging._FIELDS_MAX],
    "`SUMMARIZE`": [highlighting.FRAGMENTS_MAX, highlighting.FRAGMENT_WORDS_MAX],
    "Aggregation": [
        steps.STEPS_MAX,
        steps.PROPERTIES_MAX,
        steps.EXPRESSION_BYTES_MAX,
        expressions.DEPTH_MAX,
    ],
    "`GROUPBY`": [aggregation.GROUPS_MAX, parts.BYTES_MAX, aggregation._COMBINATIONS_MAX],
    "Reducers": [parts.RESULTS_MAX, steps.SAMPLE_MAX],
    "Results of functions": [search_functions.STRING_BYTES_MAX, search_functions._PARTS_MAX],
    "[Long searches]": [portions.SEARCHES_MAX],
    "Wait for an index": [searches.WAIT_SECONDS[protocol.BUILDING]],
    "Node IDs": [config.NODE_ID_MAX, config.GROUPS_MAX],
    "Members of a group": [membership.MEMBERS_MAX],
    "Command; result": [group.COMMAND_BYTES_MAX, values.PACKED_VALUE_BYTES_MAX],
    "Unread events": [events.QUEUED_MAX],
    "Connections to a node's socket": [socket_server.CONNECTIONS_MAX],
    "Of these, held by waits": [
        socket_server.WAITING_CONNECTIONS_MAX,
        socket_server.SHARED_WAITS_MAX,
    ],
    "Key of a dict": [length_max(deadlines.Name)],
    "Value in a dict": [length_max(shapes.Value)],
    "Changes that a dict": [dict_state.HISTORY_MAX, dict_state.HISTORY_BYTES_MAX],
    "Reads or conditions in a dict's": [
        dict_commits.CHECKS_MAX,
        dict_commits.WRITES_MAX,
        dict_commits.COMMIT_BYTES_MAX,
    ],
    "Keys that a dict's transaction": [dict_commits.CHECKED_KEYS_MAX],
    "Idempotency keys": [dict_commits.RECEIPTS_MAX, dict_commits.RECEIPTS_BYTES_MAX],
    "Messages in a queue": [queues.CAPACITY],
    "Waiters": [lines.WAITERS_MAX],
}
"""The figures of each row, by the beginning of its first cell, in the order of the page."""


def figures(cell: str) -> list[int]:
    return [int(digits.replace(",", "")) * UNITS[unit] for digits, unit in FIGURE.findall(cell)]


def test_each_row_has_the_figures_of_the_source() -> None:
    page = (ROOT / "docs/reference/limits.md").read_text("utf-8")
    rows = re.findall(r"^\| (?!What \|)(.+?) \| (.+?) \|", page, re.MULTILINE)
    found = [
        (what[: len(name)], figures(limit))
        for name, (what, limit) in zip(SOURCE, rows, strict=True)
    ]
    assert found == [*SOURCE.items()]
