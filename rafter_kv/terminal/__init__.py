"""What rafterd and rafter-cli share: printing, and the files and variables that they are given."""
