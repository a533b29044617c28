"""Applies EVAL and FCALL entries of feature level 1: old logs, archives and rolling upgrades.

Every replica runs such a script, so it must be deterministic: it sees no clock, no address and no
random numbers but those of the log. Changes here must not alter what an existing entry does.

Other packages use only `interface`.
"""
