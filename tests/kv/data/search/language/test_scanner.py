import random

from rafter_kv.data.search.language import query_parser
from rafter_kv.data.search.language.scanner import Scanner, Token

PIECES = [
    *"-~@:|*%[]{}'\"=>,.w3 \t\v\\", "=>", " " * 12, "@a:", "'a'", '"a"', "[1]", "{a}", "%a%",
    "IsMissing(@a)", "=>[a]", "=>{a}", "-3", "w'a'", "'a'}", "ismissing(@a)",
]  # fmt: skip


def test_the_first_byte_rules_out_no_token_that_comes_next() -> None:
    draw = random.Random(1)
    tokens = [each for each in vars(query_parser).values() if isinstance(each, Token)]
    unseen = {*tokens}
    for _ in range(6000):
        text = "".join(draw.choices(PIECES, k=draw.randrange(4))).encode()
        scanner = Scanner(text)
        assert scanner.after_spaces() == len(text) - len(text.lstrip())
        for token in tokens:
            if token.match(text, 0):
                assert scanner.sees(token), text
                unseen.discard(token)
    assert tokens
    assert not unseen
