"""The classes of keyspace events, by their letters in `notify-keyspace-events`."""

from typing import Final

ALL_CLASSES: Final = "g$lshzxetd"
"""The classes of the letter A. As in Redis, they exclude new keys."""
CLASS_LETTERS: Final = f"A{ALL_CLASSES}n"


def canonical_classes(classes: str) -> str:
    """Return the letters in the order in which Redis shows them."""
    named = "".join(letter for letter in ALL_CLASSES if letter in classes)
    events = "A" if "A" in classes or named == ALL_CLASSES else named
    return events + "".join(letter for letter in "nKE" if letter in classes)
