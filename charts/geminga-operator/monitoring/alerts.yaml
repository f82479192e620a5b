# Alerts of Geminga's operator.
# `scripts/monitoring docs` makes docs/operate/alerts.md from the comments Fires and Action of each alert.
#
# Every selector has job="geminga-operator", in just these characters: the chart puts the job of its PodMonitor there.
groups:
  - name: geminga-operator
    rules:
      # Unless it honors labels, Prometheus renames the object's namespace to exported_namespace. The window covers a change of leader.
      - alert: GemingaObjectStalled
        # Fires: An object has been stalled for 10 min. The labels `kind`, `namespace` and `name` are the object's.
        # Action: Run `kubectl -n NAMESPACE describe KIND NAME`. Its [conditions](docs/operate/kubernetes.md#status-and-conditions) name
        # the cause and the next step.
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
        # Fires: For 5 min, no operator of the release has been up and leading. Clusters keep running, but changes wait and statuses are
        # out of date.
        # Action: Check the operator's pods and logs, and who holds the Lease `geminga-operator`. If one of them leads, check that
        # Prometheus scrapes it.
        expr: absent(geminga_operator_leader{job="geminga-operator"} == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: no operator of job="geminga-operator" is up and leading
          runbook: docs/operate/alerts.md#gemingaoperatorabsent
