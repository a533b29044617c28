"""The Sentinel protocol: which node clients should connect to, and a port that tells them."""
