"""Algorithms that commands use: geohashes, glob patterns, floating point and partial sorting."""
