---
# Rules for Prometheus (`rule_files`). Every metric in them is one that the nodes have: a test sees to it.
# The hints of `appliance status` and `appliance explain` say more than any alert can.
groups:
  - name: pg-appliance
    rules:
      - alert: ApplianceNoPrimary
        expr: sum by (scope) (appliance_primary) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: nobody takes writes"
          description: "`appliance explain` says who could take over and what is missing."
      - alert: ApplianceTwoPrimaries
        expr: sum by (scope) (appliance_primary) > 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: more than one node says that it takes writes"
          description: "This must not happen; please report it with `appliance report` of every node."
      - alert: ApplianceNodeWithoutQuorum
        expr: appliance_quorum == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} has no contact with a majority"
          description: "Start the missing nodes, or mend the network. Of all nodes at once: no failover is possible."
      - alert: ApplianceCritical
        expr: appliance_problems{severity="critical"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }}: `appliance status` finds something critical"
          description: "It names each problem with a remedy."
      - alert: ApplianceDegraded
        expr: appliance_problems{severity="degraded"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: `appliance status` has found something wrong for ten minutes"
          description: "It names each problem with a remedy."
      - alert: ApplianceOneDiskOnly
        expr: max by (scope) (appliance_synchronous_members) == 0 and on (scope) sum by (scope)
          (appliance_members{role="data"}) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: commits wait for no standby"
          description: "What is acknowledged is on one disk. Expected with synchronous_mode off: silence it there."
      - alert: ApplianceStandbyLags
        expr: appliance_member_lag_bytes > 128 * 1024 * 1024
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} is {{ $value | humanize1024 }}B behind"
          description: "A slow disk or network, or a query that holds up its replay."
      - alert: ApplianceManyFailovers
        expr: changes(appliance_epoch[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the primary has changed more than three times in an hour"
          description: "`appliance history` has the reason of each."
      - alert: ApplianceDiskFillsUp
        expr: appliance_storage_free_bytes / appliance_storage_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: less than a tenth of the {{ $labels.directory }} disk is free"
          description: "Writes are refused before it is full. `appliance status` says which slots keep WAL."
      - alert: ApplianceDiskStalls
        expr: appliance_storage_stalled_seconds > 2
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.name }}: the {{ $labels.directory }} disk has not taken a write for {{ $value }} s"
          description: "See the kernel's log. A primary gives its lease up when another member could take over."
      - alert: AppliancePausedForLong
        expr: max by (scope) (patroni_is_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has been paused for an hour: no failover happens by itself"
          description: "`appliance resume`; the next time `appliance pause --for 30min` ends by itself."
      - alert: ApplianceWaitsForRestart
        expr: patroni_pending_restart == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }}: a setting has waited for a restart for a day"
          description: "`appliance restart --pending --rolling`"
      - alert: ApplianceCertificateExpires
        expr: appliance_raft_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: its certificate ends within two weeks, and was not renewed"
          description: "`appliance certs show` says why."
      - alert: ApplianceSlowJournal
        expr: rate(appliance_raft_fsync_seconds_sum[5m]) / rate(appliance_raft_fsync_seconds_count[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: a sync of the journal takes {{ $value | humanizeDuration }}"
          description: "Elections and changes wait for it; leases do not."
      - alert: ApplianceSlotKeepsMuch
        expr: appliance_slot_retained_bytes > on (scope, name) group_left 0.1 * min by (scope, name)
          (appliance_storage_size_bytes)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: slot {{ $labels.slot }} keeps {{ $value | humanize1024 }}B of WAL"
          description: "Start whoever reads through it, or drop it; `appliance status` says whose it is."
      - alert: ApplianceConfigurationDrift
        expr: appliance_config_drift > 0
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }} has settings of its own, which a failover leaves behind"
          description: "`appliance doctor` names them."
