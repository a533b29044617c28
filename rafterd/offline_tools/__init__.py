"""The commands of rafterd that run no node: certificates, logs and snapshots."""
