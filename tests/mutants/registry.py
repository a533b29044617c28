"""All mutants there are."""

from __future__ import annotations

from tests.mutants import (
    patches_divergence,
    patches_elections,
    patches_feeds,
    patches_log,
    patches_members,
    patches_migrations,
    patches_moves,
    patches_order,
    patches_overload,
    patches_reads,
    patches_replacing,
    patches_scripts,
    patches_sleep,
    patches_storage,
    patches_transactions,
)
from tests.mutants.mutant import Mutant

MODULES = (
    patches_divergence,
    patches_elections,
    patches_log,
    patches_storage,
    patches_reads,
    patches_replacing,
    patches_sleep,
    patches_members,
    patches_migrations,
    patches_moves,
    patches_order,
    patches_overload,
    patches_transactions,
    patches_scripts,
    patches_feeds,
)
MUTANTS: dict[str, Mutant] = {
    mutant.name: mutant for module in MODULES for mutant in module.MUTANTS
}
