"""Running a script once, against an overlay of the state, to get the effects for the log."""
