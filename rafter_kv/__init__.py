"""The Redis side of rafter: state machine, protocol, client and `rafter-cli`.

`resp` parses a request and `server` handles it. Commands on keys are submitted to groups, where
`data` applies them. `client` is for programs, and `tools` is `rafter-cli`.
"""
