"""The exception that stops a script. Not compiled, so that interpreted code can subclass it."""


class ScriptStopped(Exception):
    """A script was stopped from outside or at a limit. `line` is the error line, with its "-"."""

    def __init__(self, line: str) -> None:
        super().__init__(line)
        self.line = line
