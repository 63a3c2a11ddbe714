# Alert rules of zkv for Prometheus. Scrape each cluster in a job of its own, whose name begins with zkv.
# Each gateway reports all processes, so the expressions take the maximum over the scraped gateways.
groups:
  - name: zkv
    rules:
      - alert: ZkvShardsWithoutLeader
        expr: max by (job) (zkv_shards_without_leader) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Shards without a leader: {{ $value }}. Their reads and writes fail. See `zkv status`."
      - alert: ZkvNoLeadingCoordinator
        expr: count by (job) (zkv_up) unless on (job) zkv_coordinator_leads == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No coordinator leads, so failed replicas are not rebuilt. Start the missing coordinators."
      - alert: ZkvDiskFull
        expr: max by (job, process) (zkv_disk_full) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.process }} has a full disk and refuses writes. Delete rows, drop a table or enlarge the disk."
      - alert: ZkvNoMetrics
        expr: count by (job) (up{job=~"zkv.*"}) unless on (job) zkv_up or absent(up{job=~"zkv.*"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus gets no metrics of zkv, so the other alerts cannot fire. Check the gateways and the job."
      # This alert covers all that `zkv health` lists. The others report some of that sooner, or name the process.
      - alert: ZkvProblem
        expr: max by (job, kind) (zkv_problems) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has a problem of the kind {{ $labels.kind }}. `zkv health` names it and its remedy."
      - alert: ZkvProblemsUnknown
        expr: count by (job) (zkv_up) unless on (job) zkv_problems
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No gateway reports the cluster's problems. Scrape a gateway of this release, and see `zkv health`."
      - alert: ZkvProcessDown
        expr: max by (job, process) (zkv_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} is down. Start it, or remove it from the cluster."
      - alert: ZkvScrapeFails
        expr: max by (job, instance) (up{job=~"zkv.*"}) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot read the metrics at {{ $labels.instance }}. Check the process and the login."
      - alert: ZkvTooFewCopies
        expr: max by (job) (zkv_shards_below_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Shards with too few copies: {{ $value }}. See `zkv health` and `zkv operators`."
      - alert: ZkvReplicaLags
        expr: max by (job, process) (zkv_replica_lag_entries) > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica on {{ $labels.process }} does not catch up. See `zkv health`."
      - alert: ZkvDiskFillsUp
        expr: max by (job, process) (zkv_disk_free_bytes / zkv_disk_size_bytes) < 0.15 or max by (job, process) (zkv_disk_low) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Less than 15% of the disk of {{ $labels.process }} is left for rows. Delete rows, enlarge the disk or add a node."
      - alert: ZkvSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, process, le) (rate(zkv_log_flush_duration_seconds_bucket[5m]))) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 1% of the log flushes of {{ $labels.process }} take over 0.2 s."
      - alert: ZkvDamageFound
        expr: max by (job, process) (increase(zkv_damage_found_total[1d])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} has found damaged rows within the last day. See its log, and check its disk."
      - alert: ZkvDamageNotRepaired
        expr: max by (job, process) (zkv_damaged_replicas) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} has had damaged replicas for 30 minutes. See `zkv health` and its log."
      - alert: ZkvRestartsRepeatedly
        expr: >-
          max by (job, process) (delta(zkv_restarts_total[15m]) or resets(zkv_uptime_seconds[15m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} has restarted several times within 15 minutes. See its log."
      - alert: ZkvQuotaFillsUp
        expr: max by (job, table) (zkv_table_quota_used_bytes{when_full="refuse"} / zkv_table_quota_bytes) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Table {{ $labels.table }} has used over 90% of its quota, and refuses writes at 100%."
      - alert: ZkvMixedVersions
        expr: count by (job) (count by (job, version) (zkv_version_info)) > 1
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "The processes have had different versions for 6 hours. Upgrade the older ones. See `zkv status`."
      - alert: ZkvCertificateExpires
        expr: min by (job, process) (zkv_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.process }} expires within 14 days, or has expired. Renew its files."
      - alert: ZkvManyFailedLogins
        expr: max by (job, process) (increase(zkv_failed_logins_total[10m])) > 50
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} has refused over 50 logins within 10 minutes. See its audit log."
      - alert: ZkvBackupTooOld
        expr: time() - max by (job) (zkv_backup_last_success_timestamp_seconds{kind!="partial"}) > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last backup of all tables is over 26 hours old. See the log of `zkv backup`."
      # The metric stays after a continuous backup was ended on purpose. So this alert ends after a week.
      - alert: ZkvContinuousBackupStalls
        expr: time() - max by (job) (zkv_backup_last_success_timestamp_seconds{kind="continuous"}) > 900 < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The last point of the continuous backup is over 15 minutes old. See `zkv backups follow`."
      - alert: ZkvNoBackup
        expr: >-
          count by (job) (zkv_up) unless on (job) zkv_backup_last_success_timestamp_seconds{kind!="partial"}
          unless on (job) zkv_role{role="standby"}
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has no record of a backup of all tables. Schedule `zkv backup`."
      - alert: ZkvStandbyStalls
        expr: max by (job) (zkv_standby_lag_seconds) and on (job) zkv_problems{kind="standby_stalls"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The standby does not follow, and is {{ $value | humanizeDuration }} behind. `zkv health` says why."
      - alert: ZkvJobsUnserved
        expr: max by (job, app, queue, task) (zkv_task_problem{kind="jobs_unserved"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "App {{ $labels.app }} has no worker for the due jobs of task {{ $labels.task }}. Start one, or cancel the jobs."
      - alert: ZkvNewDeadLetters
        expr: max by (job, app, queue, task) (zkv_task_problem{kind="dead_letters"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "App {{ $labels.app }} has new dead letters of task {{ $labels.task }}. See `zkv queues show`."
