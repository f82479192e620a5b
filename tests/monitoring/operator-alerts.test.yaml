# The operator's alerts, in the form of alerts.test.yaml.
rule_files: [../../charts/geminga-operator/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: objects are stalled across a change of leader, whether or not Prometheus renames their namespace
    interval: 1m
    input_series:
      - series: geminga_operator_stalled{job="geminga-operator", instance="a", namespace="operators", exported_namespace="shop", kind="Topic", name="orders"}
        values: 1x6 stale
      - series: geminga_operator_stalled{job="geminga-operator", instance="b", namespace="operators", exported_namespace="shop", kind="Topic", name="orders"}
        values: _x8 1x12 stale
      - series: geminga_operator_stalled{job="geminga-operator", instance="c", namespace="bank", kind="Grant", name="audit"}
        values: 1x20 stale
    alert_rule_test:
      - alertname: GemingaObjectStalled
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, kind: Topic, namespace: shop, name: orders}
            exp_annotations:
              summary: Topic shop/orders is stalled
              runbook: docs/operate/alerts.md#gemingaobjectstalled
          - exp_labels: {severity: warning, kind: Grant, namespace: bank, name: audit}
            exp_annotations:
              summary: Grant bank/audit is stalled
              runbook: docs/operate/alerts.md#gemingaobjectstalled
      - {alertname: GemingaObjectStalled, eval_time: 25m, exp_alerts: []}

  - name: the operators are up but none leads, then one leads, then none is up
    interval: 1m
    input_series:
      - series: geminga_operator_leader{job="geminga-operator", instance="a"}
        values: 0x9 1x9 stale
      - series: geminga_operator_leader{job="geminga-operator", instance="b"}
        values: 0x19 stale
      - series: geminga_operator_leader{job="another", instance="c"}
        values: 1x30
    alert_rule_test:
      - alertname: GemingaOperatorAbsent
        eval_time: 6m
        exp_alerts: &absent
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: no operator of job="geminga-operator" is up and leading
              runbook: docs/operate/alerts.md#gemingaoperatorabsent
      - {alertname: GemingaOperatorAbsent, eval_time: 15m, exp_alerts: []}
      - {alertname: GemingaOperatorAbsent, eval_time: 26m, exp_alerts: *absent}

  - name: a short stall and a change of leader are harmless
    interval: 1m
    input_series:
      - series: geminga_operator_stalled{job="geminga-operator", instance="a", namespace="shop", kind="Topic", name="orders"}
        values: 1x5 stale
      - series: geminga_operator_leader{job="geminga-operator", instance="a"}
        values: 1x10 stale
      - series: geminga_operator_leader{job="geminga-operator", instance="b"}
        values: 0x12 1x20
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertname="GemingaObjectStalled", alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
      - {expr: 'max_over_time(ALERTS{alertname="GemingaOperatorAbsent", alertstate="firing"}[30m])', eval_time: 30m, exp_samples: []}
