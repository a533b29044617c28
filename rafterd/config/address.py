"""The former place of `Address`."""

from rafterd.library import address

Address = address.Address
