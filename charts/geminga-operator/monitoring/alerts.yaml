# Alerts of Geminga's operator; docs/operate/alerts.md says what to do on each.
#
# Every selector has job="geminga-operator", in just these characters: the chart puts the job of its PodMonitor there.
groups:
  - name: geminga-operator
    rules:
      # Unless it honors labels, Prometheus renames the object's namespace to exported_namespace. The window covers a change of leader.
      - alert: GemingaObjectStalled
        expr: |
          max by (kind, namespace, name) (
            label_replace(
              max_over_time(geminga_operator_stalled{job="geminga-operator"}[2m]),
              "namespace", "$1", "exported_namespace", "(.+)"
            )
          ) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.kind }} {{ $labels.namespace }}/{{ $labels.name }} is stalled"
          runbook: docs/operate/alerts.md#gemingaobjectstalled

      - alert: GemingaOperatorAbsent
        expr: absent(geminga_operator_leader{job="geminga-operator"} == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: no operator of job="geminga-operator" is up and leading
          runbook: docs/operate/alerts.md#gemingaoperatorabsent
