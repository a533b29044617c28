"""Lua scripts and functions, as in Redis.

`runtime` runs a script once and passes its commands to the caller. `functions` manages function
libraries.
"""
