"""Routes a client's command to the leader of its group, and the result back."""
