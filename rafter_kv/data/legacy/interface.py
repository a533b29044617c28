"""What current code needs to apply the scripts of feature level 1."""

# ruff: noqa: PLC0414 - this name is part of the interface
from rafter_kv.data.legacy.engine import ScriptEngine as ScriptEngine
