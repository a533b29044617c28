"""The server side of a client connection: dispatch, transactions, scripts and server commands."""
