"""The versions that the server reports. Clients choose features by `REDIS_VERSION`."""

from typing import Final

from rafter_core.release import VERSION

REDIS_VERSION: Final = "7.4.0"
RAFTER_VERSION: Final = VERSION
