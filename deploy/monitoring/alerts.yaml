# Written by deploy/monitoring/generate.py. What to do about each alert: docs/operations.md#alerts
groups:
- name: moot
  rules:
  - alert: MootNotScraped
    expr: up{job="moot"} == 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: '{{ $labels.instance }} gives no metrics'
      runbook: docs/operations.md#alerts
  - alert: MootNodeDown
    expr: max by (job) (moot_nodes_known - moot_nodes_alive) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'nodes that are not alive: {{ $value }}'
      runbook: docs/operations.md#alerts
  - alert: MootNoFailureTolerated
    expr: min by (job) (moot_failures_tolerated) == 0 and max by (job) (moot_nodes_known) > 2
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: the next failure of a node stops a shard
      runbook: docs/operations.md#alerts
  - alert: MootShardWithoutLeader
    expr: max by (job) (moot_shards_leaderless) > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: 'shards that take no commands: {{ $value }}'
      runbook: docs/operations.md#alerts
  - alert: MootShardHalted
    expr: moot_shards_halted > 0
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: 'replicas on {{ $labels.instance }} that do not apply: {{ $value }}'
      runbook: docs/operations.md#alerts
  - alert: MootReplicaBehind
    expr: max by (job, shard) (moot_shard_lag_entries) > 10000
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 'entries that a replica of shard {{ $labels.shard }} lacks: {{ $value }}'
      runbook: docs/operations.md#alerts
  - alert: MootAnswersSlow
    expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(moot_call_seconds_bucket[5m]))) > 0.5
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: 1 % of the clients of {{ $labels.instance }} wait {{ $value }} s or longer
      runbook: docs/operations.md#alerts
  - alert: MootDiskSlow
    expr: moot_fsync_seconds > 0.1
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: a sync of the disk of {{ $labels.instance }} takes {{ $value }} s
      runbook: docs/operations.md#alerts
  - alert: MootPacketsLost
    expr: rate(moot_peer_packets_resent_total[5m]) / rate(moot_peer_packets_total[5m]) > 0.03 and moot_peer_silence_seconds
      < 10
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.instance }} sends {{ $value | humanizePercentage }} of its packets to {{ $labels.peer }} again'
      runbook: docs/operations.md#alerts
  - alert: MootNodeStandsStill
    expr: increase(moot_event_loop_stalls_total[10m]) > 3
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.instance }} stood still again and again'
      runbook: docs/operations.md#alerts
  - alert: MootDiskFull
    expr: moot_disk_free_bytes < 2 * moot_disk_free_bytes_min
    for: 1m
    labels:
      severity: critical
    annotations:
      summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left, and will refuse commands'
      runbook: docs/operations.md#alerts
  - alert: MootMemoryLow
    expr: moot_memory_free_bytes < 268435456
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: the machine of {{ $labels.instance }} has {{ $value | humanize1024 }}B of memory left
      runbook: docs/operations.md#alerts
  - alert: MootClockWrong
    expr: min by (job, peer) (abs(moot_peer_clock_ahead_seconds)) > 0.5 and on (job) max by (job) (moot_nodes_known) > 2
    for: 2m
    labels:
      severity: warning
    annotations:
      summary: the clock of {{ $labels.peer }} is {{ $value }} s off
      runbook: docs/operations.md#alerts
  - alert: MootCodeFails
    expr: max by (job, space) (increase(moot_space_failures_total[10m])) > 0
    labels:
      severity: warning
    annotations:
      summary: the code of the space {{ $labels.space }} fails
      runbook: docs/operations.md#alerts
  - alert: MootFlowWaits
    expr: max by (job, space) (increase(moot_space_flow_failures_total[70m])) > 0
    labels:
      severity: warning
    annotations:
      summary: a flow of the space {{ $labels.space }} does not go on, because its code fails
      runbook: docs/operations.md#alerts
  - alert: MootWorkersBehind
    expr: max by (job, space) (moot_space_workers_behind_seconds) > 300
    labels:
      severity: warning
    annotations:
      summary: the workers of the space {{ $labels.space }} have not kept up for {{ $value | humanizeDuration }}
      runbook: docs/operations.md#alerts
  - alert: MootClientHoards
    expr: moot_client_streams_used_ratio > 0.5
    for: 5m
    labels:
      severity: warning
    annotations:
      summary: a user has {{ $value | humanizePercentage }} of the streams that it may open at {{ $labels.instance }}
      runbook: docs/operations.md#alerts
  - alert: MootSpaceExhausted
    expr: max by (job) (moot_spaces_exhausted) > 0
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: 'spaces that take no writes: {{ $value }}'
      runbook: docs/operations.md#alerts
  - alert: MootArchiveBehind
    expr: max by (job) (moot_archive_lag_seconds) > 60
    for: 1m
    labels:
      severity: warning
    annotations:
      summary: if the cluster is lost now, so are the last {{ $value }} s
      runbook: docs/operations.md#alerts
  - alert: MootCertificateExpires
    expr: moot_expiry_timestamp_seconds{what!="former_secrets"} - time() < 1209600
    labels:
      severity: warning
    annotations:
      summary: '{{ $labels.what }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}'
      runbook: docs/operations.md#alerts
