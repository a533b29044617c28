"""Evaluates a query on the indexes of one group. Needs the search libraries."""
