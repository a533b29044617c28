"""All targets of `make fuzz`."""

from tests.core import fuzz_serializer
from tests.fuzz import daemon, json_texts, redis_formats, storage, transport

TARGETS = [
    *fuzz_serializer.TARGETS,
    *storage.TARGETS,
    *transport.TARGETS,
    *daemon.TARGETS,
    *redis_formats.TARGETS,
    *json_texts.TARGETS,
]
