"""The public API of `rafterd`: see docs/guides/library.md.

`X as X` marks a name as exported for type checkers.
"""

# ruff: noqa: PLC0414

from rafterd.library.api.async_client import AsyncClientGroup as AsyncClientGroup
from rafterd.library.api.async_client import AsyncNodeClient as AsyncNodeClient
from rafterd.library.api.config import NodeConfig as NodeConfig
from rafterd.library.api.config import Tls as Tls
from rafterd.library.api.errors import GroupError as GroupError
from rafterd.library.api.errors import GroupFailed as GroupFailed
from rafterd.library.api.errors import NodeClosed as NodeClosed
from rafterd.library.api.errors import NotExecuted as NotExecuted
from rafterd.library.api.errors import OutcomeUnknown as OutcomeUnknown
from rafterd.library.api.events import Event as Event
from rafterd.library.api.events import EventsLost as EventsLost
from rafterd.library.api.events import PeerDown as PeerDown
from rafterd.library.api.events import PeerUp as PeerUp
from rafterd.library.api.events import ReplicasDiffer as ReplicasDiffer
from rafterd.library.api.group import Group as Group
from rafterd.library.api.group import SnapshotInfo as SnapshotInfo
from rafterd.library.api.integrity import Comparison as Comparison
from rafterd.library.api.machine import Capture as Capture
from rafterd.library.api.machine import DurableMachine as DurableMachine
from rafterd.library.api.machine import Machine as Machine
from rafterd.library.api.machine import PlanningMachine as PlanningMachine
from rafterd.library.api.machine import Result as Result
from rafterd.library.api.machine import TimedMachine as TimedMachine
from rafterd.library.api.node import Node as Node
from rafterd.library.api.offline import RecoveredGroup as RecoveredGroup
from rafterd.library.api.offline import import_group as import_group
from rafterd.library.api.offline import read_export as read_export
from rafterd.library.api.offline import recover_groups as recover_groups
from rafterd.library.api.socket_client import ClientGroup as ClientGroup
from rafterd.library.api.socket_client import NodeClient as NodeClient
from rafterd.library.api.status import GroupStatus as GroupStatus
from rafterd.library.api.status import StoredGroup as StoredGroup
from rafterd.library.api.sync import SyncGroup as SyncGroup
from rafterd.library.api.sync import SyncNode as SyncNode
from rafterd.multiraft.host.events import GroupStopped as GroupStopped
from rafterd.multiraft.host.events import LeaderChanged as LeaderChanged
from rafterd.multiraft.host.events import MembershipChanged as MembershipChanged
from rafterd.multiraft.host.events import SnapshotTaken as SnapshotTaken
