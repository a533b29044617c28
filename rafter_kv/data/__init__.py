"""The data: values, the keyspace, data commands, Lua, and the state machine that applies them."""
