"""Slot migration between groups, as the leader of the source drives it.

See docs/internals/slots.md.
"""
