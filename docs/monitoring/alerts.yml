---
# Prometheus alert rules (`rule_files`). A test checks that the nodes export every metric used here.
# When an alert fires, run `appliance status` and `appliance explain` for details and suggested fixes.
# A rule on appliance_finding follows the cluster's own thresholds, exemptions and maintenance windows. A rule with the
# label `code` reports that finding in place of the general rule of its severity. Users route and silence alerts by
# name, so a rule keeps firing when its finding becomes critical.
groups:
  - name: pg-appliance
    rules:
      - alert: ApplianceNoPrimary
        expr: sum by (scope) (appliance_primary) == 0 unless on (scope) appliance_standby_cluster == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: no primary accepts writes"
          description: "Run `appliance explain` to see which standbys can be promoted and what prevents a failover."
      - alert: ApplianceTwoPrimaries
        expr: sum by (scope) (appliance_primary) > 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: possible split brain: several nodes report being the writable primary"
          description: "This must never happen. Please file a bug with the `appliance report` of every node."
      - alert: ApplianceNodeWithoutQuorum
        expr: appliance_quorum == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} has no contact with a Raft quorum"
          description: "Start the missing nodes or repair the network. If all nodes alert, failover is impossible."
      # The cluster's verdict. These two rules leave out the findings that another rule reports, and the outdated view
      # of a node that has lost the quorum which the others have.
      # A pending ApplianceNoPrimary does not count, because a primary that keeps crashing would restart their clocks.
      - alert: ApplianceCritical
        expr: max by (scope) (appliance_finding{severity="critical"}
          unless on (scope, code, member) appliance_application_finding
          unless on (scope, code) ALERTS{severity="critical", code!=""}
          unless on (scope, name) (appliance_quorum == 0 and on (scope) appliance_quorum == 1)) > 0
          unless on (scope) ALERTS{alertname="ApplianceNoPrimary", alertstate="firing"}
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: the cluster has a critical problem"
          description: "Run `appliance status` to see each problem and its suggested fix."
      - alert: ApplianceDegraded
        expr: max by (scope) (appliance_finding{severity="degraded"}
          unless on (scope, code, member) appliance_application_finding
          unless on (scope, code) ALERTS{severity=~"critical|warning", code!=""}
          unless on (scope, name) (appliance_quorum == 0 and on (scope) appliance_quorum == 1)) > 0
          unless on (scope) ALERTS{alertname="ApplianceNoPrimary", alertstate="firing"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the cluster has been degraded for ten minutes"
          description: "Run `appliance status` to see each problem and its suggested fix."
      # The applications' verdict. It does not page while the cluster pages for a cause that stops requests.
      - alert: ApplianceApplicationCritical
        expr: max by (scope) (appliance_application_health{state="critical"}) == 1
          unless on (scope) appliance_finding{severity="critical",
          code=~"sync.blocked|sync.checkpoint|storage.full|storage.stalled|database.unusable"}
          unless on (scope) ALERTS{alertname=~"ApplianceNoPrimary|ApplianceCitusGroupUnavailable", alertstate="firing"}
        for: 1m
        labels: {severity: critical, subject: application}
        annotations:
          summary: "{{ $labels.scope }}: the application is blocked or failing"
          description: "Run `appliance status` to see the database, and `appliance activity` to see its sessions."
      - alert: ApplianceApplicationDegraded
        expr: max by (scope, code, member) (appliance_application_finding{severity="degraded"}) > 0
          unless on (scope, code) ALERTS{alertname!="ApplianceApplicationDegraded"}
          unless on (scope) appliance_application_health{state="critical"} == 1
        for: 10m
        labels: {severity: warning, subject: application}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.code }} on {{ $labels.member }}"
          description: "Run `appliance status` to see each problem and its suggested fix."
      - alert: ApplianceApplicationHangs
        expr: max by (scope, code, member) (appliance_finding{code=~"locks.queue|transactions.failing"}) > 0
        for: 30s
        labels: {severity: warning, subject: application}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.code }} on {{ $labels.member }}"
          description: "Run `appliance activity` to see the cause, and the command that ends it."
      - alert: ApplianceSequenceNearLimit
        expr: max by (scope, code, member) (appliance_finding{code=~"sequence.near_limit|sequence.exhausted"}) > 0
        for: 15m
        labels: {severity: warning, subject: application}
        annotations:
          summary: "{{ $labels.scope }}: a sequence has reached activity.sequence_used"
          description: "Run `appliance status` to see the sequence. Plan the change to bigint."
      - alert: ApplianceMemberUnfit
        expr: appliance_faults > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} could not serve all of the data: {{ $labels.code }}"
          description: "Run `appliance doctor` to see the fault and its suggested fix."
      # Damage on the primary is critical, and pages after a minute. A standby has five minutes for its repair.
      - alert: ApplianceDamagedPages
        expr: appliance_damaged_pages > 0
          and on (scope) appliance_finding{code="data.damaged", severity="critical"}
          or appliance_damaged_pages > 0 and min_over_time(appliance_damaged_pages[4m]) > 0
        for: 1m
        labels: {severity: critical, code: data.damaged}
        annotations:
          summary: "{{ $labels.name }} has damaged pages: {{ $value }}"
          description: "Check the host's storage, then run `appliance repair`."
      - alert: ApplianceDamageRepeats
        expr: appliance_damage_repeats == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }} was damaged three times in 30 days, so its disk is probably failing"
          description: "Replace the disk, then run `appliance reinit MEMBER`. It is not repaired automatically."
      # This pages before the finding is critical, because a vacuum of a large table can take days.
      - alert: ApplianceWraparound
        expr: max by (scope, code) (appliance_finding{code="wraparound.near"}) > 0
          and on (scope) (appliance_xid_age > 1500000000 or appliance_multixact_age > 1500000000)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: transaction or multixact IDs are running out"
          description: "Run `appliance status` to see what holds them back."
      - alert: ApplianceOneDiskOnly
        expr: max by (scope) (appliance_synchronous_members) == 0 and on (scope) appliance_finding{code="sync.alone"}
          unless on (scope) appliance_standby_cluster == 1
        for: 5m
        labels: {severity: warning, code: sync.alone}
        annotations:
          summary: "{{ $labels.scope }}: the primary has no synchronous standby"
          description: "Acknowledged commits may be on one disk only. Run `appliance status` to see why."
      # A member in maintenance has no finding.
      - alert: ApplianceStandbyLags
        expr: max by (scope, member) (appliance_member_lag_bytes > 128 * 1024 * 1024
          unless appliance_member_lag_seconds < 10) and on (scope, member) appliance_finding
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }}: replication lag is {{ $value | humanize1024 }}B"
          description: "Check that it runs, and its disk and network. `appliance status` shows the cause."
      - alert: ApplianceStandbyReceivesLate
        expr: max by (scope, code, member) (appliance_finding{code="member.lagging"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} receives WAL too late"
          description: "Check its disk and the network. `appliance status` shows the lag."
      - alert: ApplianceStandbyReplaysLate
        expr: max by (scope, code, member) (appliance_finding{code="member.replay_lag"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.member }} replays WAL too late"
          description: "Its reads are outdated. `appliance status` names a session that blocks replay."
      - alert: ApplianceManyFailovers
        expr: changes(appliance_epoch[1h]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the primary or standby leader has changed more than three times in an hour"
          description: "Run `appliance history` to see the reason for each change, or `appliance events` in a standby
            cluster."
      - alert: ApplianceDiskFillsUp
        expr: max by (scope, code, member) (appliance_finding{code=~"storage.filling|storage.full"}) > 0
        for: 1m
        labels: {severity: warning, name: "{{ $labels.member }}"}
        annotations:
          summary: "{{ $labels.member }} is running out of disk space"
          description: "Writes are refused before the disk is full. `appliance status` shows which slots retain WAL."
      - alert: ApplianceDiskFullSoon
        expr: predict_linear(appliance_storage_free_bytes[30m], 4 * 3600) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: the {{ $labels.directory }} disk will be full within four hours at this rate"
          description: "Look for a bulk load, a slow archive, or slots that retain WAL."
      - alert: ApplianceDiskStalls
        expr: max by (scope, code, member) (appliance_finding{code="storage.stalled"}) > 0
        labels: {severity: critical, name: "{{ $labels.member }}"}
        annotations:
          summary: "{{ $labels.member }}: a disk does not complete writes"
          description: "Check the kernel log. A stalled primary releases its lease if another member can take over."
      - alert: AppliancePausedForLong
        expr: max by (scope) (patroni_is_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }} has been paused for an hour: automatic failover is disabled"
          description: "Run `appliance resume`. To make a pause expire, use `appliance pause --for 30min`."
      - alert: ApplianceWaitsForRestart
        expr: patroni_pending_restart == 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }}: a restart has been pending for a day"
          description: "Run `appliance restart --pending --rolling` to apply the changed settings."
      - alert: ApplianceCertificateExpires
        expr: max by (scope, code, member) (appliance_finding{code=~"certificate.(due|expired|unusable)"}) > 0
        for: 1h
        labels: {severity: warning, name: "{{ $labels.member }}"}
        annotations:
          summary: "{{ $labels.member }}: the certificate must be renewed or fixed"
          description: "Run `appliance certs show` to see why."
      - alert: ApplianceSlowJournal
        expr: rate(appliance_raft_fsync_seconds_sum[5m]) / rate(appliance_raft_fsync_seconds_count[5m]) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: an fsync of the Raft journal takes {{ $value | humanizeDuration }}"
          description: "This delays elections and cluster changes, but not lease renewals."
      - alert: ApplianceSlotKeepsMuch
        expr: appliance_slot_retained_bytes > on (scope, name) group_left 0.1 * min by (scope, name)
          (appliance_storage_size_bytes)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.name }}: slot {{ $labels.slot }} retains {{ $value | humanize1024 }}B of WAL"
          description: "Start the client that uses the slot, or drop the slot. `appliance status` shows its owner."
      - alert: ApplianceConfigurationDrift
        expr: appliance_config_drift > 0
        for: 1d
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.name }} has local settings that would not apply after a failover"
          description: "Run `appliance doctor` to list them."
      # This rule is silent unless the cluster is a standby cluster.
      - alert: ApplianceSourceNotReceiving
        expr: max by (scope) (appliance_source_receiving) == 0
        for: 1m
        labels: {severity: critical, code: standby.not_following}
        annotations:
          summary: "{{ $labels.scope }}: the standby cluster is not receiving WAL from its source"
          description: "Run `appliance status` to see why. If the source is lost, see `appliance promote-cluster`, or
            `appliance site promote` in a linked site."
      # The site rules are silent unless the cluster is linked. ApplianceDegraded covers a link that is down for only
      # some members.
      - alert: ApplianceLinkDown
        expr: max by (scope, peer, kind) (appliance_link_up) == 0
        for: 1m
        labels: {severity: warning, code: link.down}
        annotations:
          summary: "{{ $labels.scope }}: {{ $labels.kind }} {{ $labels.peer }} does not answer"
          description: "Run `appliance link status` to see the last error. Check the peer and the network."
      - alert: ApplianceSiteNotFollowing
        expr: max by (scope) (appliance_site_peer_ready) == 0 and on (scope) appliance_site_primary == 1
          and on (scope) appliance_link_up{kind="site"} == 1
        for: 5m
        labels: {severity: warning, code: site.not_following}
        annotations:
          summary: "{{ $labels.scope }}: the standby site is not following, or could not take over"
          description: "Run `appliance status` in the standby site to see why."
      - alert: ApplianceSiteLags
        expr: max by (scope) (appliance_site_lag_bytes) > 128 * 1024 * 1024 and on (scope) appliance_site_primary == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the standby site lags by {{ $value | humanize1024 }}B"
          description: "A site failover could lose this WAL. Check the network, and the replay in the standby site."
      - alert: ApplianceSiteFailoverNotReady
        expr: max by (scope) (appliance_site_failover_ready) == 0
        for: 5m
        labels: {severity: warning, code: site.failover_not_ready}
        annotations:
          summary: "{{ $labels.scope }}: site_failover is set, but there would be no automatic site failover"
          description: "Run `appliance link status` in both sites to see why."
      # This rule needs the metrics of both sites. It matches a writable cluster with a writable peer of that name.
      - alert: ApplianceTwoPrimarySites
        expr: max by (scope, peer) (appliance_link_up{kind="site"}) and on (scope) appliance_primary == 1
          and on (peer) label_replace(appliance_primary == 1, "peer", "$1", "scope", "(.*)")
        for: 1m
        labels: {severity: critical, code: site.two_primaries}
        annotations:
          summary: "{{ $labels.scope }}: split brain: the linked site {{ $labels.peer }} also accepts writes"
          description: "Stop the site with the lower term in `appliance link status`. It gives up its commits when the
            link returns, and keeps them in the directories in `appliance lost`."
      # A router must reach every member, because any of them can become the primary.
      - alert: ApplianceRouterLost
        expr: max by (scope) (appliance_routers{state="lost"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: a member has lost contact with a router, which may miss the next failover"
          description: "Run `appliance router list`, and check that host. Members forget a router after ten minutes."
      - alert: ApplianceRouterFailing
        expr: max by (scope) (appliance_routers_failing) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: a router reports a problem, so its clients may fail"
          description: "Run `appliance router list` to see the router and its problem."
      - alert: AppliancePooledSessionsUnprotected
        expr: >-
          min by (scope) (appliance_session_module) == 0
          and max by (scope) (appliance_routers{state="connected"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: a member lacks the session module, so each pooled client needs a connection"
          description: "Run `appliance status`, and follow the hint of sessions.module_missing or sessions.not_pooled."
      # The Citus rules use the coordinator's metrics. A group with shards and an unknown state counts as unavailable.
      - alert: ApplianceCitusGroupUnavailable
        expr: max by (scope, group, group_name) (appliance_citus_shards) > 0
          and on (scope) appliance_citus_group == 0
          unless on (scope, group) appliance_citus_group_available == 1
        for: 1m
        labels: {severity: critical, code: citus.unavailable}
        annotations:
          summary: "{{ $labels.scope }}: group {{ $labels.group_name }} has shards, but is unavailable or unreachable"
          description: "Queries on these shards may fail. Run `appliance status` in that group."
      - alert: ApplianceCitusRowsNotCurrent
        expr: max by (scope, group, group_name) (appliance_citus_rows_current) == 0
          and on (scope) appliance_citus_group == 0
        for: 5m
        labels: {severity: warning, code: citus.rows}
        annotations:
          summary: "{{ $labels.scope }}: the rows of {{ $labels.group_name }} in pg_dist_node are not current"
          description: "Queries or schema changes may fail. Run `appliance citus status` at the coordinator."
      - alert: ApplianceCitusPreparedTooLong
        expr: max by (scope, group, group_name) (appliance_citus_oldest_prepared_seconds) > 60
          and on (scope) appliance_citus_group == 0
        for: 2m
        labels: {severity: warning, code: citus.prepared}
        annotations:
          summary: "{{ $labels.scope }}: a distributed transaction stays prepared on {{ $labels.group_name }}"
          description: "It holds its locks until the group that started it reaches this one. See pg_prepared_xacts."
      - alert: ApplianceCitusRebalanceFailed
        expr: max by (scope, database) (appliance_citus_rebalance_failed) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the last rebalance of {{ $labels.database }} has failed"
          description: "Run `appliance citus status` to see the error. Fix it, then run `appliance citus rebalance`."
      # The zone rules are silent unless members have the tag zone. ApplianceDegraded covers commits that stay in one
      # zone although prefer_remote is set.
      - alert: ApplianceZoneFailoverLostWal
        expr: max by (scope) (appliance_zone_lost_kept) == 1
        labels: {severity: critical, code: zone.lost_kept}
        annotations:
          summary: "{{ $labels.scope }}: a zone or site failover may have lost commits, and the next is suspended"
          description: "Recover what you need from the directories in `appliance lost`, then run `appliance lost drop`."
      # No layout with fewer than three zones survives the loss of each. Other rules cover a pause and `zones out`.
      - alert: ApplianceZoneLossStopsWrites
        expr: max by (scope, zone) (appliance_zone_loss_outcome{outcome=~"manual|no_quorum"}) == 1
          and on (scope) count by (scope) (max by (scope, zone) (appliance_zone_out)) >= 3
          unless on (scope) (appliance_zone_out == 1 or patroni_is_paused == 1)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the loss of zone {{ $labels.zone }} would stop writes"
          description: "Run `appliance zones` to see why. Silence this alert if you want to fail over by hand."
      - alert: ApplianceZoneOutForLong
        expr: max by (scope, zone) (appliance_zone_out) == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: zone {{ $labels.zone }} has been out of service for a day"
          description: "Run `appliance zones in {{ $labels.zone }}` when it is back, or its members are removed."
      # The logical slot rules are silent unless a logical slot is kept.
      - alert: ApplianceLogicalSlotNotReady
        expr: appliance_logical_slot_ready == 0 unless on (scope, slot) appliance_logical_slot_lost == 1
        for: 10m
        labels: {severity: warning, code: slot.not_ready}
        annotations:
          summary: "{{ $labels.name }}: the consumer of slot {{ $labels.slot }} could not continue on this member"
          description: "Run `appliance slots` to see the reason, and `appliance status` for the suggested fix."
      - alert: ApplianceLogicalSlotLost
        expr: max by (scope, slot) (appliance_logical_slot_lost) == 1
        for: 1m
        labels: {severity: critical, code: slot.lost}
        annotations:
          summary: "{{ $labels.scope }}: no member has a valid copy of logical slot {{ $labels.slot }}"
          description: "Run `appliance slots reset NAME` and give the consumer a new initial copy, or drop the slot."
      - alert: ApplianceLogicalSlotUnread
        expr: max by (scope, slot) (appliance_logical_slot_lag_bytes) > 0
          and on (scope) appliance_finding{code="slot.unused"}
          and max by (scope, slot) (appliance_logical_slot_read) == 0
        for: 15m
        labels: {severity: warning, code: slot.unused}
        annotations:
          summary: "{{ $labels.scope }}: slot {{ $labels.slot }} is not read, and lags by {{ $value | humanize1024 }}B"
          description: "Start its consumer, or run `appliance slots drop NAME`. The members retain this WAL on disk."
      # The backup rules are silent unless backups are enabled. Their age limits suit the default schedule.
      # The end of the recovery window is the last archived commit. It stands still on an idle database, so no rule
      # uses its age. A standby site takes no backups, so the rules that wait for a new one exclude it.
      - alert: ApplianceNoBackup
        expr: max by (scope) (appliance_backup_enabled) == 1 unless on (scope)
          appliance_backup_window_start_timestamp_seconds
          unless on (scope) appliance_standby_cluster == 1
        for: 6h
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.scope }}: backups are enabled, but there is no backup that can be restored"
          description: "Run `appliance backup check`. `appliance status` shows the progress of a running backup."
      - alert: ApplianceBackupTooOld
        expr: time() - max by (scope) (appliance_backup_last_success_timestamp_seconds) > 36 * 3600
          unless on (scope) appliance_standby_cluster == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the newest backup is {{ $value | humanizeDuration }} old"
          description: "Run `appliance backup now`, and check the schedule in backup.full and backup.incremental."
      - alert: ApplianceBackupFailed
        expr: max by (scope) (appliance_backup_last_backup_failed) == 1
          unless on (scope) appliance_standby_cluster == 1
        for: 15m
        labels: {severity: warning, code: backup.failed}
        annotations:
          summary: "{{ $labels.scope }}: the last backup failed, and no retry has succeeded yet"
          description: "Run `appliance status` to see the error, and `appliance backup check` to test the repository."
      - alert: ApplianceDrillFailed
        expr: max by (scope) (appliance_backup_last_drill_failed) == 1
          unless on (scope) appliance_standby_cluster == 1
        for: 5m
        labels: {severity: warning, code: backup.drill_failed}
        annotations:
          summary: "{{ $labels.scope }}: the last restore drill failed, so the backups may be unusable"
          description: "Run `appliance status` to see the error. Fix the cause, then run `appliance backup drill`."
      - alert: ApplianceDrillTooOld
        expr: time() - max by (scope) (appliance_backup_last_drill_timestamp_seconds) > 15 * 86400
          unless on (scope) appliance_standby_cluster == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: the last restore drill passed {{ $value | humanizeDuration }} ago"
          description: "Run `appliance backup drill`, and check the schedule in backup.drill."
      - alert: ApplianceNoDrill
        expr: max by (scope) (appliance_backup_enabled) == 1 unless on (scope)
          appliance_backup_last_drill_timestamp_seconds
          unless on (scope) appliance_standby_cluster == 1
        for: 8d
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: no restore drill has passed yet"
          description: "Run `appliance backup drill`, and check the schedule in backup.drill."
      - alert: ApplianceArchiveGap
        expr: max by (scope) (appliance_archive_open_gap) == 1
          unless on (scope) appliance_standby_cluster == 1
        for: 1m
        labels: {severity: critical, code: backup.gap}
        annotations:
          summary: "{{ $labels.scope }}: WAL is missing from the archive, so later commits cannot be restored"
          description: "A backup starts automatically and opens a new recovery window. Run `appliance backup check`."
      - alert: ApplianceArchiveLags
        expr: max by (scope, code, member) (appliance_finding{code=~"archive.lagging|archive.failing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.scope }}: WAL is not archived in time"
          description: "The members retain this WAL on their disks. Run `appliance backup check`."
