# The alerts of a witness, which need a shorter evaluation interval than alerts.yaml has:
#     promtool test rules tests/deployment/monitoring/witness.yaml
rule_files:
  - ../../../packaging/helm/files/rules.yaml
evaluation_interval: 1m
tests:
  - name: a leader holds a witness that the other voter cannot use
    interval: 1m
    input_series:
      - series: 'kvorum_witness_held{job="a", instance="1"}'
        values: '0 1x20'
      - series: 'kvorum_witness_unusable{job="a", instance="2"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 1m
        alertname: KvorumWitnessHeld
      - eval_time: 2m
        alertname: KvorumWitnessHeld
        exp_alerts:
          - exp_labels: {job: a, instance: "1", severity: critical}
            exp_annotations:
              summary: New writes are on only half of the voters' disks.
              description: 1 continues with the witness. Keep its disk, and start or replace the other members.
      - eval_time: 10m
        alertname: KvorumWitnessUnusable
        exp_alerts:
          - exp_labels: {job: a, instance: "2", severity: warning}
            exp_annotations:
              summary: A voter cannot use the witness, so the loss of another may stop the cluster.
              description: '`kvorumctl doctor` names the fault of 2.'
  - name: the witness gets its vote in one cluster, and never in the other
    interval: 1m
    input_series:
      - series: 'kvorum_witness_missing{job="a", instance="1"}'
        values: '1 1 0x20'
      - series: 'kvorum_witness_missing{job="b", instance="1"}'
        values: '1x20'
      - series: 'kvorum_witness_missing{job="b", instance="2"}'
        values: '1x20'
    alert_rule_test:
      - eval_time: 9m
        alertname: KvorumWitnessMissing
      - eval_time: 10m
        alertname: KvorumWitnessMissing
        exp_alerts:
          - exp_labels: {job: b, severity: warning}
            exp_annotations:
              summary: An even number of voters has no witness, so the loss of half of them stops the cluster.
              description: b has --witness-url, but the witness has no vote. `kvorumctl doctor` gives the reason.
