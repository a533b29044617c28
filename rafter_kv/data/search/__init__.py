"""Secondary indexes, and the searches and aggregations on them: see docs/internals/search.md."""
