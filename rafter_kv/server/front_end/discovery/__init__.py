"""The cluster as it is presented to Cluster and Sentinel clients."""
