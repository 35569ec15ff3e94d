# promtool test rules prometheus-alerts-test.yml
rule_files: [prometheus-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - series: 'oncue_store_stopped{instance="a", reason="full"}'
        values: "0 0 0 1 1 1"
      - series: 'oncue_store_stopped{instance="a", reason="closed"}'
        values: "0 0 0 0 0 0"
      - series: 'oncue_messages_dead_lettered_total{instance="a", reason="backout"}'
        values: "0 0 0 0 2 2"
      - series: 'oncue_queues_held{instance="a", reason="no-process"}'
        values: "1x30"
      - series: 'oncue_queues_held{instance="a", reason="empty"}'
        values: "5x30"
      - series: 'oncue_alarm_active{instance="a", alarm="queue-full"}'
        values: "0 0 2 2 0 0"
      - series: 'oncue_alarm_active{instance="a", alarm="store-stopped"}'
        values: "0 0 0 1 1 1"
      - series: 'oncue_alarm_active{instance="a", alarm="dead-letter"}'
        values: "1x1500"
    alert_rule_test:
      - eval_time: 2m
        alertname: OncueStoreStopped
        exp_alerts: []
      - eval_time: 4m
        alertname: OncueStoreStopped
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, reason: full }
            exp_annotations:
              summary: "the store of a does not write (full)"
              description: "full: make room on its disk, it goes on by itself. sync-failed: look at the disk, then restart the host."
      - eval_time: 3m
        alertname: OncueDeadLetters
        exp_alerts: []
      - eval_time: 5m
        alertname: OncueDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, reason: backout }
            exp_annotations:
              summary: "new dead letters on a (backout)"
              description: "`oncue dlq list` groups them by reason; `oncue dlq redrive` puts them back."
      - eval_time: 10m
        alertname: OncueQueueHeldByFault
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, reason: no-process }
            exp_annotations:
              summary: "1 queues on a are held: no-process"
              description: "`oncue explain QUEUE` says what is missing."
      - eval_time: 1m
        alertname: OncueAlarm
        exp_alerts: []
      - eval_time: 3m
        alertname: OncueAlarm
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, alarm: queue-full }
            exp_annotations:
              summary: "alarm queue-full is raised 2 times on a"
              description: "`oncue alarms` names the queues, with what is wrong and what to do."
      - eval_time: 4m
        alertname: OncueAlarm
        exp_alerts: []
      - eval_time: 23h
        alertname: OncueAlarmStandsLong
        exp_alerts: []
      - eval_time: 24h30m
        alertname: OncueAlarmStandsLong
        exp_alerts:
          - exp_labels: { severity: info, instance: a, alarm: dead-letter }
            exp_annotations:
              summary: "alarm dead-letter has stood for a day on a"
              description: "It was told when it was raised. `oncue alarms` says what to do."
  - interval: 1m
    input_series:
      - series: 'oncue_host_role{job="oncue", instance="a", role="owner"}'
        values: "1 0x20"
      - series: 'oncue_host_role{job="oncue", instance="b", role="owner"}'
        values: "0 1 1 1 0x20"
      - series: 'oncue_database_unreachable{instance="a"}'
        values: "0 1x20"
      - series: 'oncue_host_clock_offset_seconds{instance="a"}'
        values: "-3600x20"
    alert_rule_test:
      - eval_time: 3m
        alertname: OncueNoOwner
        exp_alerts: []
      - eval_time: 15m
        alertname: OncueNoOwner
        exp_alerts:
          - exp_labels: { severity: critical, job: oncue }
            exp_annotations:
              summary: "no host of oncue owns the store"
              description: "No message moves. `oncue hosts` says why; check the database."
      - eval_time: 15m
        alertname: OncueDatabaseUnreachable
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: "a cannot reach the database"
              description: "It cannot take over. `oncue hosts` on that host has the error."
      - eval_time: 15m
        alertname: OncueClockOff
        exp_alerts:
          - exp_labels: { severity: info, instance: a }
            exp_annotations:
              summary: "the clock of a differs from the database's"
              description: "Run a time service on both machines."
