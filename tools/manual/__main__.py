"""`python -m tools.manual` regenerates the reference pages and the sample configuration."""

from tools.manual.generated import FILES, text_of
from tools.manual.markup import ROOT

if __name__ == "__main__":
    for name in FILES:
        (ROOT / name).write_text(text_of(name), "utf-8")
