"""Users that are parsed at their first use: parsing thousands at once would stall a shard."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from rafter_kv.server.front_end.acl.user import User


class ListedUsers(Mapping[bytes, User]):
    """The users of `lines`, which has the line of ACL LIST for each name."""

    def __init__(self, lines: Mapping[bytes, bytes], parse: Callable[[bytes], User]) -> None:
        self.lines = lines
        self._parse = parse
        self._parsed: dict[bytes, User] = {}

    def with_lines(self, lines: Mapping[bytes, bytes]) -> ListedUsers:
        """Return an updated list. Unchanged users are not parsed again."""
        users = ListedUsers(lines, self._parse)
        users._parsed = {
            name: user for name, user in self._parsed.items() if lines.get(name) == self.lines[name]
        }
        return users

    def __getitem__(self, name: bytes) -> User:
        if name not in self._parsed:
            self._parsed[name] = self._parse(self.lines[name])
        return self._parsed[name]

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.lines)

    def __len__(self) -> int:
        return len(self.lines)
