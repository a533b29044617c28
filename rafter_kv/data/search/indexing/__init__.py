"""The index of one keyspace. Import it only after `rafter_kv.data.search.libraries` is loaded."""
