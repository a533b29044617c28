"""The users and run-time settings of the cluster, replicated through the system group."""
