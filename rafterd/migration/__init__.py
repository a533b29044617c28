"""Slot migration between groups, as the leader of the source drives it. See docs/slots.md."""
