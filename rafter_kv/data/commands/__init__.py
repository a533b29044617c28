"""The commands on keys, such as GET and SET. The state machine of a group runs them."""
