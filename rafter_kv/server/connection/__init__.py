"""The server side of a client's connection: from bytes to commands, and from results to replies."""

from rafter_kv.server.connection.connection import RespConnection

__all__ = ["RespConnection"]
