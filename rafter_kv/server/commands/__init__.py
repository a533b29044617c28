"""The commands that a connection answers itself, such as PING, INFO and CLUSTER."""
