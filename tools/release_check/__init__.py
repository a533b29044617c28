"""Runs the checks before a release, and repeats only those whose inputs have changed."""
