"""Parses and formats ACL rules and user lists."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from typing import TYPE_CHECKING, Final

from rafter_core.slices import Incremental, finish, freeing
from rafter_kv.costs import CHANGE_COST, pages_of
from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.server.commands.command import all_categories, categories_of, find
from rafter_kv.server.front_end.acl.user import READ, READ_WRITE, WRITE, User, digest_of, key_rule

if TYPE_CHECKING:
    from collections.abc import Iterable

    from rafter_kv.server.commands.command import Commands

_DIGEST: Final = re.compile(rb"[0-9a-f]{64}")
_ALIASES: Final = {
    b"allkeys": b"~*",
    b"allchannels": b"&*",
    b"allcommands": b"+@all",
    b"nocommands": b"-@all",
}
_WITHOUT_EFFECT: Final = frozenset((b"sanitize-payload", b"skip-sanitize-payload", b"alldbs"))
_DATABASE_LIMIT: Final = re.compile(rb"resetdbs|db=.*")
"""Rules of Valkey. To ignore them would give a user access to the other databases."""
_KEY_RULE: Final = re.compile(rb"(?:%([RW]+))?~(.+)", re.IGNORECASE)
_PATTERN_RULES: Final = re.compile(rb"([~&])\S++(?: \1\S++)*+")
_SELECTOR_RULE: Final = re.compile(
    rb"([-+~%&]|db=).*(?<!\))|(all|reset)(keys|channels|dbs)|(all|no)commands", re.IGNORECASE
)
_ONLY_IN_REDIS: Final = re.compile(
    rb"cluster\|((add|del)slots(range)?|bumpepoch|failover|flushslots|forget|meet|replicate|reset"
    rb"|saveconfig|set-config-epoch|setslot)|module\|(load|loadex|unload)|script\|debug|debug\|.+"
    rb"|failover|migrate|pfdebug|pfselftest|p?sync|replconf|replicaof|shutdown|slaveof|stralgo"
    rb"|hp?(expire(at|time)?|ttl)|hpersist|hget(del|ex)|hsetex"
    rb"|(bf|cf|cms|_?ft|json|tdigest|topk|ts)\..+"
    rb"|@(bloom|cms|cuckoo|json|search|tdigest|timeseries|topk)"
)
"""Rules about these are kept and have no effect. Any other unknown name may be a typo."""
_NOT_KEPT: Final = re.compile(
    rb"client\|(capa|import-source)|script\|show|commandlog(\|(get|help|len|reset))?|clusterscan"
    rb"|cluster\|((cancel|get)slotmigrations|flushslot|migrateslots|migration|slot-stats|syncslots)"
    rb"|hotkeys(\|(get|help|reset|start|stop))?|increx|trimslots"
    rb"|v(add|card|dim|emb|[gs]etattr|info|ismember|links|randmember|range|rem|sim)"
    rb"|ar(count|(del|get)(range)?|grep|info|insert|lastitems|len|m[gs]et|next|op|ring)"
    rb"|ar(scan|seek|set)|@array"
)
"""Further commands of Redis 8 and Valkey 9 that rafter lacks.

Rules about them are accepted and dropped, so that an ACL file of those servers works.
"""
_PASSWORD_SIGNS: Final = (b">", b"#", b"<", b"!")
_NO_DIGEST: Final = (
    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal "
    "characters"
)
_NOT_THERE: Final = "The password you are trying to remove from the user does not exist"
_NO_COMMAND: Final = "Unknown command or category name in ACL"
_ALL_DATABASES: Final = (
    "rafter cannot limit a user to some databases: use alldbs, and limit its keys with ~pattern"
)

_SPECIAL: Final = re.compile(rb"[*?[\\]")
_GENERAL: Final = re.compile(rb" (([^ *?[\\]*+)(?!\*? )[^ ]++)")
"""Among patterns between spaces: one that is neither a name nor a prefix, and its literal start."""


class RulesError(Exception):
    """A list of users cannot be used. The text names the line and the rule, but no password.

    `rule` is the invalid rule, and `reason` is Redis's error text.
    """

    def __init__(self, text: str, rule: bytes = b"", reason: str = "Syntax error") -> None:
        super().__init__(text)
        self.rule = rule
        self.reason = reason


class _Draft:
    """A user while its rules are read."""

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        """Return to the state of a new user."""
        self.is_on = self.needs_no_password = False
        # These keep an order, and have nothing twice.
        self.passwords: dict[bytes, None] = {}
        self.patterns: dict[bytes, int] = {}
        self.selectors: list[bytes] = []
        """As ACL LIST shows them, without the parentheses."""
        self.channels: dict[bytes, None] = {}
        # By the rule's subject: the last rule for each wins.
        self.about_commands = {b"@all": b"-@all"}

    def take(self, word: bytes) -> None:
        """Apply one rule. Raises RulesError."""
        rule = _ALIASES.get(word.lower(), word)
        sign, rest = rule[:1], rule[1:]
        if sign in _PASSWORD_SIGNS:
            self._take_password(word, sign, rest)
        elif len(rule.split()) != 1 or rule.split()[0] != rule:
            raise _no_rule(word)
        elif keys := _KEY_RULE.fullmatch(rule):
            letters = (keys[1] or b"RW").upper()
            access = (READ * (b"R" in letters)) | (WRITE * (b"W" in letters))
            self.patterns[keys[2]] = self.patterns.get(keys[2], 0) | access
        elif sign == b"&" and rest:
            self.channels[rest] = None
        elif sign in (b"+", b"-") and rest:
            name = rest.lower()
            if name == b"@all":
                self.about_commands.clear()
            if not _NOT_KEPT.fullmatch(name):
                self.about_commands.pop(name, None)
                self.about_commands[name] = sign + name
        else:
            self._switch(word, rule.lower())

    def take_patterns(self, rules: list[bytes]) -> bool:
        """Apply rules at once if all are `~pattern`, or all `&pattern`; return whether they are."""
        text = b" ".join(rules)
        if not _PATTERN_RULES.fullmatch(text) or text.count(b" ") >= len(rules):
            return False
        patterns = text[1:].split(b" " + text[:1])
        if text.startswith(b"~"):
            self.patterns.update(dict.fromkeys(patterns, READ_WRITE))
        else:
            self.channels.update(dict.fromkeys(patterns))
        return True

    def _take_password(self, word: bytes, sign: bytes, rest: bytes) -> None:
        if sign in (b"#", b"!") and not _DIGEST.fullmatch(rest):
            raise _no_rule(word, _NO_DIGEST)
        digest = rest if sign in (b"#", b"!") else digest_of(rest)
        if sign in (b">", b"#"):
            if not rest:
                raise _no_rule(word)
            self.passwords[digest] = None
            self.needs_no_password = False
        elif digest in self.passwords:
            del self.passwords[digest]
        else:
            raise RulesError("the user has no such password", word, _NOT_THERE)

    def _switch(self, word: bytes, rule: bytes) -> None:
        match rule:
            case b"on" | b"off":
                self.is_on = rule == b"on"
            case b"nopass" | b"resetpass":
                self.needs_no_password = rule == b"nopass"
                self.passwords.clear()
            case b"resetkeys":
                self.patterns.clear()
            case b"resetchannels":
                self.channels.clear()
            case b"clearselectors":
                self.selectors.clear()
            case b"reset":
                self._reset()
            case other if _DATABASE_LIMIT.fullmatch(other):
                raise RulesError(f"the rule {_shown(word)}: {_ALL_DATABASES}", word, _ALL_DATABASES)
            case other if other not in _WITHOUT_EFFECT:
                raise _no_rule(word)


def _no_rule(word: bytes, reason: str = "Syntax error") -> RulesError:
    return RulesError(f"there is no rule {_shown(word)}", word, reason)


def parse_users(text: bytes, commands: Commands) -> dict[bytes, User]:
    """Return the users of a list by name: "user NAME RULE …" in each line, as in Redis.

    Empty lines and those that begin with # are left out. Raises RulesError.
    """
    users: dict[bytes, User] = {}
    for number, line in enumerate(text.splitlines(), 1):
        words = line.split()
        if not words or words[0].startswith(b"#"):
            continue
        try:
            if words[0].lower() != b"user" or len(words) < 2:
                raise RulesError("it does not begin with `user` and a name, saved as UTF-8")
            name = words[1]
            if name in users:
                raise RulesError(f"the user {_shown(name)} is there twice")
            users[name] = parse_user(name, words[2:], commands)
        except RulesError as error:
            raise RulesError(f"line {number}: {error}") from None
    return users


def parse_user(name: bytes, rules: Iterable[bytes], commands: Commands) -> User:
    """Apply rules to a user without permissions. Raises RulesError."""
    user, allowed, selectors = finish(_parsing(name, rules, commands))
    patterns = dict.fromkeys(user.patterns, READ_WRITE) | dict(user.limited_patterns)
    return user._replace(
        commands=None if allowed is None else frozenset(allowed),
        matches_key=_key_matcher(patterns),
        matches_channel=_matcher(user.channels),
        selectors=tuple(parse_user(name, each.split(), commands) for each in selectors),
    )


def _parsing(
    name: bytes, rules: Iterable[bytes], commands: Commands
) -> Incremental[tuple[User, Iterable[bytes] | None, list[bytes]]]:
    """Return a user that can only be shown, its allowed commands, and the rules of its selectors.

    Building the rest takes long if there are very many rules.
    """
    draft = _Draft()
    unread = iter(rules)
    for words in pages_of(unread):
        if draft.take_patterns(words):
            yield len(words)
            continue
        remaining = iter(words)
        for rule in remaining:
            if rule.startswith(b"("):
                inner = yield from _selector_rules(rule, chain(remaining, unread))
                selector, _, _ = yield from _parsing(name, inner, commands)
                draft.selectors.append(b" ".join(selector.permissions))
            else:
                draft.take(rule)
            yield CHANGE_COST
    patterns: list[bytes] = []
    limited: list[tuple[bytes, int]] = []
    for page in pages_of(draft.patterns.items()):
        patterns += [pattern for pattern, access in page if access == READ_WRITE]
        limited += [item for item in page if item[1] != READ_WRITE]
        yield len(page)
    about_commands: list[bytes] = []
    for numbers in pages_of(range(len(draft.about_commands))):  # frees the keys gradually
        about_commands += [draft.about_commands.popitem()[1] for _ in numbers]
        yield len(numbers)
    about_commands.reverse()
    if not about_commands or about_commands[0][1:] != b"@all":
        about_commands.insert(0, b"-@all")
    allowed = yield from _allowed(about_commands, commands)
    user = User(
        name,
        is_on=draft.is_on,
        needs_no_password=draft.needs_no_password,
        passwords=tuple(draft.passwords),
        rules=(b"+@all",) if allowed is None else tuple(about_commands),
        patterns=tuple(patterns),
        limited_patterns=tuple(limited),
        channels=tuple(draft.channels),
    )
    return user, allowed, draft.selectors


def _selector_rules(first: bytes, remaining: Iterator[bytes]) -> Incremental[list[bytes]]:
    """Return the rules in parentheses, which may span several arguments. Raises RulesError."""
    parts = [first]
    while not parts[-1].endswith(b")"):
        part = next(remaining, None)
        if part is None:
            raise RulesError("a selector lacks its `)`", first, "Unmatched parenthesis")
        parts.append(part)
        yield 1
    rules = b" ".join(parts)[1:-1].split()
    for rule in rules:
        if not _SELECTOR_RULE.fullmatch(rule):
            raise RulesError(f"a selector cannot have the rule {_shown(rule)}", rule)
        yield 1
    return rules


def _allowed(rules: Iterable[bytes], commands: Commands) -> Incremental[Iterable[bytes] | None]:
    """Return the full names of the commands that rules allow, None for all.

    A command that is allowed only with a certain first argument appears as `SELECT 0`.
    """
    allowed: set[bytes] = set()
    with_argument: dict[bytes, list[bytes]] = {}
    for rule in rules:
        yield CHANGE_COST
        head, _, argument = rule[1:].partition(b"|")
        spec = commands.get(head.upper())
        if argument and rule.startswith(b"+") and spec is not None and not spec.subcommands:
            with_argument.setdefault(spec.name, []).append(rule)
            continue
        named = _named(rule, commands)
        if rule.startswith(b"+"):
            allowed |= named
        else:
            allowed -= named
        for each in with_argument.keys() & named if with_argument else ():
            del with_argument[each]
    if allowed == _named(b"+@all", commands):
        return None
    limited = ((name, rule) for name, rules in with_argument.items() for rule in rules)
    return chain(allowed, (b"%b %b" % (name, rule.partition(b"|")[2]) for name, rule in limited))


class _Categories:
    """Caches the commands of each category: a list may have thousands of users."""

    def __init__(self) -> None:
        self._commands: Commands = {}
        self._names: dict[str, set[bytes]] = {}

    def of(self, commands: Commands) -> dict[str, set[bytes]]:
        """Return the full names of the commands by category, including `all`."""
        if commands is not self._commands:
            self._commands = commands
            self._names = {category: set() for category in ("all", *all_categories())}
            for spec in commands.values():
                for part in (spec, *spec.subcommands):
                    for category in ("all", *categories_of(part)):
                        self._names[category].add(part.name)
        return self._names


_CATEGORIES: Final = _Categories()


def is_always_accepted(name: bytes) -> bool:
    """Return whether versions that lack a command still accept rules about it."""
    return _ONLY_IN_REDIS.fullmatch(name.lower()) is not None


def _named(rule: bytes, commands: Commands) -> set[bytes]:
    if rule[1:2] == b"@":
        names = _CATEGORIES.of(commands).get(rule[2:].decode("utf-8", "replace"))
        if names is not None:
            return names
    elif (found := find(commands, rule[1:])) is not None:
        return {found.name, *(part.name for part in found.subcommands)}
    if _ONLY_IN_REDIS.fullmatch(rule[1:]):
        return set()
    raise RulesError(f"there is no command or category {_shown(rule[1:])}", rule, _NO_COMMAND)


def _key_matcher(patterns: Mapping[bytes, int]) -> Callable[[bytes, int], bool] | None:
    """Return a predicate for whether a pattern grants access to a key; None if it always does."""
    return None if patterns.get(b"*") == READ_WRITE else PatternIndex(patterns).gives


def _matcher(patterns: Iterable[bytes]) -> Callable[[bytes], bool] | None:
    """Return a predicate for the patterns; None if one of them matches everything."""
    matches = _key_matcher(dict.fromkeys(patterns, READ_WRITE))
    return None if matches is None else lambda name: matches(name, 0)


def _shown(word: bytes) -> str:
    """Return a word for an error, unless it could be a password."""
    return "(not shown)" if word[:1] in _PASSWORD_SIGNS else ascii(word.decode("latin-1"))


def edited_line(name: bytes, line: bytes, rules: Iterable[bytes], commands: Commands) -> bytes:
    """Apply rules to a user's ACL line, which is empty for a new user. Raises RulesError."""
    return finish(editing_line(name, line, rules, commands))


def editing_line(
    name: bytes, line: bytes, rules: Iterable[bytes], commands: Commands
) -> Incremental[bytes]:
    """Do as `edited_line`, incrementally."""
    user, allowed, selectors = yield from _parsing(name, chain(line.split()[2:], rules), commands)
    parts = [b" ".join([b"user", name, *flags_of(user)])]
    limited = (key_rule(*each) for each in user.limited_patterns)
    for form, words in (
        (b"#%b", user.passwords), (b"%b", limited), (b"~%b", user.patterns),
        (b"&%b", user.channels), (b"%b", user.rules), (b"(%b)", selectors),
    ):  # fmt: skip
        for page in pages_of(words):
            parts.append(b" ".join([form % word for word in page]))
            yield len(page)
    unused = [*user, selectors]
    del user, allowed, selectors, words
    yield from freeing(unused)
    return b" ".join(parts)


def with_passwords(line: bytes, rules: Iterable[bytes]) -> bytes:
    """Return a user's line with other passwords: `#digest` rules, or `nopass`."""
    words = [word for word in line.split() if not word.startswith((b"#", b"nopass"))]
    return b" ".join([*words[:3], *rules, *words[3:]])


def described(user: User) -> bytes:
    """Return a user as a line of a list."""
    return b" ".join(
        (
            b"user",
            user.name,
            *flags_of(user),
            *(b"#" + password for password in user.passwords),
            *user.permissions,
        )
    )


def flags_of(user: User) -> list[bytes]:
    """Return the flags of a user, as ACL GETUSER shows them."""
    flags = [b"on" if user.is_on else b"off"]
    return [*flags, b"nopass"] if user.needs_no_password else flags


class PatternIndex:
    """Finds the patterns of a user that match a name, without compiling or trying them all.

    It takes the access that each pattern gives. Patterns contain no spaces.
    It does nothing before its first use, since a cluster may have thousands of users.
    """

    def __init__(self, patterns: Mapping[bytes, int]) -> None:
        self._patterns = patterns
        self._lengths: list[int] | None = None  # of the literal starts
        self._general: dict[bytes, list[bytes]] = {}  # by literal start
        self._compiled: dict[bytes, Callable[[bytes], bool]] = {}

    def gives(self, name: bytes, needed: int) -> bool:
        """Return whether one pattern matches a name, and gives all the access that is needed."""
        lengths = self._index() if self._lengths is None else self._lengths
        special = _SPECIAL.search(name)
        if special is None and self._allows(name, needed):
            return True
        end = len(name) if special is None else special.start()
        for length in lengths[: bisect_right(lengths, end)]:
            start = name[:length]
            if self._allows(start + b"*", needed):
                return True
            for pattern in self._general.get(start, ()):
                if self._allows(pattern, needed) and self._matcher(pattern)(name):
                    return True
        return False

    def _allows(self, pattern: bytes, needed: int) -> bool:
        access = self._patterns.get(pattern)
        return access is not None and access & needed == needed

    def _matcher(self, pattern: bytes) -> Callable[[bytes], bool]:
        if pattern not in self._compiled:
            self._compiled[pattern] = compile_pattern(pattern)
        return self._compiled[pattern]

    def _index(self) -> list[int]:
        for pattern, start in _GENERAL.findall(b" %b " % b" ".join(self._patterns)):
            self._general.setdefault(start, []).append(pattern)
        prefix_lengths = {length - 1 for length in {*map(len, self._patterns)}}
        self._lengths = sorted(prefix_lengths.union(map(len, self._general)))
        return self._lengths


class ListedUsers(Mapping[bytes, User]):
    """The users of `lines`, which has the line of ACL LIST for each name.

    They are parsed at their first use: parsing thousands at once would stall a shard.
    """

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
