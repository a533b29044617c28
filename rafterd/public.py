"""What programs import from `rafterd`; docs/library.md explains it.

`X as X` tells type checkers that a name is to be seen.
"""

# ruff: noqa: PLC0414

from rafterd.host.events import GroupStopped as GroupStopped
from rafterd.host.events import LeaderChanged as LeaderChanged
from rafterd.host.events import MembershipChanged as MembershipChanged
from rafterd.host.events import SnapshotTaken as SnapshotTaken
from rafterd.library.config import NodeConfig as NodeConfig
from rafterd.library.config import Tls as Tls
from rafterd.library.errors import GroupError as GroupError
from rafterd.library.errors import GroupFailed as GroupFailed
from rafterd.library.errors import NodeClosed as NodeClosed
from rafterd.library.errors import NotExecuted as NotExecuted
from rafterd.library.errors import OutcomeUnknown as OutcomeUnknown
from rafterd.library.events import Event as Event
from rafterd.library.events import EventsLost as EventsLost
from rafterd.library.events import PeerDown as PeerDown
from rafterd.library.events import PeerUp as PeerUp
from rafterd.library.export import read_export as read_export
from rafterd.library.group import Group as Group
from rafterd.library.group import SnapshotInfo as SnapshotInfo
from rafterd.library.machine import Capture as Capture
from rafterd.library.machine import DurableMachine as DurableMachine
from rafterd.library.machine import Machine as Machine
from rafterd.library.machine import Result as Result
from rafterd.library.node import Node as Node
from rafterd.library.sync import SyncGroup as SyncGroup
from rafterd.library.sync import SyncNode as SyncNode
