# The alerts of packaging/helm/files/rules.yaml, on series of which each ends as it should:
#     promtool test rules tests/deployment/monitoring/alerts.yaml
rule_files:
  - ../../../packaging/helm/files/rules.yaml
evaluation_interval: 10m
tests:
  # A backup after an hour. The member restarts a few hours later, and forgets it.
  - name: a backup is too old after a day, also if its member has restarted
    interval: 10m
    input_series:
      - series: 'kvorum_backup_completed_timestamp_seconds{job="a", instance="1"}'
        values: '0x5 3600x20 0x400'
      - series: 'kvorum_backup_completed_timestamp_seconds{job="a", instance="2"}'
        values: '0x400'
    alert_rule_test:
      - eval_time: 24h
        alertname: KvorumBackupTooOld
      - eval_time: 27h
        alertname: KvorumBackupTooOld
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: No complete backup for a day.
              description: >-
                The last complete backup of a is 1d 2h 0m 0s old, or there was none within a week. Save one with `kvorumctl
                snapshot save`, and look at why the regular ones have stopped.
  - name: the uploader has saved nothing for a while
    interval: 10m
    input_series:
      - series: 'kvorum_backup_age_seconds{job="a", instance="1"}'
        values: '5 5 600'
      - series: 'kvorum_backup_age_seconds{job="a", instance="2"}'
        values: '0x2'
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumBackupBehind
      - eval_time: 20m
        alertname: KvorumBackupBehind
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: The backup location lacks the newest changes.
              description: The newest saved revision of a is 10m 0s old. The leader's log has the cause.
  - name: the timeline of the uploader is not current, also after the leader has changed
    interval: 5m
    input_series:
      - series: 'kvorum_backup_timeline_conflict{job="a", instance="1"}'
        values: '0 0 1 0 0'
      - series: 'kvorum_backup_timeline_conflict{job="a", instance="2"}'
        values: '0 0 0 1 1'
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumBackupTimelineConflict
      - eval_time: 20m
        alertname: KvorumBackupTimelineConflict
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: A restore from the backup location would wait for an operator, or take another timeline.
              description: >-
                The timeline of a is not the current one, or the location is ambiguous. `kvorumctl doctor` prints the command
                that settles it.
  - name: a member is behind the one that has committed the most
    interval: 1m
    input_series:
      - series: 'etcd_server_proposals_committed_total{job="a", instance="1"}'
        values: '9000x30'
      - series: 'etcd_server_proposals_applied_total{job="a", instance="1"}'
        values: '8999x30'
      - series: 'etcd_server_proposals_committed_total{job="a", instance="2"}'
        values: '100x30'
      - series: 'etcd_server_proposals_applied_total{job="a", instance="2"}'
        values: '100x30'
    alert_rule_test:
      - eval_time: 20m
        alertname: KvorumMemberBehind
        exp_alerts:
          - exp_labels: {job: a, instance: '2', severity: warning}
            exp_annotations:
              summary: A member does not keep up with the others.
              description: >-
                2 is 8900 entries behind. Until it has caught up, it does not help to survive the loss of another member.
  - name: damage that was mended is reported for a day
    interval: 10m
    input_series:
      - series: 'kvorum_store_damaged_records{job="a", instance="1"}'
        values: '0x5 2x400'
    alert_rule_test:
      - eval_time: 30m
        alertname: KvorumRecordsDamaged
      - eval_time: 20h
        alertname: KvorumRecordsDamaged
        exp_alerts:
          - exp_labels: {job: a, instance: '1', severity: warning}
            exp_annotations:
              summary: A member has found corrupt records within a day.
              description: >-
                The disk of 1 has returned wrong data. Check it, and run `kvorumctl check disk` on that member.
      - eval_time: 26h
        alertname: KvorumRecordsDamaged
  - name: the alarm that marks a live migration is no fault, and hides no other
    interval: 10m
    input_series:
      - series: 'kvorum_alarms{job="a", instance="1"}'
        values: '1 1 2 2 1 1'
      - series: 'etcd_debugging_server_alarms{job="a", instance="1", server_id="6b766f72756d", alarm_type="CORRUPT"}'
        values: '1 1 1 1 0 _'
    alert_rule_test:
      - eval_time: 10m
        alertname: KvorumAlarm
      - eval_time: 30m
        alertname: KvorumAlarm
        exp_alerts: &alarm
          - exp_labels: {job: a, severity: critical}
            exp_annotations:
              summary: An alarm is raised, and writes may be refused.
              description: '`kvorumctl alarm list` names the alarms of a.'
      - eval_time: 50m
        alertname: KvorumAlarm
        exp_alerts: *alarm
