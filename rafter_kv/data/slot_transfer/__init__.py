"""Slot migration within one group: the export at the source, and what replicas apply."""
