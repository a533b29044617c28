"""What library nodes know about each other's disks and groups: see docs/internals/library.md."""
