"""Known bugs that are injected one at a time, and that the tests must find."""
