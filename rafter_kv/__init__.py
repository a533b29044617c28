"""The key-value server over rafter: state machine, Redis protocol, client and `rafter-cli`.

From a client's bytes to the keys of a group: `connection` takes requests, which `resp` parses. It
answers `server_commands` itself and submits `data_commands` to groups, by way of `dispatch`
if they have keys in more than one. There `machine` applies them to `state`. The server around all
this implements `front_end`.

`client` is for programs, `cli` is `rafter-cli`, and `terminal` is what it shares with rafterd.
"""
