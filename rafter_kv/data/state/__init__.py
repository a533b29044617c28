"""A group's replicated state: keys, deadlines and sessions, and their snapshots."""
