"""Where replicas and leaders should be, by their number and by their load."""

from rafter_kv.replica_placement.plan import all_moves as all_moves
from rafter_kv.replica_placement.plan import next_move as next_move
