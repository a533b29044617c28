"""Parses definitions, queries and their options. Nothing here needs the search libraries."""
