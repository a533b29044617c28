"""Merges the parts of all groups into a reply. Nothing here needs the search libraries."""
