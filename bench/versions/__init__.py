"""The CPU time of versions of rafter, measured precisely enough to judge a change."""
