"""The storage of a keyspace: small records in pages, everything else as objects."""
