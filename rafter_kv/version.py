"""The versions that the server reports. Clients choose features by `REDIS_VERSION`."""

from typing import Final

from rafter_core.release import VERSION

REDIS_VERSION: Final = "7.4.0"
RAFTER_VERSION: Final = VERSION

CLIENT_NAME = b"rafter-client"
"""The connection name of rafter's own client. A node that is cut off still answers it."""
RESTORE_CLIENT_NAME: Final = CLIENT_NAME + b":restore"
"""That of `rafter-cli restore`, which may also use the data while a restore is unfinished."""
OWN_CLIENT_NAMES: Final = (CLIENT_NAME, RESTORE_CLIENT_NAME)
