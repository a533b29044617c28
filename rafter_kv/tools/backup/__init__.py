"""Backups: their format, source and storage, and their export as RDB files."""
