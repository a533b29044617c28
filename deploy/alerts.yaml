# Prometheus alert rules. Name the scrape job `rafter`. See docs/guides/monitoring.md.
groups:
  - name: rafter
    rules:
      - alert: RafterNodeDown
        expr: up{job="rafter"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Prometheus cannot reach a node
          runbook: docs/guides/monitoring.md#rafternodedown
      - alert: RafterNodeSick
        expr: rafter_node_condition > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A node is stalled or much slower than its peers
          runbook: docs/guides/monitoring.md#rafternodesick
      - alert: RafterPeerPortClosed
        expr: rafter_peer_ports_closed > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A peer port of a running node cannot be reached
          runbook: docs/guides/monitoring.md#rafterpeerportclosed
      - alert: RafterNoLeader
        expr: rafter_raft_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A group has no leader
          runbook: docs/guides/monitoring.md#rafternoleader
      - alert: RafterReplicaMissing
        expr: rafter_groups_underreplicated > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A replica is missing, unreachable or being rebuilt
          runbook: docs/guides/monitoring.md#rafterreplicamissing
      - alert: RafterReplicaLagging
        expr: max without (group) (rafter_raft_apply_lag_seconds) > 5
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica applies its log late, so a failover would be slow
          runbook: docs/guides/monitoring.md#rafterreplicalagging
      - alert: RafterRedundancyLost
        expr: rafter_node_redundancy_lost + rafter_zone_redundancy_lost > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The cluster no longer survives the loss of a node or a zone
          runbook: docs/guides/monitoring.md#rafterredundancylost
      - alert: RafterDiskFull
        expr: rafter_wal_disk_full == 1
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: A disk is full
          runbook: docs/guides/monitoring.md#rafterdiskfull
      - alert: RafterClockWrong
        expr: rafter_clock_error_seconds > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The clock of a node differs from those of the others
          runbook: docs/guides/monitoring.md#rafterclockwrong
      - alert: RafterMemoryHigh
        # Only leaders evict, so evictions count for all nodes of the same cluster.
        expr: >-
          (rafter_memory_limit_ratio > 0.9)
          * on (job, instance) group_left (cluster, exported_cluster) rafter_node_info
          unless on (job, cluster, exported_cluster)
          (rate(rafter_evicted_keys_total[1h]) > 0)
          * on (job, instance) group_left (cluster, exported_cluster) rafter_node_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A node is near its memory limit
          runbook: docs/guides/monitoring.md#raftermemoryhigh
      - alert: RafterResidentMemoryHigh
        expr: >-
          sum without (shard) (
          rafter_memory_growth_bytes - 1.5 * rafter_memory_used_bytes
          - rafter_client_memory_bytes - 128 * 2^20
          ) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: A node takes much more memory than its data explains
          runbook: docs/guides/monitoring.md#rafterresidentmemoryhigh
      - alert: RafterBackupOld
        expr: time() - rafter_last_backup_timestamp_seconds > 90000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No backup has completed for 25 hours
          runbook: docs/guides/monitoring.md#rafterbackupold
      - alert: RafterCertificateExpiring
        expr: rafter_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A TLS certificate expires within 14 days
          runbook: docs/guides/monitoring.md#raftercertificateexpiring
      - alert: RafterArchiveLate
        expr: rafter_archive_late > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An archive has no recent restore point
          runbook: docs/guides/monitoring.md#rafterarchivelate
      - alert: RafterRestoreUnfinished
        expr: rafter_restore_unfinished > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: A restore is unfinished, and clients get -LOADING
          runbook: docs/guides/monitoring.md#rafterrestoreunfinished
      - alert: RafterDrillFailed
        expr: rafter_drill_failed > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: The last restore drill failed
          runbook: docs/guides/monitoring.md#rafterdrillfailed
      - alert: RafterDrillOld
        expr: time() - (rafter_last_drill_timestamp_seconds != 0) > 691200
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: No restore drill has passed for 8 days
          runbook: docs/guides/monitoring.md#rafterdrillold
      - alert: RafterRepairBlocked
        expr: rafter_repairs_blocked > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: A damaged replica cannot be rebuilt
          runbook: docs/guides/monitoring.md#rafterrepairblocked
      - alert: RafterIntegrityAlarm
        expr: rafter_integrity_alarms > 0
        for: 0m
        labels:
          severity: critical
        annotations:
          summary: Replicas differ and have no healthy majority
          runbook: docs/guides/monitoring.md#rafterintegrityalarm
      - alert: RafterShardRestarted
        expr: increase(rafter_shard_restarts_total[15m]) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: A shard process died
          runbook: docs/guides/monitoring.md#raftershardrestarted
      - alert: RafterSaturated
        # Each node has the same list of gateways.
        expr: avg_over_time(rafter_shard_saturated[5m]) > 0.5
          or max without (instance, pod) (avg_over_time(rafter_gateway_saturated[5m])) > 0.5
        for: 3m
        labels:
          severity: warning
        annotations:
          summary: A shard or a gateway has more work than it can do
          runbook: docs/guides/monitoring.md#raftersaturated
      - alert: RafterTimeouts
        expr: rate(rafter_timeouts_total[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Commands time out
          runbook: docs/guides/monitoring.md#raftertimeouts
