"""One record per data type, and the registry of these records."""
