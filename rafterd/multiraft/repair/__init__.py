"""Parts of recovery and integrity checks that the library shares with the server."""
