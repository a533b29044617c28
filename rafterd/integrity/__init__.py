"""Background checks that replicas are equal and their files are intact."""
