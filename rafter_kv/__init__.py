"""The key-value server over rafter: state machine, Redis protocol, client and `rafter-cli`.

The path of a request: `resp` parses it and `connection` handles it. The connection answers
`server_commands` itself and submits `data_commands` to groups, through `dispatch` if their keys
span groups. There `machine` applies them to `state`. The surrounding server implements `front_end`.

`client` is for programs, `cli` is `rafter-cli`, and `terminal` is what it shares with rafterd.
"""
