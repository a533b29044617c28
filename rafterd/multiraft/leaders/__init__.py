"""The leaders of groups: first elections, transfers, their announcement, and failure detection."""
