"""Generates the reference pages of the manual, and builds its site."""
