"""`python -m rafter_kv.cli` is rafter-cli."""

from rafter_kv.tools.cli.commands import main

if __name__ == "__main__":
    main()
