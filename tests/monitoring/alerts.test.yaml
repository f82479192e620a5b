# For `promtool test rules`, run by `scripts/monitoring check`. A series has a value a minute: 0+5x3 is 0 5 10 15, and _ is none.
# A test of what is harmless asks whether the alert fired at any time.
rule_files: [../../charts/geminga-cluster/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a backlog grows on two segments, and is worked off
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+10x60 500-100x5 0x20
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+60x66 0x20
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="1", subscription="billing"}
        values: 0+10x60 500-100x5 0x20
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="1", subscription="billing"}
        values: 0+60x66 0x20
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0x90
    alert_rule_test:
      - alertname: GemingaLagGrowing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing}
            exp_annotations:
              summary: "a: the backlog of billing on orders grows by 200 messages in 10 minutes"
              runbook: docs/operate/alerts.md#gemingalaggrowing
      - {alertname: GemingaLagGrowing, eval_time: 25m, exp_alerts: []}
      - {alertname: GemingaLagGrowing, eval_time: 75m, exp_alerts: []}

  - name: it fires without a break while a segment moves, with a gap and with two owners
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+100x40 stale _x18 6000+100x20
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+60x40 stale _x18 3600+60x20
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x43 4300+100x18 stale
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x43 2580+60x18 stale
    alert_rule_test:
      - alertname: GemingaLagGrowing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing}
            exp_annotations:
              summary: "a: the backlog of billing on orders grows by 1k messages in 10 minutes"
              runbook: docs/operate/alerts.md#gemingalaggrowing
    promql_expr_test:
      - expr: sum(count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[44m30s]))
        eval_time: 80m
        exp_samples: [{labels: "{}", value: 45}]

  - name: delayed messages of its own, of another subscription and of another cluster hide no lag
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+1010x60
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+60x60
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+1000x60
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail"}
        values: 0+5000x60
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="b", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+5000x60
    alert_rule_test:
      - alertname: GemingaLagGrowing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing}
            exp_annotations:
              summary: "a: the backlog of billing on orders grows by 100 messages in 10 minutes"
              runbook: docs/operate/alerts.md#gemingalaggrowing

  - name: a backlog is large and stands
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 1000000x60
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 3600+60x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a backlog comes at once
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0x15 1000000x45
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0x15 0+60x45
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a backlog follows rising traffic, and is young
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+100x60
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 2x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a backlog that stands moves to another broker
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 5000x20 stale
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 3600+60x20 stale
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x20 5000x40
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x20 4800+60x40
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: delayed messages alone pile up for two subscriptions
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+100x60
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+60x60
      - series: geminga_broker_subscription_backlog{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail"}
        values: 0+100x60
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail"}
        values: 0+60x60
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 0+100x60
      - series: geminga_broker_subscription_backlog_delayed{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail"}
        values: 0+100x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaLagGrowing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: messages are given up
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 7x10 9x50
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="1", subscription="billing"}
        values: 0x10 1x50
    alert_rule_test:
      - alertname: GemingaDeadLetters
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing}
            exp_annotations:
              summary: "a: billing on orders dead-lettered 3 messages in 30 minutes"
              runbook: docs/operate/alerts.md#gemingadeadletters
      - {alertname: GemingaDeadLetters, eval_time: 10m, exp_alerts: []}
      - {alertname: GemingaDeadLetters, eval_time: 42m, exp_alerts: []}

  - name: one is given up right after a move
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 7x10 stale
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x13 8x20
    alert_rule_test:
      - alertname: GemingaDeadLetters
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing}
            exp_annotations:
              summary: "a: billing on orders dead-lettered 1 messages in 30 minutes"
              runbook: docs/operate/alerts.md#gemingadeadletters

  - name: old dead letters move, are loaded again, or go with their subscription
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing"}
        values: 7x10 stale
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-1", topic="orders", segment="0", subscription="billing"}
        values: _x10 7x50
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="1", subscription="billing"}
        values: _x40 3x20
      - series: geminga_broker_subscription_dead_letters{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail"}
        values: 5x20 stale 0x40
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDeadLetters", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: messages are stuck for each cause, until they are settled
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_stuck_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="billing", cause="keeps_failing"}
        values: 0+60x15 stale
      - series: geminga_broker_subscription_stuck_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="mail", cause="worker_stalled"}
        values: 0+60x15 stale
      - series: geminga_broker_subscription_stuck_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="video", cause="held_too_long"}
        values: 0+60x15 stale
    alert_rule_test:
      - alertname: GemingaSubscriptionStuck
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: billing, cause: keeps_failing}
            exp_annotations:
              summary: "a: a message of billing on orders has been stuck for 10m 0s, because it keeps failing. Run: geminga sub explain orders billing"
              runbook: docs/operate/alerts.md#gemingasubscriptionstuck
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: mail, cause: worker_stalled}
            exp_annotations:
              summary: "a: a message of mail on orders has been stuck for 10m 0s, because its workers make no progress. Run: geminga sub explain orders mail"
              runbook: docs/operate/alerts.md#gemingasubscriptionstuck
          - exp_labels: {severity: warning, geminga_cluster: a, topic: orders, subscription: video, cause: held_too_long}
            exp_annotations:
              summary: "a: a message of video on orders has been stuck for 10m 0s, because its consumer does not finish it. Run: geminga sub explain orders video"
              runbook: docs/operate/alerts.md#gemingasubscriptionstuck
      - {alertname: GemingaSubscriptionStuck, eval_time: 5m, exp_alerts: []}
      - {alertname: GemingaSubscriptionStuck, eval_time: 19m, exp_alerts: []}

  - name: each message takes its handler four minutes
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_stuck_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="orders", segment="0", subscription="video", cause="held_too_long"}
        values: 60+60x3 60+60x3 60+60x3 60+60x3
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaSubscriptionStuck", alertstate="firing"}[1d])
        eval_time: 16m
        exp_samples: []

  - name: no broker answers, though one of another cluster does
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1x5 0x10
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 1x5 0x10
      - series: up{geminga_cluster="b", geminga_role="broker", instance="broker-0"}
        values: 1x15
    alert_rule_test:
      - alertname: GemingaNoBrokerUp
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: no broker answers"
              runbook: docs/operate/alerts.md#geminganobrokerup

  - name: all pods are gone
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1x5 stale
      - series: up{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 1x5 stale
    alert_rule_test:
      - alertname: GemingaNoBrokerUp
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: no broker answers"
              runbook: docs/operate/alerts.md#geminganobrokerup

  - name: one broker is left, or a standalone starts again
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x60
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 1x60
      - series: up{geminga_cluster="b", geminga_role="standalone", instance="standalone-0"}
        values: 1x5 0 1x54
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaNoBrokerUp", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: segments stay unavailable, also when they move
    interval: 1m
    input_series:
      - series: geminga_broker_unavailable_segments{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 3 3 1x10
      - series: geminga_broker_unavailable_segments{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0 0 0 2x10
    alert_rule_test:
      - alertname: GemingaSegmentsUnavailable
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: 3 segments cannot be loaded, so clients cannot use them; `geminga cluster status` names the cause and the next step"
              runbook: docs/operate/alerts.md#gemingasegmentsunavailable

  - name: segments are unavailable for a moment
    interval: 1m
    input_series:
      - series: geminga_broker_unavailable_segments{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x10 20 0x48
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaSegmentsUnavailable", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: loads keep failing
    interval: 1m
    input_series:
      - series: geminga_broker_segment_load_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+2x20
    alert_rule_test:
      - alertname: GemingaSegmentsNotServed
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 keeps failing to load segments"
              runbook: docs/operate/alerts.md#gemingasegmentsnotserved

  - name: loads fail for a moment
    interval: 1m
    input_series:
      - series: geminga_broker_segment_load_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x10 20 40x48
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaSegmentsNotServed", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: etcd stays away
    interval: 1m
    input_series:
      - series: geminga_broker_provisional{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1x10
    alert_rule_test:
      - alertname: GemingaClaimsProvisional
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: etcd does not confirm what broker-0 owns"
              runbook: docs/operate/alerts.md#gemingaclaimsprovisional

  - name: etcd elects a leader
    interval: 1m
    input_series:
      - series: geminga_broker_provisional{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1 0x58
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaClaimsProvisional", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: one broker stays cut off, and another returns
    interval: 1m
    input_series:
      - series: geminga_broker_stepped_aside{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1x10
      - series: geminga_broker_stepped_aside{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0x3 1 1 0x5
    alert_rule_test:
      - alertname: GemingaBrokerCutOff
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 is cut off, and has stepped aside"
              runbook: docs/operate/alerts.md#gemingabrokercutoff

  - name: a broker is cut off for a minute
    interval: 1m
    input_series:
      - series: geminga_broker_stepped_aside{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1 0x58
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaBrokerCutOff", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a bookie stays away
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 1 0x10
      - series: up{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 1x11
    alert_rule_test:
      - alertname: GemingaMemberDown
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: the bookie bookie-0 does not answer"
              runbook: docs/operate/alerts.md#gemingamemberdown

  - name: a bookie starts again, and something else is down
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 1 0 0 0 1x56
      - series: up{instance="printer"}
        values: 0x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMemberDown", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a broker finds no etcd
    interval: 1m
    input_series:
      - series: geminga_process_waiting{geminga_cluster="a", geminga_role="broker", instance="broker-0", for="metadata"}
        values: 1x10
    alert_rule_test:
      - alertname: GemingaMemberWaiting
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0, for: metadata}
            exp_annotations:
              summary: "a: broker-0 is not ready, and waits for: metadata"
              runbook: docs/operate/alerts.md#gemingamemberwaiting

  - name: a broker starts before etcd
    interval: 1m
    input_series:
      - series: geminga_process_waiting{geminga_cluster="a", geminga_role="broker", instance="broker-0", for="metadata"}
        values: 1 1 0x58
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMemberWaiting", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: one clock is ahead, and one behind
    interval: 1m
    input_series:
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 100+60x10
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 1000+60x10
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 100+60x10
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 100+60x10
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="bookie", instance="bookie-2"}
        values: 90+60x10
    alert_rule_test:
      - alertname: GemingaClockSkew
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-1}
            exp_annotations:
              summary: "a: the clock of broker-1 differs from the cluster's by 15m 0s"
              runbook: docs/operate/alerts.md#gemingaclockskew
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-2}
            exp_annotations:
              summary: "a: the clock of bookie-2 differs from the cluster's by 10s"
              runbook: docs/operate/alerts.md#gemingaclockskew

  - name: the clocks of each cluster agree, but not with Prometheus, and one scrape is slow
    interval: 1m
    input_series:
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 100+60x20
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 101+60x20
      - series: geminga_process_clock_seconds{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 100 168 220+60x18
      - series: geminga_process_clock_seconds{geminga_cluster="b", geminga_role="standalone", instance="standalone-0"}
        values: 5000+60x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaClockSkew", alertstate="firing"}[1d])
        eval_time: 20m
        exp_samples: []

  - name: targets lack the labels
    interval: 1m
    input_series:
      - series: up{instance="broker-0"}
        values: 1x20
    alert_rule_test:
      - alertname: GemingaNotScraped
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: "Geminga: Prometheus has no target with the label geminga_role"
              runbook: docs/operate/alerts.md#geminganotscraped

  - name: the first pod takes five minutes
    interval: 1m
    input_series:
      - series: up{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: _x5 0 1x54
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaNotScraped", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a certificate has ten days left
    interval: 1m
    input_series:
      - series: geminga_tls_expiry_timestamp_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 864600x10
    alert_rule_test:
      - alertname: GemingaCertificateExpiring
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: the certificate of broker-0 expires in 10d 0h 0m 0s"
              runbook: docs/operate/alerts.md#gemingacertificateexpiring

  - name: there is no certificate, or it has fifteen days left
    interval: 1m
    input_series:
      - series: geminga_tls_expiry_timestamp_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x60
      - series: geminga_tls_expiry_timestamp_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 1296000x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaCertificateExpiring", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaCertificateAlmostExpired", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a certificate has two days left, and is renewed
    interval: 1m
    input_series:
      - series: geminga_tls_expiry_timestamp_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 173400x10 31536000x5
    alert_rule_test:
      - alertname: GemingaCertificateAlmostExpired
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: the certificate of broker-0 expires in 2d 0h 0m 0s"
              runbook: docs/operate/alerts.md#gemingacertificatealmostexpired
      - {alertname: GemingaCertificateAlmostExpired, eval_time: 11m, exp_alerts: []}

  - name: a certificate has four days left
    interval: 1m
    input_series:
      - series: geminga_tls_expiry_timestamp_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 345600x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaCertificateAlmostExpired", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: ledgers are under-replicated, and each bookie says so
    interval: 1m
    input_series:
      - series: geminga_bookie_repair_listed{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0 4x30
      - series: geminga_bookie_repair_listed{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 0 4x30
    alert_rule_test:
      - alertname: GemingaUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: 4 ledgers are under-replicated"
              runbook: docs/operate/alerts.md#gemingaunderreplicated

  - name: copies are made within ten minutes
    interval: 1m
    input_series:
      - series: geminga_bookie_repair_listed{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0 100-10x10 0x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaUnderReplicated", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: too few bookies stay
    interval: 1m
    input_series:
      - series: geminga_broker_refused_total{geminga_cluster="a", geminga_role="broker", instance="broker-0", reason="NOT_ENOUGH_BOOKIES"}
        values: 0+5x20
    alert_rule_test:
      - alertname: GemingaNotEnoughBookies
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: requests are refused because too few bookies are writable"
              runbook: docs/operate/alerts.md#geminganotenoughbookies

  - name: they lack for a moment, or calls are refused for something else
    interval: 1m
    input_series:
      - series: geminga_broker_refused_total{geminga_cluster="a", geminga_role="broker", instance="broker-0", reason="NOT_ENOUGH_BOOKIES"}
        values: 0x10 5x50
      - series: geminga_broker_refused_total{geminga_cluster="a", geminga_role="broker", instance="broker-0", reason="TOPIC_NOT_FOUND"}
        values: 0+5x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaNotEnoughBookies", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a disk stands at 82 %
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 820x20
    alert_rule_test:
      - alertname: GemingaDiskFilling
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: the disk of bookie-0 is 82% full, and accepts no new messages from 90%"
              runbook: docs/operate/alerts.md#gemingadiskfilling

  - name: a disk will be full in three hours
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 500+2x30
    alert_rule_test:
      - alertname: GemingaDiskFilling
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: the disk of bookie-0 is 56% full, and accepts no new messages from 90%"
              runbook: docs/operate/alerts.md#gemingadiskfilling

  - name: a disk stands at 79 %, fills slowly, or is still nearly empty
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 790x60
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 500+1x60
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-2"}
        values: 0+5x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDiskFilling", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a bookie loses a disk, which is replaced
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_lost{geminga_cluster="a", geminga_role="bookie", instance="bookie-0", disk="1"}
        values: 0x5 1x10 0x10
    alert_rule_test:
      - alertname: GemingaDiskLost
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0, disk: "1"}
            exp_annotations:
              summary: "a: bookie-0 has lost disk 1, and stores its ledgers on another"
              runbook: docs/operate/alerts.md#gemingadisklost
      - {alertname: GemingaDiskLost, eval_time: 20m, exp_alerts: []}

  - name: one disk hangs, and another is mostly slow
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_stalled{geminga_cluster="a", geminga_role="bookie", instance="bookie-0", disk="1"}
        values: 0x5 1x10 0x10
      - series: geminga_bookie_disk_slow{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 0x5 1x5 0 1x15
    alert_rule_test:
      - alertname: GemingaDiskStalled
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, geminga_role: bookie, instance: bookie-0, disk: "1"}
            exp_annotations:
              summary: "a: the disk of bookie-0 (disk 1) completes no sync, and accepts no new messages"
              runbook: docs/operate/alerts.md#gemingadiskstalled
      - {alertname: GemingaDiskStalled, eval_time: 20m, exp_alerts: []}
      - alertname: GemingaDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-1}
            exp_annotations:
              summary: "a: the disk of bookie-1 needs seconds for a sync"
              runbook: docs/operate/alerts.md#gemingadiskslow

  - name: a disk stalls for a moment, and is slow for some minutes
    interval: 30s
    input_series:
      - series: geminga_bookie_disk_stalled{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0x20 1 0x40
      - series: geminga_bookie_disk_slow{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0x21 1x5 0x34
      - series: geminga_bookie_disk_lost{geminga_cluster="a", geminga_role="bookie", instance="bookie-0", disk="1"}
        values: 0x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDiskLost", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaDiskStalled", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaDiskSlow", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: a disk is read-only until it is below 85 %
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="standalone", instance="standalone-0", bookie="1"}
        values: 890 905x4 860x10 849 860x10
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="standalone", instance="standalone-0", bookie="2"}
        values: 860x30
    alert_rule_test:
      - alertname: GemingaDiskFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, geminga_role: standalone, instance: standalone-0, bookie: "1"}
            exp_annotations:
              summary: "a: the disk of standalone-0 (bookie 1) is 86% full, and accepts no new messages"
              runbook: docs/operate/alerts.md#gemingadiskfull
      - {alertname: GemingaDiskFull, eval_time: 17m, exp_alerts: []}
      - {alertname: GemingaDiskFull, eval_time: 25m, exp_alerts: []}

  - name: a disk stands at 89.9 %
    interval: 1m
    input_series:
      - series: geminga_bookie_disk_used_permille{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 899x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDiskFull", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: no bookie gives an entry
    interval: 1m
    input_series:
      - series: geminga_bookie_repair_unreadable{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0 2x10
      - series: geminga_bookie_repair_unreadable{geminga_cluster="a", geminga_role="bookie", instance="bookie-1"}
        values: 0x11
    alert_rule_test:
      - alertname: GemingaDataUnreadable
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: 2 ledgers have entries that no bookie can read"
              runbook: docs/operate/alerts.md#gemingadataunreadable

  - name: the bookie that has it comes back
    interval: 1m
    input_series:
      - series: geminga_bookie_repair_unreadable{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0 2 2 0x57
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDataUnreadable", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: damage in a bookie
    interval: 1m
    input_series:
      - series: geminga_bookie_damage_found_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0x5 1x70
    alert_rule_test:
      - alertname: GemingaDataDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: bookie-0 found corrupted data"
              runbook: docs/operate/alerts.md#gemingadatadamaged
      - {alertname: GemingaDataDamaged, eval_time: 70m, exp_alerts: []}

  - name: damage in object storage
    interval: 1m
    input_series:
      - series: geminga_managed_ledger_object_damage_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1x70
    alert_rule_test:
      - alertname: GemingaDataDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 found corrupted data"
              runbook: docs/operate/alerts.md#gemingadatadamaged
      - {alertname: GemingaDataDamaged, eval_time: 70m, exp_alerts: []}

  - name: damage in a cursor
    interval: 1m
    input_series:
      - series: geminga_managed_ledger_damaged_cursor_entries_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1x70
    alert_rule_test:
      - alertname: GemingaDataDamaged
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 found corrupted data"
              runbook: docs/operate/alerts.md#gemingadatadamaged
      - {alertname: GemingaDataDamaged, eval_time: 70m, exp_alerts: []}

  - name: one entry comes with two contents
    interval: 1m
    input_series:
      - series: geminga_bookie_digest_conflicts_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0x5 1x10
    alert_rule_test:
      - alertname: GemingaWritersConflict
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: bookie-0 received conflicting contents for one entry"
              runbook: docs/operate/alerts.md#gemingawritersconflict

  - name: a pass stops itself
    interval: 1m
    input_series:
      - series: geminga_bookie_gc_refused_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 0x5 1x10
    alert_rule_test:
      - alertname: GemingaGarbageCollectionStopped
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: bookie, instance: bookie-0}
            exp_annotations:
              summary: "a: bookie-0 refuses to drop much of what it stores"
              runbook: docs/operate/alerts.md#gemingagarbagecollectionstopped

  - name: it was long ago, and the bookie starts again
    interval: 1m
    input_series:
      - series: geminga_bookie_damage_found_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 3x30 0x30
      - series: geminga_bookie_digest_conflicts_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 3x30 0x30
      - series: geminga_bookie_gc_refused_total{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 3x30 0x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDataDamaged", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaWritersConflict", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaGarbageCollectionStopped", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a transaction holds a topic up, which is reported once
    interval: 1m
    input_series:
      - series: geminga_broker_segment_oldest_transaction_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="t/n/orders", segment="0"}
        values: 0+60x10
      - series: geminga_transaction_oldest_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", coordinator="3"}
        values: 0+60x10
    alert_rule_test:
      - alertname: GemingaTransactionOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: t/n/orders}
            exp_annotations:
              summary: "a: a transaction on t/n/orders has been open for 10m 0s"
              runbook: docs/operate/alerts.md#gemingatransactionold

  - name: a transaction without messages stays open
    interval: 1m
    input_series:
      - series: geminga_transaction_oldest_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", coordinator="3"}
        values: 0+60x10
    alert_rule_test:
      - alertname: GemingaTransactionOld
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: a transaction has been open for 10m 0s"
              runbook: docs/operate/alerts.md#gemingatransactionold

  - name: a half message stays undecided, beside an ordinary backlog of the same age
    interval: 1m
    input_series:
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="t/n/orders$half", subscription="check", segment="0"}
        values: 0+60x20
      - series: geminga_broker_subscription_backlog_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="t/n/orders", subscription="check", segment="0"}
        values: 0+60x20
    promql_expr_test:
      - expr: ALERTS{alertname="GemingaHalfMessageUndecided"}
        eval_time: 10m
        exp_samples: []
    alert_rule_test:
      - alertname: GemingaHalfMessageUndecided
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, topic: t/n/orders$half}
            exp_annotations:
              summary: "a: a half message in t/n/orders$half has waited 20m 0s for a decision"
              runbook: docs/operate/alerts.md#gemingahalfmessageundecided

  - name: the log of a transaction coordinator is damaged
    interval: 1m
    input_series:
      - series: geminga_transaction_coordinator_damaged{geminga_cluster="a", geminga_role="broker", instance="broker-0", coordinator="3"}
        values: 0 1x10
    alert_rule_test:
      - alertname: GemingaTransactionCoordinatorDamaged
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, coordinator: "3"}
            exp_annotations:
              summary: "a: transaction coordinator 3 cannot read its log"
              runbook: docs/operate/alerts.md#gemingatransactioncoordinatordamaged

  - name: transactions commit every five minutes
    interval: 1m
    input_series:
      - series: geminga_broker_segment_oldest_transaction_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", topic="t/n/orders", segment="0"}
        values: 0+60x5 0+60x5 0+60x5 0x12
      - series: geminga_transaction_oldest_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0", coordinator="3"}
        values: 0+60x5 0+60x5 0+60x5 0x12
      - series: geminga_transaction_coordinator_damaged{geminga_cluster="a", geminga_role="broker", instance="broker-0", coordinator="3"}
        values: 0x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaTransactionOld", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaTransactionCoordinatorDamaged", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: uploads keep failing
    interval: 1m
    input_series:
      - series: geminga_managed_ledger_upload_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+1x40
    alert_rule_test:
      - alertname: GemingaUploadsFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: uploads to object storage keep failing"
              runbook: docs/operate/alerts.md#gemingauploadsfailing

  - name: uploads fail for five minutes
    interval: 1m
    input_series:
      - series: geminga_managed_ledger_upload_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+1x5 5x55
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaUploadsFailing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: payloads keep falling back to the bookies
    interval: 1m
    input_series:
      - series: geminga_diskless_fallback_bytes_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+1000x20
    alert_rule_test:
      - alertname: GemingaDisklessFallback
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: payloads of diskless topics go to the bookies"
              runbook: docs/operate/alerts.md#gemingadisklessfallback

  - name: payloads fall back for two minutes
    interval: 1m
    input_series:
      - series: geminga_diskless_fallback_bytes_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+1000x2 2000x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaDisklessFallback", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: staged payloads stay unreadable
    interval: 1m
    input_series:
      - series: geminga_diskless_failed_reads_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+1x10
    alert_rule_test:
      - alertname: GemingaStagedPayloadsUnreadable
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: payloads of diskless topics cannot be read"
              runbook: docs/operate/alerts.md#gemingastagedpayloadsunreadable

  - name: one read of staged payloads fails
    interval: 1m
    input_series:
      - series: geminga_diskless_failed_reads_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1x20
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaStagedPayloadsUnreadable", alertstate="firing"}[1d])
        eval_time: 20m
        exp_samples: []

  - name: every round of the collector fails
    interval: 1m
    input_series:
      - series: geminga_diskless_collection_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+0.5x80
    alert_rule_test:
      - alertname: GemingaStagingDeletionFailing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: staging objects cannot be deleted"
              runbook: docs/operate/alerts.md#gemingastagingdeletionfailing

  - name: one round of the collector fails
    interval: 1m
    input_series:
      - series: geminga_diskless_collection_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0 1x80
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaStagingDeletionFailing", alertstate="firing"}[1d])
        eval_time: 80m
        exp_samples: []

  - name: a pin is two hours old
    interval: 1m
    input_series:
      - series: geminga_diskless_pin_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+60x120
    alert_rule_test:
      - alertname: GemingaStagingObjectsHeld
        eval_time: 120m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: a segment keeps staging objects from being deleted"
              runbook: docs/operate/alerts.md#gemingastagingobjectsheld

  - name: pins end after half an hour
    interval: 1m
    input_series:
      - series: geminga_diskless_pin_age_seconds{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+60x30 0+60x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaStagingObjectsHeld", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: etcd is 85 % full
    interval: 1m
    input_series:
      - series: geminga_metadata_space_used_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 850x10
      - series: geminga_metadata_space_quota_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1000x10
      - series: geminga_metadata_space_used_bytes{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 850x10
      - series: geminga_metadata_space_quota_bytes{geminga_cluster="a", geminga_role="bookie", instance="bookie-0"}
        values: 1000x10
    alert_rule_test:
      - alertname: GemingaMetadataFilling
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: etcd has used 85% of its quota"
              runbook: docs/operate/alerts.md#gemingametadatafilling

  - name: etcd is 79 % full, or no quota is known
    interval: 1m
    input_series:
      - series: geminga_metadata_space_used_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 790x60
      - series: geminga_metadata_space_quota_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1000x60
      - series: geminga_metadata_space_used_bytes{geminga_cluster="b", geminga_role="broker", instance="broker-0"}
        values: 790x60
      - series: geminga_metadata_space_quota_bytes{geminga_cluster="b", geminga_role="broker", instance="broker-0"}
        values: 0x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMetadataFilling", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: two segments stay too hot while another broker begins to balance
    interval: 1m
    input_series:
      - series: geminga_broker_balance_hot_segments{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 2x8 0x20
      - series: geminga_broker_balance_hot_segments{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0x10 2x18
    alert_rule_test:
      - alertname: GemingaSegmentTooHot
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: 2 segments are too hot for any broker; `geminga cluster balance --dry-run` lists them, and `geminga topic split` or `geminga topic update --segments` spreads them"
              runbook: docs/operate/alerts.md#gemingasegmenttoohot

  - name: a segment is too hot for five minutes
    interval: 1m
    input_series:
      - series: geminga_broker_balance_hot_segments{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1x5 0x50
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaSegmentTooHot", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: a broker's memory stays near its limit, and it refuses clients
    interval: 1m
    input_series:
      - series: process_resident_memory_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 500x5 950x10
      - series: geminga_broker_memory_limit_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1000x16
      - series: geminga_broker_memory_refusals_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x10 3x5
    alert_rule_test:
      - alertname: GemingaMemoryNearLimit
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 uses 95% of its memory limit"
              runbook: docs/operate/alerts.md#gemingamemorynearlimit
      - alertname: GemingaClientsRefusedForMemory
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 refuses new connections, channels or streams of a tenant that has its share of the memory"
              runbook: docs/operate/alerts.md#gemingaclientsrefusedformemory

  - name: a broker's memory has a short peak, and its refusals are long past
    interval: 1m
    input_series:
      - series: process_resident_memory_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 800x10 950x2 800x40
      - series: geminga_broker_memory_limit_bytes{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 1000x60
      - series: geminga_broker_memory_refusals_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 3x30 0x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMemoryNearLimit", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaClientsRefusedForMemory", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: one broker's memory alarm lasts, and another's comes again and again
    interval: 1m
    input_series:
      - series: geminga_broker_memory_alarm{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x2 1x15
      - series: geminga_broker_memory_alarms_total{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0+4x17
    alert_rule_test:
      - alertname: GemingaMemoryAlarm
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 is short of memory, and holds back its largest tenants"
              runbook: docs/operate/alerts.md#gemingamemoryalarm
          - exp_labels: {severity: warning, geminga_cluster: a, geminga_role: broker, instance: broker-1}
            exp_annotations:
              summary: "a: broker-1 is short of memory, and holds back its largest tenants"
              runbook: docs/operate/alerts.md#gemingamemoryalarm

  - name: a broker has one short memory alarm
    interval: 1m
    input_series:
      - series: geminga_broker_memory_alarm{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1 0x30
      - series: geminga_broker_memory_alarms_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1x31
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMemoryAlarm", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: a tenant has nearly all its segments
    interval: 1m
    input_series:
      - series: geminga_broker_tenant_usage{geminga_cluster="a", geminga_role="broker", instance="broker-0", tenant="acme", policy="tenant_segments_max"}
        values: 95x15
      - series: geminga_broker_tenant_limit{geminga_cluster="a", geminga_role="broker", instance="broker-0", tenant="acme", policy="tenant_segments_max"}
        values: 100x15
      - series: geminga_broker_tenant_usage{geminga_cluster="a", geminga_role="broker", instance="broker-1", tenant="acme", policy="tenant_segments_max"}
        values: 95x15
      - series: geminga_broker_tenant_limit{geminga_cluster="a", geminga_role="broker", instance="broker-1", tenant="acme", policy="tenant_segments_max"}
        values: 100x15
    alert_rule_test:
      - alertname: GemingaTenantNearLimit
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, tenant: acme, policy: tenant_segments_max}
            exp_annotations:
              summary: "a: the tenant acme uses 95% of tenant_segments_max"
              runbook: docs/operate/alerts.md#gemingatenantnearlimit

  - name: a tenant uses its whole rate
    interval: 1m
    input_series:
      - series: geminga_broker_tenant_usage{geminga_cluster="a", geminga_role="broker", instance="broker-0", tenant="acme", policy="tenant_publish_bytes_per_s"}
        values: 100x30
      - series: geminga_broker_tenant_limit{geminga_cluster="a", geminga_role="broker", instance="broker-0", tenant="acme", policy="tenant_publish_bytes_per_s"}
        values: 100x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaTenantNearLimit", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: the newest backup is two hours old
    interval: 1m
    input_series:
      - series: geminga_broker_backup_time{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 60x121
      - series: geminga_broker_backup_time{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0x121
    alert_rule_test:
      - alertname: GemingaBackupLate
        eval_time: 121m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: the newest backup of etcd is 2h 0m 0s old"
              runbook: docs/operate/alerts.md#gemingabackuplate

  - name: there are no backups, or one broker knows only an old one
    interval: 1m
    input_series:
      - series: geminga_broker_backup_time{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x120
      - series: geminga_broker_backup_time{geminga_cluster="b", geminga_role="broker", instance="broker-0"}
        values: 60x120
      - series: geminga_broker_backup_time{geminga_cluster="b", geminga_role="broker", instance="broker-1"}
        values: 0+60x120
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaBackupLate", alertstate="firing"}[1d])
        eval_time: 120m
        exp_samples: []

  - name: one broker lacks the shared directory
    interval: 1m
    input_series:
      - series: geminga_broker_object_stores_wrong{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 2x10
      - series: geminga_broker_object_stores_wrong{geminga_cluster="a", geminga_role="broker", instance="broker-1"}
        values: 0x10
    alert_rule_test:
      - alertname: GemingaWrongObjectStore
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 does not see the cluster's object store"
              runbook: docs/operate/alerts.md#gemingawrongobjectstore

  - name: a broker's object store lacks a majority while the cluster starts
    interval: 1m
    input_series:
      - series: geminga_broker_object_stores_wrong{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 2 2 0x8
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaWrongObjectStore", alertstate="firing"}[1d])
        eval_time: 10m
        exp_samples: []

  - name: no backup ever succeeds
    interval: 1m
    input_series:
      - series: geminga_broker_backup_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0+6x40
    alert_rule_test:
      - alertname: GemingaBackupFailing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: backups keep failing"
              runbook: docs/operate/alerts.md#gemingabackupfailing

  - name: one backup fails
    interval: 1m
    input_series:
      - series: geminga_broker_backup_failures_total{geminga_cluster="a", geminga_role="broker", instance="broker-0"}
        values: 0x5 1x55
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaBackupFailing", alertstate="firing"}[1d])
        eval_time: 60m
        exp_samples: []

  - name: an etcd member disappears, and later a second one
    interval: 1m
    input_series:
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-0"}
        values: 1x2 stale
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-1"}
        values: 1x20 stale
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-2"}
        values: 1x20 0x10
    alert_rule_test:
      - alertname: GemingaEtcdMemberMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a}
            exp_annotations:
              summary: "a: only two etcd members work"
              runbook: docs/operate/alerts.md#gemingaetcdmembermissing
      - alertname: GemingaEtcdNoLeader
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a}
            exp_annotations:
              summary: "a: etcd has no leader"
              runbook: docs/operate/alerts.md#gemingaetcdnoleader

  - name: an etcd member restarts
    interval: 1m
    input_series:
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-0"}
        values: 1x5 0x3 1x25
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-1"}
        values: 1x30
      - series: etcd_server_has_leader{geminga_cluster="a", geminga_role="etcd", instance="etcd-2"}
        values: 1x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="0.512"}
        values: 0+100x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="1.024"}
        values: 0+100x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="+Inf"}
        values: 0+100x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaEtcdMemberMissing", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaEtcdNoLeader", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaEtcdDiskSlow", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: a tenth of an etcd member's syncs are slow
    interval: 1m
    input_series:
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="0.512"}
        values: 0+90x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="1.024"}
        values: 0+100x30
      - series: etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster="a", geminga_role="etcd", instance="etcd-0", le="+Inf"}
        values: 0+100x30
    alert_rule_test:
      - alertname: GemingaEtcdDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, instance: etcd-0}
            exp_annotations:
              summary: "a: the disk of etcd-0 syncs slowly"
              runbook: docs/operate/alerts.md#gemingaetcddiskslow

  - name: a mirror is in trouble while another broker takes it over
    interval: 1m
    input_series:
      - series: geminga_broker_mirror_failing{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 1x7 stale
      - series: geminga_broker_mirror_failing{geminga_cluster="a", instance="broker-1", mirror="old"}
        values: _x9 1x10
      - series: geminga_broker_mirror_lag_seconds{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 600x7 stale
      - series: geminga_broker_mirror_lag_seconds{geminga_cluster="a", instance="broker-1", mirror="old"}
        values: _x9 600x10
      - series: geminga_broker_mirror_diverged_topics{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x10 2x10
      - series: geminga_broker_mirror_incomplete_topics{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x10 2x10
      - series: geminga_broker_mirror_written_after_promotion{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x10 2x10
    alert_rule_test:
      - alertname: GemingaMirrorFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, mirror: old}
            exp_annotations:
              summary: "a: mirror old cannot copy everything"
              runbook: docs/operate/alerts.md#gemingamirrorfailing
      - alertname: GemingaMirrorLagging
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, mirror: old}
            exp_annotations:
              summary: "a: mirror old is 10m 0s behind its source"
              runbook: docs/operate/alerts.md#gemingamirrorlagging
      - alertname: GemingaMirrorDiverged
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, mirror: old}
            exp_annotations:
              summary: "a: mirror old has stopped copying 2 topics whose source was replaced or truncated"
              runbook: docs/operate/alerts.md#gemingamirrordiverged
      - alertname: GemingaMirrorIncomplete
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, mirror: old}
            exp_annotations:
              summary: "a: mirror old lacks offsets of 2 topics, which the source deleted first"
              runbook: docs/operate/alerts.md#gemingamirrorincomplete
      - alertname: GemingaMirrorSourceWritten
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, mirror: old}
            exp_annotations:
              summary: "a: mirror old has 2 promoted topics that were still written at the source"
              runbook: docs/operate/alerts.md#gemingamirrorsourcewritten

  - name: a mirror's source restarts, and the mirror catches up
    interval: 1m
    input_series:
      - series: geminga_broker_mirror_failing{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x5 1x3 0x50
      - series: geminga_broker_mirror_lag_seconds{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 5x5 60+60x10 5x45
      - series: geminga_broker_mirror_diverged_topics{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x60
      - series: geminga_broker_mirror_incomplete_topics{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x60
      - series: geminga_broker_mirror_written_after_promotion{geminga_cluster="a", instance="broker-0", mirror="old"}
        values: 0x60
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorFailing", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorLagging", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorDiverged", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorIncomplete", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorSourceWritten", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []

  - name: two clusters do not finish changing sides
    interval: 1m
    input_series:
      - series: geminga_broker_mirror_switching{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 1x20
      - series: geminga_broker_mirror_forced{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 1x20
      - series: geminga_broker_mirror_needs_fail_back{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 1x20
    alert_rule_test:
      - alertname: GemingaMirrorSwitchStuck
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, mirror: dr}
            exp_annotations:
              summary: "a: mirror dr has not finished its switch, and both clusters may be on standby"
              runbook: docs/operate/alerts.md#gemingamirrorswitchstuck
      - alertname: GemingaMirrorBothWritable
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, mirror: dr}
            exp_annotations:
              summary: "a: mirror dr was promoted by force, and the other cluster may still be writable"
              runbook: docs/operate/alerts.md#gemingamirrorbothwritable
      - alertname: GemingaMirrorNeedsFailBack
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, geminga_cluster: a, mirror: dr}
            exp_annotations:
              summary: "a: mirror dr copies nothing until its fail-back is complete"
              runbook: docs/operate/alerts.md#gemingamirrorneedsfailback

  - name: two clusters change sides within two minutes
    interval: 1m
    input_series:
      - series: geminga_broker_mirror_switching{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 0x5 1 1 0x30
      - series: geminga_broker_mirror_forced{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 0x5 1 1 0x30
      - series: geminga_broker_mirror_needs_fail_back{geminga_cluster="a", instance="broker-0", mirror="dr"}
        values: 0x5 1 1 0x30
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorSwitchStuck", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorBothWritable", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []
      - expr: count_over_time(ALERTS{alertname="GemingaMirrorNeedsFailBack", alertstate="firing"}[1d])
        eval_time: 30m
        exp_samples: []

  - name: a one-way send is refused
    interval: 1m
    input_series:
      - series: geminga_broker_rocketmq_one_way_refused_total{geminga_cluster="a", instance="broker-0"}
        values: 0x10 1x10
    alert_rule_test:
      - alertname: GemingaOneWaySendsRefused
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, geminga_cluster: a, instance: broker-0}
            exp_annotations:
              summary: "a: broker-0 has refused one-way sends of RocketMQ clients"
              runbook: docs/operate/alerts.md#gemingaonewaysendsrefused

  - name: a broker that refused one-way sends long ago restarts
    interval: 1m
    input_series:
      - series: geminga_broker_rocketmq_one_way_refused_total{geminga_cluster="a", instance="broker-0"}
        values: 3x20 0x40
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname="GemingaOneWaySendsRefused", alertstate="firing"}[1d])
        eval_time: 50m
        exp_samples: []
