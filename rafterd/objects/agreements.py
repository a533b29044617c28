"""What a group has agreed on, and what its leader proposes next.

The log decides which version of a class is in force, with which layout, commands and code. The
leader proposes an *agreement* on what the programs of all members have. A replica whose program
differs in something that the log has used raises VersionError, which stops that replica alone.

Old logs have agreements with the rules of earlier releases, and are applied by those: 0.4.0 has no
`Rules`, those of 0.5.0 are not *verified*, and those of 0.6.0 do not *ignore results*. A leader
replaces them in a class before it proposes any call.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from rafterd.library.api.errors import ProgramRefused
from rafterd.objects.classes import Version, version_of
from rafterd.objects.fingerprints import TIMER, Fingerprint, conflicts
from rafterd.objects.offers import Offer, layout_hash, read_offers
from rafterd.objects.shapes import Added
from rafterd.objects.syntax import hashed

_MARK: Final = {"!rafter": "a release after 0.4.0"}
_RULES: Final = "!rules"
"""Both are entries of the stored layout, since 0.4.0 stops there and would skip a new field."""
_VERIFIED_MARK: Final = {"?rafter": "a release after 0.5.0"}
"""0.5.0 takes this for an attribute that it lacks, and stops."""
_IGNORING_MARK: Final = {"#rafter": "a release after 0.6.0"}


class VersionError(ProgramRefused):
    """A program cannot apply what its group has agreed on."""


class Rules(msgspec.Struct, frozen=True, omit_defaults=True):
    """The code of an agreement."""

    code: Fingerprint
    program: str
    """The hash of the last code that all members had."""
    used: int
    """The number of used commands when it was planned. After another, it is ignored."""
    is_verified: bool = False
    """Whether the outcomes of calls are hashed and compared, which is feature level 6."""
    ignores_results: bool = False
    """Whether an outcome is only whether the call has raised, which is feature level 7."""


class Agreement(NamedTuple):
    """An agreement as it is stored."""

    follows: int
    """The number of agreements before it. One that comes late is ignored."""
    version: int
    stored_layout: dict[str, str]
    commands: list[str]

    @property
    def layout(self) -> dict[str, str]:
        """The types of the attributes."""
        return {name: each for name, each in self.stored_layout.items() if name[:1] not in "!?#"}

    @property
    def rules(self) -> Rules | None:
        """None if the rules of 0.4.0 apply."""
        text = self.stored_layout.get(_RULES)
        return None if text is None else msgspec.json.decode(text, type=Rules)


def _code_of(version: Version, commands: Iterable[str]) -> Fingerprint:
    return {name: version.code[name] for name in version.parts(commands) if name in version.code}


class Terms:
    """The agreement in force, beside the versions in this program."""

    def __init__(self, cls: type) -> None:
        self.versions: dict[int, Version] = {}
        each: Version | None = version_of(cls)
        while each is not None:
            self.versions[each.number], each = each, each.previous
        self.harmless = frozenset(one for each in self.versions.values() for one in each.harmless)
        self.active: Version | None = None
        self.count = 0
        self.layout: dict[str, str] = {}
        self.added: Added = frozenset()
        """The fields of records that this program has beyond the layout."""
        self.rules: Rules | None = None
        self.is_verified = False
        self.ignores_results = False
        self.enabled: set[str] = set()
        self.used: set[str] = set()
        """The commands of this version that were called. They stay enabled."""

    # Applying ---------------------------------------------------------------------------------

    def current(self) -> Agreement:
        """Return an agreement that changes nothing."""
        number = self.active.number if self.active else 0
        return self._agreement(number, self.layout, self.enabled, self.rules)

    def is_late(self, agreement: Agreement) -> bool:
        """Tell whether an agreement was planned for an earlier state."""
        is_amendment = self.active is not None and self.active.number == agreement.version
        rules = agreement.rules if is_amendment else None
        return agreement.follows != self.count or bool(rules and rules.used != len(self.used))

    def version_for(self, agreement: Agreement) -> Version:
        """Return the class that an agreement names. Raises VersionError."""
        number, own = agreement.version, self.versions.get(agreement.version)
        if own is None:
            advice = "upgrade it" if number > max(self.versions) else "keep that as `previous`"
            raise VersionError(
                f"the group's data has version {number} of its class, and this program has "
                f"{sorted(self.versions)}: {advice}"
            )
        for name, text in agreement.layout.items():
            if name not in own.fields or own.fields[name].shape.added_since(text) is None:
                raise VersionError(
                    f"`{name}` is {text} in version {number} of the group's data, and "
                    f"{own.layout.get(name, 'absent')} in {own.name}: keep the old class, and "
                    f"declare the new one with @version({number + 1}, previous=...)"
                )
        return own

    def adopt(self, agreement: Agreement, used: Collection[str], count: int) -> None:
        """Put an agreement in force. Raises VersionError."""
        active = self.version_for(agreement)
        self._require(active, agreement.rules, used, agreement.commands)
        self.active, self.count, self.used = active, count, {*used}
        self.layout, self.rules = agreement.layout, agreement.rules
        self.is_verified = bool(self.rules and self.rules.is_verified)
        self.ignores_results = bool(self.rules and self.rules.ignores_results)
        self.enabled = {*agreement.commands, *used}
        shapes = ((active.fields[name].shape, text) for name, text in self.layout.items())
        self.added = frozenset(one for each, text in shapes for one in each.added_since(text) or ())

    def use(self, key: str) -> None:
        """Record the first call of a command. Raises VersionError."""
        assert self.active is not None, "it is enabled"
        self._require(self.active, self.rules, [key], self.enabled)
        self.used.add(key)

    def release(self) -> None:
        """Forget the code that the group has used, so that the next program may have any."""
        assert self.rules is not None, "they are verified"
        self.rules, self.used = replace(self.rules, code={}, program=""), set()
        self.count += 1

    def has_same_start(self, version: Version, rules: Rules) -> bool:
        """Tell whether the initial state and `upgrade` of a version are the agreed ones."""
        return not conflicts(version.start_parts, rules.code, version.code, self.harmless)

    def has_new_commands(self) -> bool:
        """Tell whether a command is enabled that the previous release lacks."""
        return bool(self.active and self.active.new_commands & self.enabled)

    def _require(
        self, version: Version, rules: Rules | None, keys: Collection[str], enabled: Iterable[str]
    ) -> None:
        """Check the code of `keys`. The error also names the edits that the log may meet later."""
        advice = f"keep the old class and add @version({version.number + 1}, previous=...)"
        if missing := sorted(key for key in keys if version.command(key) is None):
            raise VersionError(
                f"the group has executed `{missing[0].partition('#')[0]}`, which {version.name} "
                "lacks or has with other parameters: run a program that has it. To remove or "
                f"change a command, {advice}"
            )
        code = {TIMER: hashed()} | version.code
        if rules and conflicts(version.parts(keys), rules.code, code, self.harmless):
            edits = conflicts(version.parts([*keys, *enabled]), rules.code, code, self.harmless)
            names = ", ".join(f"`{each.rpartition(':')[0]}`" for each in edits)
            tokens = ", ".join(f'"{each}"' for each in edits)
            raise VersionError(
                f"{version.name} was edited in {names} since the group used it, so its log would "
                f"now give other results. To change the behavior, restore that code, {advice}. If "
                f"the edit changes no result, put @same_as({tokens}) on the class"
            )

    # Planning ---------------------------------------------------------------------------------

    def accepts(self, program: bytes) -> bool:
        """Tell whether a program has the version in force, and its enabled commands."""
        active, rules = self.active, self.rules
        offer = read_offers(program).get(active.number) if active else None
        if active is None or offer is None:
            return False
        is_own = offer.details.layout_hash == layout_hash(active.layout)
        if not (is_own or self._has_agreed_layout(offer)):
            return False
        known = {key for key in self.enabled if active.command(key)} if is_own else set()
        commands = {key for key in known if active.command_key(key) in offer.commands}
        if not self.enabled <= commands | {*offer.commands}:
            return False
        return not (rules and self._differs(active.parts(self.enabled), rules.code, offer))

    def plan_start(self, programs: list[dict[int, Offer]]) -> Agreement | None:
        """Plan the first agreement. A quorum suffices, but an absent member may lack a version."""
        running = [each for each in programs if each]
        plans = (self._plan_version(each, running) for each in sorted(self.versions))
        found = [each for each in plans if each]
        return found[-1 if len(running) == len(programs) else 0] if found else None

    def plan_current_rules(self) -> Agreement | None:
        """Plan the rules that a class needs before any call. No offers are needed.

        They replace those of an earlier release, and those that name no code: the rules of 0.4.0,
        and what `release` has left. The code of this program then counts. Otherwise an edited
        program could repeat the call after a kill, with another effect.
        """
        active, rules, commands = self.active, self.rules, self.enabled
        if active is None or active.is_ready_type:
            return None
        if self.ignores_results and rules and rules.code:
            return None
        if rules is None or not rules.code:
            commands = {*filter(active.command, commands)}
            rules = Rules(_code_of(active, commands), "", 0)
        rules = replace(rules, is_verified=True, ignores_results=True)
        return self._agreement(active.number, self.layout, commands, rules)

    def plan_upgrade(self, programs: list[dict[int, Offer]]) -> Agreement | None:
        """Plan the next version, if all members have it. An amendment brings the rules first."""
        assert self.active is not None, "the group has started"
        return self._plan_version(self.active.number + 1, programs) if self.rules else None

    def _plan_version(self, number: int, programs: list[dict[int, Offer]]) -> Agreement | None:
        own = self.versions.get(number)
        offers = [each[number] for each in programs if number in each]
        if own is None or not offers or len(offers) < len(programs):
            return None
        return self._plan_rules(own, offers, set(), set(), {})

    def plan_amendment(self, programs: list[dict[int, Offer]]) -> Agreement | None:
        """Plan a change of the commands, the layout or the rules within the version in force."""
        active, rules = self.active, self.rules
        assert active is not None, "the group has started"
        offers = [each[active.number] for each in programs if active.number in each]
        is_complete, planned = len(offers) == len(programs) > 0, None
        if is_complete:
            agreed = rules.code if rules else {}
            planned = self._plan_rules(active, offers, self.used, self.enabled, agreed)
        if planned is None:
            known = [*filter(self._has_agreed_layout, offers)]
            offered = [
                {
                    key
                    for key in each.commands
                    if not (rules and self._differs(active.parts([key]), rules.code, each))
                }
                for each in known
            ]
            commands = self.enabled.intersection(*offered) | self.used
            planned = self._agreement(active.number, self.layout, commands, rules)
        return None if planned == self.current() else planned

    def _plan_rules(
        self, own: Version, offers: list[Offer], used: set[str], enabled: set[str],
        agreed: Fingerprint,
    ) -> Agreement | None:  # fmt: skip
        """Plan what all members have, if they have this layout and the code that is in use."""
        details = [each.details for each in offers]
        if [each.layout_hash for each in details] != [layout_hash(own.layout)] * len(offers):
            return None
        is_held = any(each.is_held for each in offers)
        fixed = own.parts(used)
        if any(self._differs(fixed, own.code, each) for each in offers):
            return None
        commands = used | {
            key
            for key in {*own.commands, *enabled}.difference(own.new_commands if is_held else ())
            if all(
                own.command(key)
                and not {key, own.command_key(key)}.isdisjoint(each.commands)
                and not self._differs(own.parts([key]), own.code, each)
                for each in offers
            )
        }
        code = _code_of(own, commands) | {name: agreed[name] for name in fixed if name in agreed}
        is_uniform = all(each.code == own.code for each in details)
        program = own.code_hash if is_uniform else self.rules.program if self.rules else ""
        is_class = not own.is_ready_type
        rules = Rules(code, program, 0, is_verified=is_class, ignores_results=is_class)
        return self._agreement(own.number, own.layout, commands, rules)

    def _has_agreed_layout(self, offer: Offer) -> bool:
        found = offer.details.layout_hash if self.rules else offer.basic_hash
        return found == layout_hash(self.layout)

    def _differs(self, names: Iterable[str], code: Fingerprint, offer: Offer) -> bool:
        details = offer.details
        return bool(conflicts(names, code, details.code, {*self.harmless, *details.harmless}))

    def _agreement(
        self, number: int, layout: Mapping[str, str], commands: set[str], rules: Rules | None
    ) -> Agreement:
        stored = {**layout}
        if rules is not None:
            rules = replace(rules, used=len(self.used))
            stored |= _IGNORING_MARK if rules.ignores_results else {}
            stored |= _VERIFIED_MARK if rules.is_verified else {}
            stored |= _MARK | {_RULES: msgspec.json.encode(rules, order="sorted").decode()}
        return Agreement(self.count, number, stored, sorted(commands))
