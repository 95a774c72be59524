# Alert rules for Prometheus. Adjust the durations to your site. Tests: promtool test rules alerts-test.yml
groups:
  - name: lockstep
    rules:
      # Covers the targets of jobs named lockstep*, and any other target that has exported Lockstep's metrics in the last day.
      - alert: LockstepDown
        expr: up{job=~"lockstep.*"} == 0 or (up == 0 and on (job, instance) last_over_time(lockstep_healthy[1d]))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The server at {{ $labels.instance }} does not respond. Check its host, its service and its log.'

      - alert: LockstepDiskFailed
        expr: lockstep_healthy == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has a failed disk, lacks a copy of a quorum, or cannot serve clients. /healthz shows the cause.'

      - alert: LockstepRequestsFail
        expr: rate(lockstep_failed_requests_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Requests to {{ $labels.export }} on {{ $labels.instance }} are failing. Check the disk and the log.'

      # The two rules about primaries need all nodes to be scraped, and pair names that are unique.
      - alert: LockstepPairWithoutPrimary
        expr: |
          group by (pair) (last_over_time(lockstep_pair_role[1h]))
          unless group by (pair) (lockstep_pair_role{role="primary"} unless on (job, instance) lockstep_healthy == 0)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The pair {{ $labels.pair }} has no working primary. Run `lockstep colo status` on both hosts.'

      - alert: LockstepPairSplitBrain
        expr: |
          count by (pair) (lockstep_pair_role{role="primary"}) > 1
          or group by (pair) (lockstep_pair_connection{connection="split-brain"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The pair {{ $labels.pair }} is in split brain. Run `lockstep colo status` on both hosts.'

      - alert: LockstepPairNotInSync
        expr: lockstep_pair_in_sync == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'A disk of {{ $labels.pair }} is not up to date. Run `lockstep colo status` on {{ $labels.instance }}.'

      - alert: LockstepMemberNotInSync
        expr: lockstep_pair_member_state{state=~"disconnected|syncing"} and on (job, instance, pair) lockstep_pair_role{role="primary"}
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The member {{ $labels.member }} of {{ $labels.pair }} is {{ $labels.state }}. Run `lockstep colo status` on {{ $labels.instance }}.'

      - alert: LockstepCopiesDiffer
        expr: lockstep_pair_verification_differing_bytes > 0 or lockstep_pair_scrub_differing_bytes > 0
        labels: {severity: critical}
        annotations:
          summary: 'The copies of {{ $labels.pair }} differ. `lockstep colo verify` lists the ranges, and `--repair` corrects them.'

      - alert: LockstepQuorumDamaged
        expr: lockstep_quorum_scrub_differing_bytes > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'A quorum on {{ $labels.instance }} has damage that is not repaired. `lockstep quorum status` shows the remedy.'

      - alert: LockstepScrubOverdue
        expr: lockstep_quorum_scrub_overdue == 1 or lockstep_pair_scrub_overdue == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: 'The scrub of {{ or $labels.pair "a quorum" }} on {{ $labels.instance }} is overdue. Check the status and the log, or raise --scrub-rate.'

      - alert: LockstepArbiterUnavailable
        expr: lockstep_pair_arbiter{arbiter="unavailable"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot reach the arbiter of {{ $labels.pair }}, so automatic failover is not possible. Check etcd.'

      - alert: LockstepPairHoldsWrites
        expr: lockstep_pair_holds_writes == 1
        labels: {severity: critical}
        annotations:
          summary: 'Writes to {{ $labels.pair }} are suspended. Run `lockstep colo status` on {{ $labels.instance }}.'

      - alert: LockstepPairBuffersFill
        expr: lockstep_pair_buffer_use_bytes / lockstep_pair_buffer_use_limit_bytes > 0.8
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: 'The checkpoint buffers of {{ $labels.pair }} are over 80 % full. `lockstep colo checkpoint` empties them.'

      - alert: LockstepVmUnprotected
        expr: max by (pair) (lockstep_vm_fault_tolerant) == 0 unless on (pair) lockstep_vm_state{state="shut-off"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The guest {{ $labels.pair }} would not survive the loss of its host. Run `lockstep vm status` on the primary.'

      - alert: LockstepHubDamaged
        expr: lockstep_hub_damaged_files > 0
        labels: {severity: critical}
        annotations:
          summary: 'The replica of {{ $labels.machine }} has damaged files. `lockstep hub verify` lists them.'

      - alert: LockstepHubHistoryShortened
        expr: increase(lockstep_hub_points_deleted_early[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Recovery points of {{ $labels.machine }} were deleted for lack of space. `lockstep hub status` shows the cause.'

      - alert: LockstepHubKeptPoint
        expr: lockstep_hub_kept_points > 0
        labels: {severity: warning}
        annotations:
          summary: 'The disks of {{ $labels.machine }} may have been changed without their agent, or a failback has replaced unreplicated writes. Follow `lockstep hub status` before the earlier recovery point expires, or a full hub deletes it. `lockstep hub points --json` marks it as kept.'

      - alert: LockstepHubAwaitsConsent
        expr: lockstep_hub_agents_awaiting_consent > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'An agent of {{ $labels.machine }} lacks the current token and is not replicated. `lockstep hub status` shows the choices, including `lockstep hub accept`.'

      - alert: LockstepHubBehind
        expr: lockstep_hub_lag_seconds > (lockstep_hub_max_lag_seconds or lockstep_hub_lag_seconds * 0 + 60) or lockstep_hub_connected == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Replication of {{ $labels.machine }} is lagging or disconnected. `lockstep hub status` shows the cause.'

  # Every host reports the whole cluster. An alert about a volume fires only if no host sees it in a better state.
  - name: lockstep-cluster
    rules:
      - alert: LockstepClusterUnavailable
        expr: lockstep_cluster_available == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot use etcd, so nothing fails over or is rebuilt there. Run `lockstep cluster status`.'

      - alert: LockstepEtcdDegraded
        expr: max by (cluster_id) (lockstep_cluster_etcd_members_online) < max by (cluster_id) (lockstep_cluster_etcd_members)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'A member of etcd does not respond. `lockstep cluster status` names it.'

      - alert: LockstepEtcdFilling
        expr: max by (cluster_id) (lockstep_cluster_etcd_size_bytes / (lockstep_cluster_etcd_quota_bytes > 0)) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The database of etcd has reached 80 % of its quota. `lockstep cluster status` shows the remedy.'

      - alert: LockstepClusterHostOffline
        expr: max by (cluster_id, host) (lockstep_cluster_host_online) == 0 and on (cluster_id, host) lockstep_cluster_host_mode{mode="active"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The host {{ $labels.host }} is offline. Start it, or run `lockstep cluster remove`.'

      - alert: LockstepVolumeUnavailable
        expr: |
          group by (cluster_id, volume) (lockstep_cluster_volume_health{health="unavailable"})
          unless group by (cluster_id, volume) (lockstep_cluster_volume_health{health!="unavailable"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The volume {{ $labels.volume }} does not accept writes. `lockstep volume status` shows the cause.'

      - alert: LockstepVolumeDegraded
        expr: max by (cluster_id, volume) (lockstep_cluster_volume_in_sync) < max by (cluster_id, volume) (lockstep_cluster_volume_replicas)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The volume {{ $labels.volume }} has only {{ $value }} replicas in sync. `lockstep volume status` shows the rebuild, or what prevents it.'

      - alert: LockstepReplicasDiffer
        expr: max by (cluster_id, volume) (lockstep_cluster_volume_scrub_differing_bytes) > 0
        labels: {severity: critical}
        annotations:
          summary: 'The replicas of {{ $labels.volume }} differ, and the scrub has not repaired that. `lockstep volume status` shows the remedy.'

      - alert: LockstepBlocksLost
        expr: max by (cluster_id, volume) (lockstep_cluster_volume_integrity_lost_bytes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The volume {{ $labels.volume }} has lost {{ $value }} bytes. `lockstep volume status` shows the ranges, and where to get them.'

      - alert: LockstepDriveFailing
        expr: max by (cluster_id, host) (lockstep_cluster_host_drive_failing) == 1
        labels: {severity: warning}
        annotations:
          summary: 'A drive of {{ $labels.host }} keeps damaging blocks, and `lockstep cluster status` names it. Check or replace it, and then run `lockstep cluster resume {{ $labels.host }}`.'

      - alert: LockstepDriveUnusable
        expr: group by (cluster_id, host, drive) (lockstep_cluster_drive_state{state!~"ok|full"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The drive {{ $labels.drive }} of {{ $labels.host }} is missing, hangs or has failed. `lockstep cluster status` shows the remedy.'

      # LockstepPoolFilling covers a host with one drive.
      - alert: LockstepDriveFilling
        expr: |
          min by (cluster_id, host, drive) (lockstep_cluster_drive_free_bytes / lockstep_cluster_drive_total_bytes < 0.1)
          and on (cluster_id, host) count by (cluster_id, host, instance) (lockstep_cluster_drive_total_bytes) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The drive {{ $labels.drive }} of {{ $labels.host }} has under 10 % free. Add space, or move replicas with `lockstep volume move`.'

      - alert: LockstepPoolFilling
        expr: |
          min by (cluster_id, host) (lockstep_cluster_host_free_bytes / lockstep_cluster_host_capacity_bytes < 0.1 and lockstep_cluster_host_online == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The free space in the pool of {{ $labels.host }} is under 10 % of its capacity. Add space, or move replicas with `lockstep volume move`.'

      - alert: LockstepGuestFailed
        expr: group by (cluster_id, guest) (lockstep_cluster_guest_state{state!~"running|stopped|migrating"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The guest {{ $labels.guest }} is not in its requested state. `lockstep cluster status` shows the cause.'
