# Alert rules for oncue. `promtool check rules prometheus-alerts.yml` reads them, and `promtool test
# rules prometheus-alerts-test.yml` tries them. Thresholds are a start: make them yours.
groups:
  - name: oncue
    rules:
      - alert: OncueDown
        expr: up{job=~"oncue.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "No scrape for a minute. `systemctl status oncue`, then its log."
      - alert: OncueStoreStopped
        expr: max by (instance, reason) (oncue_store_stopped{reason!~"unconfirmed|moved"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "the store of {{ $labels.instance }} does not write ({{ $labels.reason }})"
          description: "full: make room on its disk, it goes on by itself. sync-failed: look at the disk, then restart the host."
      # For a shared store, whose hosts are one job.
      - alert: OncueNoOwner
        expr: max by (job) (oncue_host_role{role="owner"}) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "no host of {{ $labels.job }} owns the store"
          description: "No message moves. `oncue hosts` says why; check the database."
      - alert: OncueDatabaseUnreachable
        expr: max by (instance) (oncue_database_unreachable) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reach the database"
          description: "It cannot take over. `oncue hosts` on that host has the error."
      - alert: OncueClockOff
        expr: max by (instance) (abs(oncue_host_clock_offset_seconds)) > 5
        for: 10m
        labels: { severity: info }
        annotations:
          summary: "the clock of {{ $labels.instance }} differs from the database's"
          description: "Run a time service on both machines."
      - alert: OncueDiskLow
        expr: min by (instance) (oncue_disk_free_bytes) < 1e9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on its disk"
          description: "Puts are refused below the setting store-reserve (256 MiB)."
      - alert: OncueSyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(oncue_log_fsync_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "syncs of {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: "Every durable put waits for one. Look for what else writes to that disk."
      - alert: OncueMessagesParked
        expr: max by (instance) (oncue_queue_messages_parked) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} messages on {{ $labels.instance }} are parked"
          description: "Neither their backout queue nor the dead-letter queue can take them. Make room there; they are tried again by themselves."
      - alert: OncueDeadLetters
        expr: sum by (instance, reason) (increase(oncue_messages_dead_lettered_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "new dead letters on {{ $labels.instance }} ({{ $labels.reason }})"
          description: "`oncue dlq list` groups them by reason; `oncue dlq redrive` puts them back."
      - alert: OncueOldMessages
        expr: max by (instance) (oncue_queue_oldest_message_age_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "a message on {{ $labels.instance }} has waited for {{ $value | humanizeDuration }}"
          description: "/metrics/detailed?family=age,info&busy=true names the queue, `oncue explain QUEUE` the reason."
      - alert: OncueQueueHeldByFault
        expr: >
          sum by (instance, reason) (oncue_queues_held{reason=~"no-process|component-missing|component-quarantined|start-failed|backing-off"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} queues on {{ $labels.instance }} are held: {{ $labels.reason }}"
          description: "`oncue explain QUEUE` says what is missing."
      - alert: OncueResourcesShort
        expr: min by (instance) (oncue_ledger_waiting_queues) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "queues on {{ $labels.instance }} have waited for task resources for ten minutes"
          description: "`oncue ledger` shows which; raise memory, fuel or slots, or lower what definitions ask for."
      - alert: OncueHandlersFail
        expr: >
          sum by (instance, process) (rate(oncue_process_tasks_failed_total[10m]))
          / sum by (instance, process) (rate(oncue_process_tasks_total[10m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the tasks of {{ $labels.process }} on {{ $labels.instance }} fail"
          description: "`oncue tasks --failed` has their traps and logs."
      - alert: OncuePluginQuarantined
        expr: max by (instance) (oncue_plugins{state="quarantined"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} plugins on {{ $labels.instance }} are quarantined"
          description: "`oncue plugin list` says why; the last good version serves meanwhile, if there was one."
      # Alarms have their hysteresis in the host, so no "for". Those with a rule of their own above
      # are left out; one that a later version adds is not.
      - alert: OncueAlarm
        expr: >
          sum by (instance, alarm) (oncue_alarm_active{alarm!~"store-stopped|parked-message|quarantined|held-by-error|dead-letter"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "alarm {{ $labels.alarm }} is raised {{ $value }} times on {{ $labels.instance }}"
          description: "`oncue alarms` names the queues, with what is wrong and what to do."
      - alert: OncueAlarmStandsLong
        expr: sum by (instance, alarm) (oncue_alarm_active{alarm=~"dead-letter|held-by-error|quarantined"}) > 0
        for: 1d
        labels: { severity: info }
        annotations:
          summary: "alarm {{ $labels.alarm }} has stood for a day on {{ $labels.instance }}"
          description: "It was told when it was raised. `oncue alarms` says what to do."
      - alert: OncueSpansLost
        expr: sum by (instance) (rate(oncue_spans_total{result!="exported"}[10m])) > 0
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "{{ $labels.instance }} loses spans"
          description: "Its collector does not take them, or not fast enough. Messages are not concerned."
