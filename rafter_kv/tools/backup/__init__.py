"""Backups, point-in-time archives, import and export: formats, sources and storage."""
