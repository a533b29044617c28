"""The way of a client's command: from its connection to the leader of its group, and back."""
