"""Group state: what a group replicates beside its keys, with one record for each kind."""
