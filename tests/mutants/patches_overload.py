"""Mutants of overload control: each takes away one rule, and a test shows what clients lose."""

from __future__ import annotations

from tests.mutants.mutant import Mutant, Script
from tests.mutants.patching import Change

CONNECTION = "rafter_kv.server.connection."
OVERLOAD = "rafter_kv.server.front_end.overload."
TRANSACTIONS = "rafter_kv.server.transactions."
ROUTING = "rafterd.kv_service.router."
ACCEPT_QUEUE = "rafterd.serving.connections.accept_queue:AcceptQueue."
BACKLOG = ROUTING + "backlog:"
BATCH_PACE = ROUTING + "batch_pace:BatchPace."
BULK_LOAD = OVERLOAD + "bulk_load:note_pipeline"
CLIENT_WAIT = OVERLOAD + "client_wait:ClientWait."
CONTROL = OVERLOAD + "control:OverloadControl."
LEADER = "rafterd.kv_service.leader.kv_queue:KvQueue."
PATIENCE = OVERLOAD + "patience:"
REPLY_QUEUE = CONNECTION + "reply_queue:ReplyQueue."
ROUND_PACE = OVERLOAD + "round_pace:RoundPace."
ROUTER = ROUTING + "kv_router:KvRouter."

ABANDONED = "tests/sim/test_abandoned_commands.py::test_"
EVENTS = "tests/sim/test_overload_events.py::test_"
LOAD = "tests/sim/test_overload.py::test_"
REFUSALS = "tests/sim/test_overload_refusals.py::test_"
SCRIPTS = "tests/sim/test_script_loads.py::test_"
SLOW = "tests/sim/test_overload_slow_commands.py::test_"
UNSEEN = "tests/sim/test_unseen_drops.py::test_"
WAITING = "tests/sim/test_waiting.py::test_"
ACCEPTS = "tests/daemon/serving/connections/test_accept_queue.py::test_"
BYSTANDERS = "tests/daemon/kv_service/router/test_bystanders.py::test_"
RETRIES = "tests/kv/server/transactions/test_retries.py::test_"
TIMEOUTS = "tests/kv/server/front_end/overload/test_patience.py::test_"


def rule(name: str, wrong: str, change: tuple[str, str, str], test: str) -> Mutant:
    """Return a mutant of one change, which one test finds."""
    return Mutant(name, wrong, (Change(*change),), Script((test,)))


WINDOWS = (
    rule(
        "window-ignores-latency",
        "a window grows however long its commands take",
        (OVERLOAD + "window:Window.leave", "seconds - _ROUND_TRIPS * trip_seconds", "0.0"),
        SLOW + "a_pipeline_of_slow_commands_across_groups_gets_no_error_and_causes_none",
    ),
    rule(
        "window-shrinks-for-round-trips",
        "distance and slow disks count as load",
        (OVERLOAD + "window:Window.leave", " - _ROUND_TRIPS * trip_seconds", ""),
        LOAD + "a_slow_disk_shrinks_no_window_or_batch",
    ),
    rule(
        "window-excused-by-own-work",
        "a window stays large because its own transactions make the round trips long",
        (ROUTER + "_learn_times", "trip_seconds_max = route.idle_seconds", "trip_seconds_max"),
        SLOW + "the_transactions_of_a_long_pipeline_shrink_although_they_prolong_all_round_trips",
    ),
    rule(
        "window-shrinks-for-refusals",
        "in an outage, each of many small windows waits for the timeout",
        (REPLY_QUEUE + "count_completed", "if seconds > QUEUE_SECONDS and", "if False and"),
        EVENTS + "errors_in_an_outage_shrink_no_window",
    ),
)

LOADERS = (
    rule(
        "full-window-makes-no-loader",
        "a pipeline beyond its window times out in the queue",
        (BULK_LOAD, "event is PipelineEvent.WINDOW_FULL or ", ""),
        SLOW + "long_pipelines_of_few_bytes_only_wait[beyond the window]",
    ),
    rule(
        "held-pipeline-makes-no-loader",
        "a long pipeline that stops before its window is full times out in the queue",
        (BULK_LOAD, "event is PipelineEvent.HELD or ", ""),
        SLOW + "long_pipelines_of_few_bytes_only_wait[with stops]",
    ),
    rule(
        "divided-scripts-make-no-loader",
        "a pipeline whose scripts need several transactions times out in the queue",
        (BULK_LOAD, " or event is PipelineEvent.SCRIPTS_DIVIDED", ""),
        SLOW + "scripts_that_exceed_one_transaction_only_wait",
    ),
    rule(
        "long-read-makes-no-loader",
        "a long pipeline is not recognized before it is parsed",
        (CONNECTION + "request_reader:_estimate_count", "count * len(data)", "0"),
        LOAD + "a_long_pipeline_that_stops_on_its_way_only_waits",
    ),
    rule(
        "large-value-makes-a-loader",
        "a client with a large value waits behind all loaders",
        (
            CONNECTION + "request_reader:RequestReader._parse_chunks",
            "_estimate_count(flow.unparsed)",
            "len(flow.unparsed)",
        ),
        EVENTS + "large_values_make_no_long_pipeline",
    ),
    rule(
        "multiplexing-makes-no-loader",
        "a connection with many unanswered requests is refused in the queue",
        (BULK_LOAD, "count >= _LOADING_SLOTS", "False"),
        SLOW + "a_crowd_of_multiplexing_clients_is_not_refused",
    ),
    rule(
        "loader-for-ever",
        "after one long pipeline, a connection's single commands wait behind all loaders",
        (BULK_LOAD, " and event is not PipelineEvent.ENDED", ""),
        SLOW + "a_connection_passes_loaders_after_its_own_long_pipeline",
    ),
)

BATCHES = (
    rule(
        "batch-takes-whole-queue",
        "a batch takes commands whatever they cost",
        (BATCH_PACE + "fitting", " or filled >= 1.0", ""),
        LOAD + "a_queue_longer_than_the_timeout_leaves_no_outcome_in_doubt[one node]",
    ),
    rule(
        "batch-never-shrinks",
        "batches of slow commands stay too long",
        (BATCH_PACE + "_shrink", "for at in named:", "for at in ():"),
        SLOW + "batches_of_slow_scripts_shrink_so_that_others_get_their_turn",
    ),
    rule(
        "batch-never-grows",
        "batches of quick scripts keep their first size",
        (BATCH_PACE + "_grow", "if factor > 1.0:", "if False:"),
        LOAD + "a_slow_disk_shrinks_no_window_or_batch",
    ),
    rule(
        "batch-long-while-clients-give-up",
        "batches stay long although clients are about to time out",
        (BATCH_PACE + "learn", "now_seconds < self.refused_seconds + _LOAD_SECONDS", "False"),
        SLOW + "batches_of_a_bulk_load_get_short_for_a_client_with_a_short_timeout",
    ),
)

BACKLOGS = (
    rule(
        "backlog-unnoticed",
        "a saturated leader counts as a missing one, and no rule of its queue applies",
        (BACKLOG + "has_backlog", "return now_seconds <", "return False and now_seconds <"),
        LOAD + "a_burst_is_served_at_capacity_and_ends[one node]",
    ),
    rule(
        "backlog-refuses-nobody",
        "single commands wait in a backlog beyond their timeout",
        (BACKLOG + "refuse_stale", "if answer_seconds >=", "if False and answer_seconds >="),
        WAITING + "a_backlog_refuses_clients_before_their_timeout_is_learned",
    ),
    rule(
        "nobody-passes-loaders",
        "single commands wait behind all long pipelines",
        (BACKLOG + "may_pass_loaders", "pace.filled <= _PASSING_SHARE_MAX", "False"),
        LOAD + "a_bulk_load_only_takes_its_time[one node]",
    ),
)

_BEHIND = WAITING + "behind_a_long_command_only_the_writes_of_clients_that_stay_are_executed"
LONG_WAITS = (
    rule(
        "life-unnoticed",
        "commands time out while their leader works",
        (
            "rafterd.multiraft.routing.outbound:Route.idle_deadline_seconds",
            "self.heard_seconds + self.timeout.seconds",
            "0.0",
        ),
        _BEHIND + "[write-3]",
    ),
    rule(
        "write-not-held",
        "writes enter the log behind a long command, where they cannot wait",
        (LEADER + "_begin_entry", "if self.replica.is_busy and", "if False and"),
        _BEHIND + "[write-3]",
    ),
    rule(
        "held-write-not-recalled",
        "a leader executes a write after its client has given up",
        (ROUTING + "abandoned:due_for_recall", "return there[-1]", "return None"),
        _BEHIND + "[write-3]",
    ),
    rule(
        "write-follows-heavy-command",
        "writes enter the log before a heavy command begins",
        (LEADER + "_begin_entry", "if self.heavy and", "if False and"),
        BYSTANDERS + "no_write_shares_the_entry_of_a_heavy_command_or_follows_it_into_the_log",
    ),
    rule(
        "bystander-waits",
        "a write in the log gets no reply until its client has sent it again",
        (ROUTING + "bystanders:answer_bystanders", "if share >= _LONG_SHARE:", "if False:"),
        WAITING + "a_write_that_is_in_the_log_behind_a_long_command_"
        "gets_an_error_before_its_client_resends",
    ),
    rule(
        "progress-gives-writes-no-time",
        "writes in flight time out in doubt while their leader works through those before them",
        (ROUTING + "bystanders:note_report", " or report.position != at", ""),
        SLOW + "a_write_in_the_batch_of_slow_scripts_is_answered_after_the_timeout",
    ),
    rule(
        "loaders-are-bystanders",
        "long pipelines in flight fail while their leader works for others",
        (ROUTING + "bystanders:answer_bystanders", "share >= 1.0 or", "True or"),
        SLOW + "a_long_pipeline_waits_for_the_slow_scripts_of_another_client_in_its_batch",
    ),
    rule(
        "paused-close-unnoticed",
        "a long pipeline is executed after its client has given up",
        (CLIENT_WAIT + "has_closed", "connection.is_reading_paused", "False"),
        WAITING + "a_pipeline_is_dropped_although_its_paused_socket_reports_no_close",
    ),
    rule(
        "reset-senders-unbounded",
        "clients that reset their connections at once let a queue grow without limit",
        (CONNECTION + "connection:RespConnection.connection_lost", "has_commands = True", "pass"),
        WAITING + "the_limit_of_connections_bounds_the_commands_of_clients_that_close_at_once",
    ),
    rule(
        "first-step-kept",
        "transactions whose clients have left take all lanes",
        (LEADER + "_is_late", "if not request.arrived_ms or", "if True or"),
        WAITING + "transactions_that_their_clients_have_left_free_their_lanes",
    ),
    rule(
        "lock-waiter-gets-no-keepalive",
        "commands time out behind the locks of a transaction that is at work",
        ("rafterd.kv_service.leader.lock_reports:LockReports._report", "if has_life", "if False"),
        WAITING + "commands_wait_for_the_locks_of_a_long_transaction_in_a_group_that_sleeps",
    ),
    rule(
        "stuck-log-shows-life",
        "with hung disks, commands wait for a lock without end",
        (LEADER + "poll_queue", "> _STUCK_MS", "< 0"),
        WAITING + "with_hung_disks_nobody_waits_for_ever_for_a_lock_that_is_not_committed",
    ),
    rule(
        "read-locks-after-silence",
        "a read across groups waits for a silent group twice",
        (TRANSACTIONS + "versioned_reads:VersionedReads._failed", "_seconds / 2", "_seconds * 2"),
        RETRIES + "a_read_takes_no_locks_after_its_group_was_silent",
    ),
    rule(
        "dropped-decision-is-no-load",
        "nobody is refused while all decisions are dropped, so nothing commits",
        (TRANSACTIONS + "contention:ContentionQueue.ended", " or outcome == ABANDONED", ""),
        RETRIES + "a_dropped_commit_counts_as_load_so_that_impatient_clients_are_refused",
    ),
    rule(
        "backlog-counts-earlier-wait",
        "a backlog refuses those who have waited for a long command",
        (BACKLOG + "refuse_stale", "route.backlog_began_seconds +", "0.0 +"),
        WAITING + "a_backlog_refuses_nobody_for_the_time_behind_a_long_command",
    ),
    rule(
        "popped-element-refused",
        "a backlog refuses to put back an element that was popped for a closed connection",
        (BACKLOG + "_is_stale", " and may_drop(each, DropCause.BACKLOG)", ""),
        EVENTS + "an_element_that_was_popped_for_a_closed_connection_returns_behind_any_queue",
    ),
    rule(
        "applying-falls-behind",
        "a saturated loop takes on work faster than it applies entries",
        ("rafter_core.slices:Slices._turn", "if self.keeps_up:", "if False:"),
        "tests/core/test_slices.py::"
        "test_a_queue_keeps_half_of_a_slow_loop_but_does_not_double_a_single_pause",
    ),
)

CROSS_GROUP = (
    rule(
        "waiters-share-one-successor",
        "one read across groups chains the scripts of its keys into shared commits",
        (TRANSACTIONS + "contention:ContentionQueue._release", " if are_apart ", " if False "),
        "tests/sim/test_shared_commits.py::"
        "test_one_read_across_groups_does_not_chain_the_scripts_of_its_keys_for_ever",
    ),
    rule(
        "transaction-in-vain",
        "a cross-group transaction starts although its client will not wait for it",
        (ROUND_PACE + "would_wait_in_vain", "= source.may_drop", "= False and source.may_drop"),
        LOAD + "a_burst_is_served_at_capacity_and_ends[across groups]",
    ),
    rule(
        "commit-never-shrinks",
        "interactive commits stay long although clients are about to time out",
        (ROUND_PACE + "note_commit", "if seconds > target_seconds and", "if False and"),
        LOAD + "a_burst_is_served_at_capacity_and_ends[across groups]",
    ),
    rule(
        "scripts-joined-whatever-they-cost",
        "the slow scripts of a long pipeline form one transaction",
        (CONNECTION + "dispatcher:submit_scripts", "filled >= 1 or ", ""),
        SCRIPTS + "loads_of_slow_scripts_get_no_error_and_cause_none[one group]",
    ),
    rule(
        "long-transaction-shares-commit",
        "earlier scripts wait in the commit of a long MULTI",
        (OVERLOAD + "script_costs:ScriptCosts.is_long", ">= _LONG_SHARE", "< 0"),
        SLOW + "a_long_transaction_runs_once_and_delays_no_script_before_it",
    ),
)

EARLY_REFUSALS = (
    rule(
        "queued-in-vain",
        "a queued command is executed although its client will not wait for it",
        (BACKLOG + "shed_load", "return not is_begun and", "return False and"),
        REFUSALS + "a_long_pipeline_whose_client_waits_is_refused_before_its_timeout",
    ),
    rule(
        "no-refusal-on-arrival",
        "a request queues before it is refused, so its pool opens more connections",
        (ROUTER + "_is_queue_too_long", "if route is None or", "if True or"),
        LOAD + "a_pool_is_refused_on_arrival_so_it_needs_few_connections[plain]",
    ),
    rule(
        "wait-for-turn-not-counted",
        "a shard that is slow to dispatch refuses nothing, and answers nobody in time",
        (CONTROL + "would_wait_in_vain", "turns.standing_seconds > 0", "False"),
        REFUSALS + "a_burst_that_waits_for_turns_and_not_for_its_leader_is_served_and_ends",
    ),
    rule(
        "refusal-does-not-wait-for-close",
        "a client that sends and closes is refused on arrival",
        (
            CONNECTION + "request_reader:RequestReader.settle_refusal",
            "state.client is not Client.SENDING",
            "False",
        ),
        LOAD + "a_client_that_sends_and_closes_is_served_while_its_application_is_refused",
    ),
    rule(
        "sweep-does-not-wait-for-close",
        "a client that sends and closes is refused in the queue",
        (CLIENT_WAIT + "_is_in_vain_at", "asked_seconds + CLOSE_SECONDS", "0"),
        REFUSALS + "a_client_with_a_short_timeout_has_time_to_close",
    ),
    rule(
        "silent-command-refused",
        "a command without a reply is refused, which its client cannot see",
        (CLIENT_WAIT + "may_drop", "else connection.gets_replies()", "else True"),
        EVENTS + "a_command_without_a_reply_is_not_refused_early",
    ),
    rule(
        "refusals-not-paced",
        "a flood of refusals takes all of a shard's time",
        (OVERLOAD + "refusal_pace:RefusalPace.add", "min(turn_seconds,", "min(0.0,"),
        "tests/kv/server/front_end/overload/test_refusal_pace.py::"
        "test_a_flood_of_refusals_waits_but_not_beyond_the_patience_of_its_clients",
    ),
    rule(
        "oldest-connections-first",
        "an overloaded shard starts the connections whose clients have waited longest",
        (ACCEPT_QUEUE + "_start_paced", "waiting.pop() if", "waiting.popleft() if"),
        ACCEPTS + "all_are_served_and_the_newest_do_not_wait_for_the_rest",
    ),
    rule(
        "departed-connections-started",
        "an overloaded shard starts connections whose clients have left",
        (ACCEPT_QUEUE + "_start_paced", "self._close_departed()", "pass"),
        ACCEPTS + "a_client_that_has_left_costs_nothing_unless_it_sent_a_command",
    ),
)

LEARNED_TIMEOUTS = (
    rule(
        "timeout-never-learned",
        "a burst never ends, since all work is for clients that have gone",
        (PATIENCE + "_Timeout.is_known", "self.votes >= _VOTES_MIN", "False"),
        LOAD + "a_burst_is_served_at_capacity_and_ends[one node]",
    ),
    rule(
        "timeout-outlasts-stall",
        "one stall gets clients without a timeout refused for a minute",
        (PATIENCE + "Patience.note_close", "+ MEMORY_SECONDS", "+ MEMORY_SECONDS_MAX"),
        REFUSALS + "one_stall_gets_no_client_without_a_timeout_refused_later",
    ),
    rule(
        "timeout-not-renewed",
        "in a long burst, clients time out again every few seconds",
        (PATIENCE + "Patience.will_give_up", "timeout.end_seconds = min(", "min("),
        REFUSALS + "a_long_burst_is_refused_in_time_although_no_client_times_out_any_more",
    ),
    rule(
        "timeout-renewed-for-ever",
        "clients without a timeout are refused for as long as they queue",
        (PATIENCE + "Patience.will_give_up", "timeout.last_seconds +", "now_seconds +"),
        TIMEOUTS + "refusals_renew_a_timeout_but_not_for_ever",
    ),
    rule(
        "timeout-of-all-applications",
        "an impatient application gets others refused",
        (PATIENCE + "application_of", ', name.translate(None, b"0123456789abcdef")', ""),
        LOAD + "an_impatient_application_gets_no_other_refused",
    ),
    rule(
        "timeout-of-older-connections",
        "a connection from before the timeouts is refused",
        (PATIENCE + "Patience.will_give_up", "opened_seconds >= timeout.first_seconds", "True"),
        TIMEOUTS + "a_connection_from_before_the_timeouts_is_taken_to_be_patient",
    ),
    rule(
        "timeout-of-killed-process",
        "connections that close together reveal a timeout",
        (PATIENCE + "_Timeout.is_known", ">= TIMEOUT_SECONDS_MIN", ">= 0"),
        TIMEOUTS + "a_killed_process_reveals_no_timeout",
    ),
)

_ONLY_WAITING = ABANDONED + "only_the_requests_of_clients_that_still_wait_are_executed"
FAILOVERS = (
    rule(
        "abandoned-batch-sent",
        "a batch that never left is executed for a client that has given up",
        (ROUTING + "abandoned:drop_abandoned", "count = at + 1", "count = 0"),
        _ONLY_WAITING + "[command]",
    ),
    rule(
        "abandoned-batch-in-doubt-dropped",
        "a batch that the old leader may have executed is taken apart, and runs twice",
        (ROUTING + "abandoned:_is_unsent", "not outbound.unresolved", "True"),
        ABANDONED + "a_batch_that_the_old_leader_has_logged_runs_once_beside_an_abandoned_command",
    ),
    rule(
        "prefix-broken",
        "a closed client's write runs behind one that was refused",
        (CONNECTION + "connection:RespConnection.note_failure", "if wait.is_dropped", "if True"),
        UNSEEN + "nothing_runs_behind_the_refused_write_of_a_client_that_has_closed",
    ),
    rule(
        "abandoned-input-dispatched",
        "the held input of a client that has given up is executed",
        (CONNECTION + "gates:_AbandonedGate.is_active", "connection.is_abandoned()", "False"),
        ABANDONED + "what_a_silent_leader_has_received_is_executed_but_nothing_behind_it",
    ),
    rule(
        "abandoned-transaction-begun",
        "a transaction that has waited for earlier commands runs without them",
        (
            TRANSACTIONS + "coordinator:Coordinator._follow",
            "transaction.source.is_abandoned()",
            "False",
        ),
        ABANDONED + "a_command_for_a_healthy_group_is_dropped_if_it_has_waited_behind_the_failover",
    ),
    rule(
        "abandoned-transaction-decided",
        "a cross-group transaction commits for a client that has given up",
        (TRANSACTIONS + "commit:Commit.decide", "answer.is_decision = ", ""),
        _ONLY_WAITING + "[MULTI across groups]",
    ),
    rule(
        "abandoned-decision-sent-to-healthy-group",
        "a transaction that has waited for a participant commits for a client that has given up",
        (ROUTER + "_ready_count", "route.main is None and is_abandoned", "False and is_abandoned"),
        ABANDONED + "a_dropped_transaction_leaves_no_lock_whichever_group_decides",
    ),
    rule(
        "quick-election-unnoticed",
        "commands of clients that have given up behind a silent leader go to its successor",
        (
            "rafterd.kv_service.kv_route:KvRoute.has_new_term",
            "0 <= self.waiting_term <",
            "0 >",
        ),
        ABANDONED + "commands_are_dropped_however_quick_the_election_is",
    ),
    rule(
        "late-close-counts-as-abandoned",
        "a long pipeline is dropped because its paused socket has reported the close late",
        (CLIENT_WAIT + "note_close", "max(0.0, seconds)", "now_seconds - self._asked_seconds"),
        ABANDONED + "a_close_that_a_paused_socket_reports_late_drops_nothing",
    ),
    rule(
        "sender-counts-as-abandoned",
        "a client that sends and closes loses its commands in a failover",
        (CLIENT_WAIT + "has_given_up", ">= TIMEOUT_SECONDS_MIN", ">= 0"),
        ABANDONED + "a_client_that_sends_and_closes_is_served",
    ),
)

MUTANTS = (
    *WINDOWS, *LOADERS, *BATCHES, *BACKLOGS, *LONG_WAITS, *CROSS_GROUP, *EARLY_REFUSALS,
    *LEARNED_TIMEOUTS, *FAILOVERS,
)  # fmt: skip
