"""The errors of calls, by what they say about the outcome."""


class GroupError(Exception):
    """A call to a group failed. The message gives the cause."""


class NotExecuted(GroupError):
    """Nothing was done and nothing will be: the call may be repeated."""


class OutcomeUnknown(GroupError):
    """The command may have been executed, or may be later. Read the state to find out."""


class GroupFailed(NotExecuted):
    """The group's replica on this node has stopped. Other replicas are unaffected."""


class NodeClosed(NotExecuted):
    """The node was closed, or has failed."""


class ProgramRefused(Exception):
    """A machine raises this if its program cannot apply the log. Opening the group then fails."""
