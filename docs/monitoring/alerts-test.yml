# Unit tests of alerts.yml: promtool test rules alerts-test.yml
# Each series has one sample per minute. Every check lists all alerts that are firing.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: the primary dies, and the secondary is promoted five minutes later
    interval: 1m
    input_series:
      - {series: 'up{job="storage", instance="a"}', values: 1 1 0x10}
      - {series: 'lockstep_healthy{job="storage", instance="a"}', values: 1 1 stale}
      - {series: 'lockstep_pair_role{job="storage", instance="a", pair="vm1", role="primary"}', values: 1 1 stale}
      - {series: 'lockstep_pair_role{job="storage", instance="b", pair="vm1", role="secondary"}', values: 1x6 stale}
      - {series: 'lockstep_pair_role{job="storage", instance="b", pair="vm1", role="primary"}', values: _x7 1x5}
      - {series: 'up{job="web", instance="c"}', values: 0x12}
    promql_expr_test:
      - {eval_time: 1m, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: []}
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepDown"}', value: 1}
          - {labels: '{alertname="LockstepPairWithoutPrimary"}', value: 1}
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepDown"}', value: 1}

  - name: both nodes die, and a server never starts
    interval: 1m
    input_series:
      - {series: 'lockstep_pair_role{instance="a", pair="vm1", role="primary"}', values: 1 1 stale}
      - {series: 'up{job="lockstep", instance="c"}', values: 0x10}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepDown"}', value: 1}
          - {labels: '{alertname="LockstepPairWithoutPrimary"}', value: 1}

  - name: the disk of the primary fails
    interval: 1m
    input_series:
      - {series: 'lockstep_healthy{instance="a"}', values: 1 0x5}
      - {series: 'lockstep_failed_requests_total{instance="a", export="vm1"}', values: 0+3x6}
      - {series: 'lockstep_pair_role{instance="a", pair="vm1", role="primary"}', values: 1x6}
    promql_expr_test:
      - eval_time: 5m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepDiskFailed"}', value: 1}
          - {labels: '{alertname="LockstepRequestsFail"}', value: 1}
          - {labels: '{alertname="LockstepPairWithoutPrimary"}', value: 1}

  - name: replication is fine for a minute, and then in trouble
    interval: 1m
    input_series:
      - {series: 'lockstep_pair_role{instance="a", pair="vm1", role="primary"}', values: 1x10}
      - {series: 'lockstep_pair_role{instance="b", pair="vm1", role="primary"}', values: _ _ 1x8}
      - {series: 'lockstep_pair_connection{instance="c", pair="vm4", connection="split-brain"}', values: _ _ 1x8}
      - {series: 'lockstep_pair_arbiter{instance="a", pair="vm1", arbiter="unavailable"}', values: _ _ 1x8}
      - {series: 'lockstep_pair_in_sync{instance="a", pair="vm1"}', values: 1 1 0x8}
      - {series: 'lockstep_pair_holds_writes{instance="a", pair="vm1"}', values: 0 0 1x8}
      - {series: 'lockstep_pair_buffer_use_bytes{instance="a", pair="vm1"}', values: 10 10 90x8}
      - {series: 'lockstep_pair_buffer_use_limit_bytes{instance="a", pair="vm1"}', values: 100x10}
      - {series: 'lockstep_vm_fault_tolerant{instance="a", pair="vm1"}', values: 1 1 0x8}
      - {series: 'lockstep_vm_fault_tolerant{instance="c", pair="vm4"}', values: 0x10}
      - {series: 'lockstep_vm_state{instance="c", pair="vm4", state="shut-off"}', values: 1x10}
      - {series: 'lockstep_hub_lag_seconds{machine="vm2"}', values: 1 1 90x8}
      - {series: 'lockstep_hub_damaged_files{machine="vm2"}', values: 0 0 1x8}
      - {series: 'lockstep_hub_points_deleted_early{machine="vm2"}', values: 0 0 3x8}
      - {series: 'lockstep_hub_kept_points{machine="vm2"}', values: 0 0 1x8}
      - {series: 'lockstep_hub_kept_points{machine="vm3"}', values: 0x10}
      - {series: 'lockstep_hub_agents_awaiting_consent{machine="vm3"}', values: 0 0 1x8}
      - {series: 'lockstep_hub_connected{machine="vm3"}', values: 1 1 0x8}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepPairSplitBrain"}', value: 2}
          - {labels: '{alertname="LockstepArbiterUnavailable"}', value: 1}
          - {labels: '{alertname="LockstepPairNotInSync"}', value: 1}
          - {labels: '{alertname="LockstepPairHoldsWrites"}', value: 1}
          - {labels: '{alertname="LockstepPairBuffersFill"}', value: 1}
          - {labels: '{alertname="LockstepVmUnprotected"}', value: 1}
          - {labels: '{alertname="LockstepHubDamaged"}', value: 1}
          - {labels: '{alertname="LockstepHubHistoryShortened"}', value: 1}
          - {labels: '{alertname="LockstepHubKeptPoint"}', value: 1}
          - {labels: '{alertname="LockstepHubAwaitsConsent"}', value: 1}
          - {labels: '{alertname="LockstepHubBehind"}', value: 2}

  - name: a member is lost, and verification later finds a difference
    interval: 1m
    input_series:
      - {series: 'lockstep_pair_role{instance="a", pair="vm1", role="primary"}', values: 1x10}
      - {series: 'lockstep_pair_member_state{instance="a", pair="vm1", member="c", state="disconnected"}', values: 1x4 stale}
      - {series: 'lockstep_pair_member_state{instance="a", pair="vm1", member="c", state="in-sync"}', values: _x5 1x5}
      - {series: 'lockstep_pair_verification_differing_bytes{instance="a", pair="vm1"}', values: 0x7 4096x3}
    promql_expr_test:
      - {eval_time: 1m, expr: *firing, exp_samples: []}
      - {eval_time: 4m, expr: *firing, exp_samples: [{labels: '{alertname="LockstepMemberNotInSync"}', value: 1}]}
      - {eval_time: 9m, expr: *firing, exp_samples: [{labels: '{alertname="LockstepCopiesDiffer"}', value: 1}]}

  - name: scrubs leave damage, and then do not complete
    interval: 1m
    input_series:
      - {series: 'lockstep_quorum_scrub_differing_bytes{instance="a", node="q"}', values: 4096x9 0x70}
      - {series: 'lockstep_pair_scrub_differing_bytes{instance="a", pair="vm1"}', values: 4096x9 0x70}
      - {series: 'lockstep_quorum_scrub_overdue{instance="a", node="q"}', values: 0x9 1x70}
      - {series: 'lockstep_pair_scrub_overdue{instance="a", pair="vm1"}', values: 0x9 1x70}
    promql_expr_test:
      - eval_time: 8m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepQuorumDamaged"}', value: 1}
          - {labels: '{alertname="LockstepCopiesDiffer"}', value: 1}
      - {eval_time: 75m, expr: *firing, exp_samples: [{labels: '{alertname="LockstepScrubOverdue"}', value: 2}]}

  - name: a host of a cluster is cut off, and another is drained and off
    interval: 1m
    input_series:
      - {series: 'lockstep_cluster_available{instance="a"}', values: 1x20}
      - {series: 'lockstep_cluster_available{instance="b"}', values: 0x20}
      - {series: 'lockstep_cluster_host_online{instance="a", host="c"}', values: 0x20}
      - {series: 'lockstep_cluster_host_mode{instance="a", host="c", mode="drained"}', values: 1x20}
      - {series: 'lockstep_cluster_host_free_bytes{instance="a", host="c"}', values: 0x20}
      - {series: 'lockstep_cluster_host_capacity_bytes{instance="a", host="c"}', values: 100x20}
      - {series: 'lockstep_cluster_volume_health{instance="a", volume="vm1", health="degraded"}', values: 1x20}
      - {series: 'lockstep_cluster_volume_health{instance="b", volume="vm1", health="unavailable"}', values: 1x20}
      - {series: 'lockstep_cluster_volume_in_sync{instance="a", volume="vm1"}', values: 2x20}
      - {series: 'lockstep_cluster_volume_integrity_lost_bytes{instance="a", volume="vm1"}', values: 4096x20}
      - {series: 'lockstep_cluster_host_drive_failing{instance="a", host="a"}', values: 1x20}
      - {series: 'lockstep_cluster_volume_scrub_differing_bytes{instance="a", volume="vm1"}', values: 4096x20}
      - {series: 'lockstep_cluster_volume_replicas{instance="a", volume="vm1"}', values: 3x20}
      - {series: 'lockstep_cluster_guest_state{instance="a", guest="vm1", state="running"}', values: 1x20}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepClusterUnavailable"}', value: 1}
          - {labels: '{alertname="LockstepVolumeDegraded"}', value: 1}
          - {labels: '{alertname="LockstepReplicasDiffer"}', value: 1}
          - {labels: '{alertname="LockstepBlocksLost"}', value: 1}
          - {labels: '{alertname="LockstepDriveFailing"}', value: 1}

  - name: a cluster has lost a host and with it a volume and a guest, and a pool is nearly full
    interval: 1m
    input_series:
      - {series: 'lockstep_cluster_host_online{instance="a", host="a"}', values: 1x10}
      - {series: 'lockstep_cluster_host_free_bytes{instance="a", host="a"}', values: 5x10}
      - {series: 'lockstep_cluster_host_capacity_bytes{instance="a", host="a"}', values: 100x10}
      - {series: 'lockstep_cluster_host_online{instance="a", host="b"}', values: 0x10}
      - {series: 'lockstep_cluster_host_mode{instance="a", host="b", mode="active"}', values: 1x10}
      - {series: 'lockstep_cluster_volume_health{instance="a", volume="vm1", health="unavailable"}', values: 1x10}
      - {series: 'lockstep_cluster_guest_state{instance="a", guest="vm1", state="starting"}', values: 1x10}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepClusterHostOffline"}', value: 1}
          - {labels: '{alertname="LockstepVolumeUnavailable"}', value: 1}
          - {labels: '{alertname="LockstepPoolFilling"}', value: 1}
          - {labels: '{alertname="LockstepGuestFailed"}', value: 1}

  - name: one drive of a host is missing, and another is nearly full
    interval: 1m
    input_series:
      - {series: 'lockstep_cluster_drive_state{instance="a", host="a", drive="/d1", state="missing"}', values: 1x10}
      - {series: 'lockstep_cluster_drive_state{instance="a", host="a", drive="/d2", state="ok"}', values: 1x10}
      - {series: 'lockstep_cluster_drive_free_bytes{instance="a", host="a", drive="/d1"}', values: 0x10}
      - {series: 'lockstep_cluster_drive_total_bytes{instance="a", host="a", drive="/d1"}', values: 0x10}
      - {series: 'lockstep_cluster_drive_free_bytes{instance="a", host="a", drive="/d2"}', values: 5x10}
      - {series: 'lockstep_cluster_drive_total_bytes{instance="a", host="a", drive="/d2"}', values: 100x10}
      - {series: 'lockstep_cluster_drive_free_bytes{instance="a", host="b", drive="/d1"}', values: 5x10}
      - {series: 'lockstep_cluster_drive_total_bytes{instance="a", host="b", drive="/d1"}', values: 100x10}
    promql_expr_test:
      - eval_time: 10m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepDriveUnusable"}', value: 1}
          - {labels: '{alertname="LockstepDriveFilling"}', value: 1}

  - name: etcd has lost a member, and its database is nearly full
    interval: 1m
    input_series:
      - {series: 'lockstep_cluster_etcd_members{instance="a"}', values: 3x20}
      - {series: 'lockstep_cluster_etcd_members_online{instance="a"}', values: 2x20}
      - {series: 'lockstep_cluster_etcd_size_bytes{instance="a"}', values: 90x20}
      - {series: 'lockstep_cluster_etcd_quota_bytes{instance="a"}', values: 100x20}
    promql_expr_test:
      - eval_time: 20m
        expr: *firing
        exp_samples:
          - {labels: '{alertname="LockstepEtcdDegraded"}', value: 1}
          - {labels: '{alertname="LockstepEtcdFilling"}', value: 1}
