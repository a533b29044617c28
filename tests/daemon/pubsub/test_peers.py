"""Which shards take part."""

from __future__ import annotations
