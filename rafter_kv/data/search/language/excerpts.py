"""The options HIGHLIGHT and SUMMARIZE of FT.SEARCH."""

from __future__ import annotations

from rafter_kv.data.search.language.arguments import Reader


def _fields(reader: Reader) -> frozenset[bytes]:
    names = reader.counted("FIELDS") if reader.accept(b"FIELDS") else ()
    return frozenset(name.removeprefix(b"@") for name in names)


class Highlight:
    """[FIELDS count name ...] [TAGS open close]. Without `fields`, it applies to all."""

    def __init__(self, reader: Reader) -> None:
        self.fields = _fields(reader)
        self.opening, self.closing = b"<b>", b"</b>"
        if reader.accept(b"TAGS"):
            self.opening, self.closing = reader.word("TAGS"), reader.word("TAGS")


class Summarize:
    """[FIELDS count name ...] [FRAGS count] [LEN words] [SEPARATOR text]."""

    def __init__(self, reader: Reader) -> None:
        self.fields = _fields(reader)
        self.fragments, self.words, self.separator = 3, 20, b"... "
        while option := reader.accept(b"FRAGS", b"LEN", b"SEPARATOR"):
            if option == b"FRAGS":
                self.fragments = reader.count("FRAGS")
            elif option == b"LEN":
                self.words = reader.count("LEN")
            else:
                self.separator = reader.word("SEPARATOR")
