"""JSON as compact text, and the paths that select from it. See docs/internals/keyspace.md."""
