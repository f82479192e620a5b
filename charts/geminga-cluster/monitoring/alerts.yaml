# Alerts of Geminga. The targets need two labels: geminga_cluster, geminga_role.
# `scripts/monitoring docs` makes docs/operate/alerts.md from the comments Fires and Action of each alert.
#
# Every selector has geminga_cluster=~".*", in just these characters: the chart puts its own cluster there.
groups:
  - name: geminga-subscriptions
    rules:
      # During a move, no broker or two brokers report a segment for a moment: the window covers the first case, the max the second.
      - record: geminga:subscription_backlog:max5m
        expr: |
          sum by (geminga_cluster, topic, subscription) (
            max by (geminga_cluster, topic, subscription, segment) (
              max_over_time(geminga_broker_subscription_backlog{geminga_cluster=~".*"}[5m])
            )
          )

      - record: geminga:subscription_delayed:max5m
        expr: |
          sum by (geminga_cluster, topic, subscription) (
            max by (geminga_cluster, topic, subscription, segment) (
              max_over_time(geminga_broker_subscription_backlog_delayed{geminga_cluster=~".*"}[5m])
            )
          )

      # Messages that are not due are no lag. Brokers of earlier versions do not report them.
      - record: geminga:subscription_lag:max5m
        expr: |
          geminga:subscription_backlog:max5m{geminga_cluster=~".*"} - geminga:subscription_delayed:max5m{geminga_cluster=~".*"}
          or geminga:subscription_backlog:max5m{geminga_cluster=~".*"}

      # Only backlogs that grow and have old messages: a backlog that keeps up with the traffic is young.
      - record: geminga:subscription_backlog:growth10m
        expr: |
          (
            geminga:subscription_lag:max5m{geminga_cluster=~".*"}
            - geminga:subscription_lag:max5m{geminga_cluster=~".*"} offset 10m
          ) >= 10
          and on (geminga_cluster, topic, subscription)
          max_over_time(geminga_broker_subscription_backlog_age_seconds{geminga_cluster=~".*"}[5m]) > 300

      - alert: GemingaLagGrowing
        # Fires: For 20 min, consumer lag has grown by at least 10 messages per 10 min, and the oldest due message is older than 5 min.
        # Action: Run `geminga sub explain TOPIC SUB` for the cause. Start or add consumers. To skip the backlog, run
        # `geminga sub seek TOPIC SUB --to latest`. See [Growing lag](docs/runbooks/lag.md).
        expr: geminga:subscription_backlog:growth10m{geminga_cluster=~".*"}
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the backlog of {{ $labels.subscription }} on {{ $labels.topic }}
            grows by {{ $value | humanize }} messages in 10 minutes
          runbook: docs/operate/alerts.md#gemingalaggrowing

      # The value is the time for which one message has been stuck, so a series of slow messages does not add up.
      # The window covers a consumer that is absent between two attempts.
      - alert: GemingaSubscriptionStuck
        # Fires: One message has been stuck for 5 min: it keeps failing, its consumer does not finish it, or its workers are stalled.
        # Action: `geminga sub explain TOPIC SUB` names the message, its error and its consumer. Fix or restart the consumer, or run
        # `geminga sub dead-letter TOPIC SUB SEGMENT:OFFSET`. If a handler rightly takes that long, silence the cause `held_too_long` for
        # its subscription. See [A stuck key](docs/runbooks/stuck-key.md) and [A hung consumer](docs/runbooks/hung-consumer.md).
        expr: |
          max by (geminga_cluster, topic, subscription, cause) (
            max_over_time(geminga_broker_subscription_stuck_seconds{geminga_cluster=~".*"}[2m])
          ) > 300
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: a message of {{ $labels.subscription }} on {{ $labels.topic }}
            has been stuck for {{ $value | humanizeDuration }}, because
            {{ if eq $labels.cause "keeps_failing" }}it keeps failing{{ else if eq $labels.cause "worker_stalled" }}its
            workers make no progress{{ else }}its consumer does not finish it{{ end }}.
            Run: geminga sub explain {{ $labels.topic }} {{ $labels.subscription }}
          runbook: docs/operate/alerts.md#gemingasubscriptionstuck

      # The count moves with its segment, to a series that begins above 0: so segments are compared, not series.
      - alert: GemingaDeadLetters
        # Fires: A subscription sent a message to its dead-letter queue in the last 30 min.
        # Action: `geminga sub dlq ls TOPIC SUB` shows the reasons. Fix the consumer, then run `geminga sub dlq replay TOPIC SUB`, which
        # redelivers [only to that subscription](docs/guides/failures.md#replay-and-discard), or `geminga sub dlq discard`.
        expr: |
          sum by (geminga_cluster, topic, subscription) (
            max by (geminga_cluster, topic, subscription, segment) (
              last_over_time(geminga_broker_subscription_dead_letters{geminga_cluster=~".*"}[5m])
            )
            - min by (geminga_cluster, topic, subscription, segment) (
              min_over_time(geminga_broker_subscription_dead_letters{geminga_cluster=~".*"}[30m])
            )
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.subscription }} on {{ $labels.topic }}
            dead-lettered {{ $value | humanize }} messages in 30 minutes
          runbook: docs/operate/alerts.md#gemingadeadletters

  - name: geminga-transactions
    rules:
      # A segment's series names the topic. The coordinators also know transactions that have only acknowledged, or cannot complete.
      - alert: GemingaTransactionOld
        # Fires: For 1 min, a transaction has been open for more than 5 min. Ordered consumers of its segments wait for it.
        # Action: `geminga txn ls` shows it and its principal. If its client is gone for good, run `geminga txn abort ID`. A Flink job
        # that is restarting still needs its transaction: an abort would lose those messages.
        expr: |
          max by (geminga_cluster, topic) (geminga_broker_segment_oldest_transaction_age_seconds{geminga_cluster=~".*"}) > 300
          or on (geminga_cluster)
          max by (geminga_cluster) (geminga_transaction_oldest_age_seconds{geminga_cluster=~".*"}) > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: a transaction{{ with $labels.topic }} on {{ . }}{{ end }}
            has been open for {{ $value | humanizeDuration }}
          runbook: docs/operate/alerts.md#gemingatransactionold

      # The backlog of a hidden topic TOPIC$half is the undecided half messages and their dead letters.
      - alert: GemingaHalfMessageUndecided
        # Fires: A half message has been due for a check, or a dead letter, for more than 15 min. Up to 1 GiB of the half messages after
        # it are not trimmed meanwhile.
        # Action: Run `geminga topic half ls TOPIC`, without the ending `$half`. For undecided messages, start a producer with a checker.
        # For a dead letter, look up its local transaction, and run `geminga topic half commit` or `rollback`.
        expr: |
          max by (geminga_cluster, topic) (
            max_over_time(geminga_broker_subscription_backlog_age_seconds{geminga_cluster=~".*", topic=~".+[$]half"}[5m])
          ) > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: a half message in {{ $labels.topic }}
            has waited {{ $value | humanizeDuration }} for a decision
          runbook: docs/operate/alerts.md#gemingahalfmessageundecided

      - alert: GemingaTransactionCoordinatorDamaged
        # Fires: For 2 min, a transaction coordinator has been unable to read its log. Its transactions cannot end.
        # Action: Bring back the bookies that hold the log: `geminga ledger ls --under-replicated`. If they are lost, run
        # `geminga txn recover COORDINATOR --accept-loss`, which aborts its open transactions.
        expr: max by (geminga_cluster, coordinator) (geminga_transaction_coordinator_damaged{geminga_cluster=~".*"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: transaction coordinator {{ $labels.coordinator }} cannot read its log
          runbook: docs/operate/alerts.md#gemingatransactioncoordinatordamaged

  - name: geminga-members
    rules:
      # A pod that is gone is no target, and has no `up` of 0: any node seen in the last hour identifies the cluster.
      - alert: GemingaNoBrokerUp
        # Fires: No broker has answered Prometheus for 2 min.
        # Action: If `geminga cluster check` passes, only the scrape fails: see Prometheus' targets page. Otherwise start the brokers and
        # read their logs. On Kubernetes, run `geminga kube status`. See [A lost node](docs/runbooks/lost-node.md).
        expr: |
          group by (geminga_cluster) (last_over_time(up{geminga_cluster=~".*", geminga_role!=""}[1h]))
          unless on (geminga_cluster)
          up{geminga_cluster=~".*", geminga_role=~"broker|standalone"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: no broker answers
          runbook: docs/operate/alerts.md#geminganobrokerup

      - alert: GemingaSegmentsUnavailable
        # Fires: For 2 min, brokers have had segments that they cannot load, so clients can neither publish to them nor read them.
        # Action: `geminga cluster status` names one, its error and the next step, which is usually to start the bookies that are down.
        # See [Unavailable segments](docs/runbooks/unavailable-segments.md).
        expr: sum by (geminga_cluster) (geminga_broker_unavailable_segments{geminga_cluster=~".*"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} segments cannot be loaded, so clients cannot use them;
            `geminga cluster status` names the cause and the next step
          runbook: docs/operate/alerts.md#gemingasegmentsunavailable

      - alert: GemingaSegmentsNotServed
        # Fires: For 5 min, a broker's loads of segments have kept failing, be it the same segments or others.
        # Action: The broker's log names the topic and the cause. Check `geminga topic where TOPIC` and `geminga bookie ls`: loading needs
        # etcd and the bookies of the last ledger.
        expr: sum by (geminga_cluster, instance) (increase(geminga_broker_segment_load_failures_total{geminga_cluster=~".*"}[3m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} keeps failing to load segments
          runbook: docs/operate/alerts.md#gemingasegmentsnotserved

      - alert: GemingaClaimsProvisional
        # Fires: etcd has not confirmed a broker's topic ownership for 2 min. Loaded topics keep working, but changes and failover wait.
        # Action: Run `etcdctl endpoint health --cluster`, and check the network from that broker to etcd. If etcd's data is gone,
        # [restore it](docs/operate/backup.md#when-etcd-is-lost).
        expr: geminga_broker_provisional{geminga_cluster=~".*"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: etcd does not confirm what {{ $labels.instance }} owns
          runbook: docs/operate/alerts.md#gemingaclaimsprovisional

      - alert: GemingaBrokerCutOff
        # Fires: A broker has [stepped aside](docs/operate/cluster.md#failover) for 2 min. The others carry its load.
        # Action: `geminga cluster status` and its log say what it cannot reach. Check the network and its firewall rules; the broker
        # returns by itself.
        expr: geminga_broker_stepped_aside{geminga_cluster=~".*"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} is cut off, and has stepped aside
          runbook: docs/operate/alerts.md#gemingabrokercutoff

      # Only the broker that balances reports them: the window covers a change of that broker.
      - alert: GemingaSegmentTooHot
        # Fires: For 15 min, one segment alone has overloaded its broker, so that no move evens out the load.
        # Action: `geminga cluster balance --dry-run` names the segment. [Spread its messages](docs/operate/sizing.md#splitting-segments):
        # `geminga topic split TOPIC SEGMENT`, or with Kafka's or Pulsar's partitioner `geminga topic update TOPIC --segments N`. If a
        # Topic resource names `segments`, raise that number instead. A split does not help with
        # [AMQP publishers, or producers with their own sequence numbers](docs/operate/sizing.md#producers-that-do-not-spread).
        expr: max by (geminga_cluster) (max_over_time(geminga_broker_balance_hot_segments{geminga_cluster=~".*"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} segments are too hot for any broker;
            `geminga cluster balance --dry-run` lists them, and `geminga topic split` or `geminga topic update --segments` spreads them
          runbook: docs/operate/alerts.md#gemingasegmenttoohot

      - alert: GemingaMemoryNearLimit
        # Fires: For 5 min, a broker's resident memory has been above 90 % of `memory.limit_bytes`.
        # Action: The overview dashboard shows
        # [which tenants hold memory](docs/operate/tenants.md#memory-of-connections-channels-and-streams). The rest is caches,
        # [topics and delayed messages](docs/operate/sizing.md#memory). Raise the container's limit, and `memory.limit_bytes` if it is
        # set, or add a broker.
        expr: process_resident_memory_bytes{geminga_cluster=~".*"} / geminga_broker_memory_limit_bytes{geminga_cluster=~".*"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit
          runbook: docs/operate/alerts.md#gemingamemorynearlimit

      - alert: GemingaMemoryAlarm
        # Fires: For 5 min, a broker's [memory alarm](docs/reference/limits.md#the-memory-alarm) has lasted or kept returning.
        # Action: The console's memory page names the tenant and the kind. Repair its stalled consumers or throttled publishers, raise the
        # memory limit, or add brokers.
        expr: >-
          geminga_broker_memory_alarm{geminga_cluster=~".*"} > 0
          or increase(geminga_broker_memory_alarms_total{geminga_cluster=~".*"}[3m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} is short of memory, and holds back its largest tenants
          runbook: docs/operate/alerts.md#gemingamemoryalarm

      - alert: GemingaTenantNearLimit
        # Fires: For 5 min, a tenant has used over 90 % of its [total](docs/operate/tenants.md#tenant-totals) of stored bytes, segments,
        # namespaces or connections.
        # Action: `geminga tenant describe` shows its use. Delete what it does not need, shorten its retention, or raise the total with
        # `geminga policy set`.
        expr: >-
          max by (geminga_cluster, tenant, policy) (
            geminga_broker_tenant_usage{geminga_cluster=~".*", policy=~".*_max"} / geminga_broker_tenant_limit{geminga_cluster=~".*"}
          ) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of {{ $labels.policy }}
          runbook: docs/operate/alerts.md#gemingatenantnearlimit

      - alert: GemingaClientsRefusedForMemory
        # Fires: In the last 15 min a broker refused a connection, an AMQP channel or a stream, because its tenant had its
        # [share of the memory](docs/operate/tenants.md#memory-of-connections-channels-and-streams).
        # Action: `topk(5, geminga_broker_tenant_memory_bytes)` names the tenant and the kind. A value that only grows is a leak: restart
        # that application, and make it close what it opens. Otherwise raise the memory limit or add a broker.
        expr: increase(geminga_broker_memory_refusals_total{geminga_cluster=~".*"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} refuses new connections, channels or streams
            of a tenant that has its share of the memory
          runbook: docs/operate/alerts.md#gemingaclientsrefusedformemory

      - alert: GemingaOneWaySendsRefused
        # Fires: In the last 15 min a broker refused a RocketMQ client's one-way send. The client does not notice, so the message is lost.
        # Action: The broker's log has the cause, once for each connection. Fix that, and send synchronously what must not be lost.
        expr: increase(geminga_broker_rocketmq_one_way_refused_total{geminga_cluster=~".*"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} has refused one-way sends of RocketMQ clients
          runbook: docs/operate/alerts.md#gemingaonewaysendsrefused

      - alert: GemingaMemberDown
        # Fires: A broker, bookie or etcd member has not answered Prometheus for 5 min.
        # Action: `geminga broker ls` and `geminga bookie ls` show whether it is really down. Start it: after 10 min a bookie is
        # [declared lost](docs/operate/cluster.md#replication). See [A lost node](docs/runbooks/lost-node.md).
        expr: up{geminga_cluster=~".*", geminga_role!=""} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the {{ $labels.geminga_role }} {{ $labels.instance }} does not answer
          runbook: docs/operate/alerts.md#gemingamemberdown

      - alert: GemingaMemberWaiting
        # Fires: A process has waited 5 min for a dependency.
        # Action: The label `for` and the log name the dependency. Check `metadata.endpoints` with `geminga config show broker` or
        # `bookie`, and check that no other process has the same name. See [A lost node](docs/runbooks/lost-node.md).
        expr: geminga_process_waiting{geminga_cluster=~".*"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} is not ready, and waits for: {{ $labels.for }}
          runbook: docs/operate/alerts.md#gemingamemberwaiting

      - record: geminga:clock_offset:seconds
        expr: |
          geminga_process_clock_seconds{geminga_cluster=~".*", geminga_role!=""}
          - timestamp(geminga_process_clock_seconds{geminga_cluster=~".*", geminga_role!=""})

      # The cluster's time is the median of its nodes, so Prometheus's own clock does not matter.
      - alert: GemingaClockSkew
        # Fires: A node's clock has differed from the median of its cluster by more than 2 s for 5 min. It takes three nodes to tell which
        # one is wrong, and a standalone never fires it.
        # Action: Repair the time synchronization of its machine. Do not restart a broker before that: it
        # [trusts the clock that it starts with](docs/operate/tiering.md#clocks). If the repair takes long, run `geminga broker drain ID`.
        expr: |
          abs(
            geminga:clock_offset:seconds{geminga_cluster=~".*"}
            - on (geminga_cluster) group_left ()
            quantile by (geminga_cluster) (0.5, geminga:clock_offset:seconds{geminga_cluster=~".*"})
          ) > 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the clock of {{ $labels.instance }} differs from the cluster's by {{ $value | humanizeDuration }}
          runbook: docs/operate/alerts.md#gemingaclockskew

      - alert: GemingaNotScraped
        # Fires: No target has had the required labels for 15 min.
        # Action: Add [the labels](docs/operate/monitoring.md#without-the-chart). With the chart, set `podMonitor.enabled`, and the
        # `podMonitor.labels` that your Prometheus selects.
        expr: absent(up{geminga_cluster=~".*", geminga_role!=""})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ or $labels.geminga_cluster "Geminga" }}: Prometheus has no target with the label geminga_role
          runbook: docs/operate/alerts.md#geminganotscraped

      # 0 means that there is no certificate.
      - alert: GemingaCertificateExpiring
        # Fires: A node's certificate expires within 14 days.
        # Action: [Renew it](docs/operate/tls.md#certificate-rotation), for example with `geminga tls issue certs`. No restart is needed.
        # On Kubernetes, find out why [automatic renewal](docs/operate/kubernetes-access.md#certificates) failed.
        expr: (geminga_tls_expiry_timestamp_seconds{geminga_cluster=~".*"} > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          runbook: docs/operate/alerts.md#gemingacertificateexpiring

      - alert: GemingaCertificateAlmostExpired
        # Fires: A node's certificate expires within 3 days.
        # Action: Renew it now. Clients and other nodes refuse an expired certificate.
        expr: (geminga_tls_expiry_timestamp_seconds{geminga_cluster=~".*"} > 0) - time() < 3 * 86400
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          runbook: docs/operate/alerts.md#gemingacertificatealmostexpired

  - name: geminga-storage
    rules:
      # Each bookie reports the count of the whole cluster.
      - alert: GemingaUnderReplicated
        # Fires: Ledgers have been under-replicated for 15 min.
        # Action: Check `geminga ledger ls --under-replicated` and `geminga bookie ls`. If the number falls, wait. Otherwise restart the
        # bookie or add one: a new replica needs a writable bookie that does not have the ledger. See
        # [A lost node](docs/runbooks/lost-node.md).
        expr: max by (geminga_cluster) (max_over_time(geminga_bookie_repair_listed{geminga_cluster=~".*"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} ledgers are under-replicated
          runbook: docs/operate/alerts.md#gemingaunderreplicated

      - alert: GemingaNotEnoughBookies
        # Fires: For 5 min, requests have failed with `NOT_ENOUGH_BOOKIES`.
        # Action: Check `geminga bookie ls`. Start bookies that are down, and free disk space on those that are read-only. See
        # [A lost node](docs/runbooks/lost-node.md) and [A full disk](docs/runbooks/full-disk.md).
        expr: sum by (geminga_cluster) (increase(geminga_broker_refused_total{geminga_cluster=~".*", reason="NOT_ENOUGH_BOOKIES"}[3m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: requests are refused because too few bookies are writable
          runbook: docs/operate/alerts.md#geminganotenoughbookies

      - alert: GemingaDiskFilling
        # Fires: For 15 min, a bookie's disk has been 80 % full, or half full and due to reach 90 % within 4 hours at the last hour's
        # rate.
        # Action: Enlarge the disk or add a bookie. `geminga top` shows backlogs that hold messages.
        # `geminga policy set TENANT/NAMESPACE/TOPIC --retention-ms 1d` shortens retention. See [A full disk](docs/runbooks/full-disk.md).
        expr: |
          geminga_bookie_disk_used_permille{geminga_cluster=~".*"} / 1000 >= 0.8
          or (
            geminga_bookie_disk_used_permille{geminga_cluster=~".*"} / 1000 >= 0.5
            and predict_linear(geminga_bookie_disk_used_permille{geminga_cluster=~".*"}[1h], 4 * 3600) >= 900
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            is {{ $value | humanizePercentage }} full, and accepts no new messages from 90%
          runbook: docs/operate/alerts.md#gemingadiskfilling

      # As the bookie does it: read-only from 90 % on, until it is below 85 %.
      - alert: GemingaDiskFull
        # Fires: A bookie's disk has been 90 % full for 2 min, so it accepts no new messages. The alert ends below 85 %.
        # Action: [Free space](docs/runbooks/full-disk.md#fix-it) before 97 %, where consumer acks stop too. Never delete files by hand.
        expr: |
          geminga_bookie_disk_used_permille{geminga_cluster=~".*"} / 1000 >= 0.9
          or (
            geminga_bookie_disk_used_permille{geminga_cluster=~".*"} / 1000 >= 0.85
            and on (geminga_cluster, instance, bookie, disk) ALERTS{geminga_cluster=~".*", alertname="GemingaDiskFull"}
          )
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            is {{ $value | humanizePercentage }} full, and accepts no new messages
          runbook: docs/operate/alerts.md#gemingadiskfull

      - alert: GemingaDiskStalled
        # Fires: For 1 min, a bookie's disk has completed no sync within 10 s. The bookie is not writable, and is declared lost after 10
        # min.
        # Action: [Check the volume](docs/runbooks/lost-node.md#a-slow-or-stalled-disk), and the kernel's log of its machine. The bookie
        # returns by itself once the disk works. If the disk is broken, run `geminga bookie drain NAME`.
        expr: geminga_bookie_disk_stalled{geminga_cluster=~".*"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            completes no sync, and accepts no new messages
          runbook: docs/operate/alerts.md#gemingadiskstalled

      - alert: GemingaDiskLost
        # Fires: A bookie has given up one of its disks. Its ledgers are copied to another of its disks, so it has less space and
        # throughput.
        # Action: [Replace the disk](docs/operate/cluster.md#when-one-disk-fails).
        expr: geminga_bookie_disk_lost{geminga_cluster=~".*"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} has lost disk {{ $labels.disk }}, and stores its ledgers on another
          runbook: docs/operate/alerts.md#gemingadisklost

      # A disk that is often slow recovers in between.
      - alert: GemingaDiskSlow
        # Fires: For 5 min, a bookie's disk has been [slow](docs/runbooks/lost-node.md#a-slow-or-stalled-disk) during most of the last 10
        # min. New ledgers prefer other bookies.
        # Action: Move other load off the disk, or give it a faster volume. If all bookies are slow, add bookies.
        expr: avg_over_time(geminga_bookie_disk_slow{geminga_cluster=~".*"}[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            needs seconds for a sync
          runbook: docs/operate/alerts.md#gemingadiskslow

      - alert: GemingaDataUnreadable
        # Fires: For 5 min, ledgers have had entries that no bookie can serve.
        # Action: Run `geminga ledger ls --under-replicated`, then `geminga ledger describe ID` to find the bookies. Bring those back with
        # their disks, and delete no volume. See [Storage failures](docs/runbooks/lost-node.md#storage-failures).
        expr: max by (geminga_cluster) (geminga_bookie_repair_unreadable{geminga_cluster=~".*"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} ledgers have entries that no bookie can read
          runbook: docs/operate/alerts.md#gemingadataunreadable

      - alert: GemingaDataDamaged
        # Fires: In the last hour a bookie missed a file or could not read one, or a checksum failed on a bookie, in object storage or in
        # a subscription's cursor.
        # Action: The log says where. A bookie's data is re-replicated; if it recurs or its ledgers stay under-replicated, run
        # `geminga bookie drain NAME` and replace the disk. For object storage, run `geminga tier verify TOPIC`. A damaged cursor causes
        # redeliveries. See [Storage failures](docs/runbooks/lost-node.md#storage-failures).
        expr: |
          increase(geminga_bookie_damage_found_total{geminga_cluster=~".*"}[1h]) > 0
          or increase(geminga_managed_ledger_object_damage_total{geminga_cluster=~".*"}[1h]) > 0
          or increase(geminga_managed_ledger_damaged_cursor_entries_total{geminga_cluster=~".*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            found corrupted data
          runbook: docs/operate/alerts.md#gemingadatadamaged

      - alert: GemingaWritersConflict
        # Fires: In the last hour a bookie refused an entry because it already holds that entry with different bytes.
        # Action: This is a bug. Save the logs of that bookie and of the brokers (`geminga kube report`) and the output of
        # `geminga ledger describe ID`, and report it.
        expr: increase(geminga_bookie_digest_conflicts_total{geminga_cluster=~".*"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            received conflicting contents for one entry
          runbook: docs/operate/alerts.md#gemingawritersconflict

      - alert: GemingaGarbageCollectionStopped
        # Fires: In the last hour a bookie's garbage collection would have dropped more than a fifth of its data, with no record of
        # deletion and no full copies shown by other bookies.
        # Action: That data is kept. If `geminga bookie ls` shows a bookie down, start it. Otherwise check with `geminga cluster status`
        # that etcd is the right one and not an old snapshot. If it is old,
        # [restore in place](docs/operate/backup.md#when-etcd-was-rolled-back-to-a-snapshot).
        expr: increase(geminga_bookie_gc_refused_total{geminga_cluster=~".*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            refuses to drop much of what it stores
          runbook: docs/operate/alerts.md#gemingagarbagecollectionstopped

      - alert: GemingaWrongObjectStore
        # Fires: For 5 min, a broker's `tier.url` or `backup.url` has not led to
        # [the cluster's object store](docs/operate/tiering.md#the-marker). It writes nothing there, and may not find offloaded messages.
        # Action: `geminga cluster status` names the setting, and the broker's log the marker. Mount the shared directory, or correct the
        # URL. Until then, `geminga broker drain NAME` moves its topics to other brokers.
        expr: max by (geminga_cluster, instance) (geminga_broker_object_stores_wrong{geminga_cluster=~".*"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} does not see the cluster's object store
          runbook: docs/operate/alerts.md#gemingawrongobjectstore

      - alert: GemingaUploadsFailing
        # Fires: Uploads to object storage have failed for 30 min.
        # Action: `geminga tier status TOPIC` shows the last error. Check `tier.url` and its credentials. The messages stay on the bookies
        # meanwhile.
        expr: sum by (geminga_cluster) (increase(geminga_managed_ledger_upload_failures_total{geminga_cluster=~".*"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: uploads to object storage keep failing
          runbook: docs/operate/alerts.md#gemingauploadsfailing

      - alert: GemingaDisklessFallback
        # Fires: For 10 min, payloads of [diskless topics](docs/operate/diskless.md#when-the-object-store-fails) have gone to the bookies,
        # because the object store fails or is slow.
        # Action: The brokers' logs have the error. Check `tier.url` and its credentials. No message is lost, but the bookies' disks fill,
        # and bytes cross zones.
        expr: sum by (geminga_cluster) (increase(geminga_diskless_fallback_bytes_total{geminga_cluster=~".*"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: payloads of diskless topics go to the bookies
          runbook: docs/operate/alerts.md#gemingadisklessfallback

      - alert: GemingaStagedPayloadsUnreadable
        # Fires: For 5 min, reads of payloads in staging objects have failed. Their consumers wait.
        # Action: The brokers' logs name the cause. Make the object store reachable. If an object is missing, remove any lifecycle rule
        # from the bucket, and [restore the object or skip it](docs/operate/diskless.md#a-lost-staging-object).
        expr: sum by (geminga_cluster) (increase(geminga_diskless_failed_reads_total{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: payloads of diskless topics cannot be read
          runbook: docs/operate/alerts.md#gemingastagedpayloadsunreadable

      - alert: GemingaStagingDeletionFailing
        # Fires: For an hour, the deletion of [staging objects](docs/operate/diskless.md#when-objects-are-deleted) has kept failing.
        # That costs storage, and loses nothing.
        # Action: Look for `failed to delete staging objects` in the brokers' logs, which has the cause. Brokers must be allowed to list
        # and delete in the bucket.
        expr: sum by (geminga_cluster) (increase(geminga_diskless_collection_failures_total{geminga_cluster=~".*"}[10m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: staging objects cannot be deleted
          runbook: docs/operate/alerts.md#gemingastagingdeletionfailing

      - alert: GemingaStagingObjectsHeld
        # Fires: For 15 min, a ledger has kept [staging objects](docs/operate/diskless.md#when-objects-are-deleted) for more than an hour.
        # That costs storage, and loses nothing.
        # Action: `geminga doctor` names the topic and the next step, also for a
        # [lost object](docs/operate/diskless.md#a-lost-staging-object). Check `geminga tier status TOPIC` and `geminga backup ls`. After
        # a restore, run `geminga restore confirm`.
        expr: max by (geminga_cluster) (geminga_diskless_pin_age_seconds{geminga_cluster=~".*"}) > 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: a segment keeps staging objects from being deleted
          runbook: docs/operate/alerts.md#gemingastagingobjectsheld

  - name: geminga-metadata
    rules:
      # A quota of 0 is none.
      - alert: GemingaMetadataFilling
        # Fires: etcd has used more than 80 % of its quota for 5 min.
        # Action: `geminga cluster status` says whether to compact, defragment or raise the quota.
        expr: |
          max by (geminga_cluster) (
            geminga_metadata_space_used_bytes{geminga_cluster=~".*"}
            / (geminga_metadata_space_quota_bytes{geminga_cluster=~".*"} > 0)
          ) > 0.8
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: etcd has used {{ $value | humanizePercentage }} of its quota
          runbook: docs/operate/alerts.md#gemingametadatafilling

      - alert: GemingaEtcdNoLeader
        # Fires: No etcd member has had a leader for 1 min. Loaded topics keep working, but changes and failover wait.
        # Action: Bring back a second member with its volume. If two volumes are gone,
        # [restore etcd](docs/operate/kubernetes-etcd.md#when-two-or-three-volumes-are-lost).
        expr: max by (geminga_cluster) (etcd_server_has_leader{geminga_cluster=~".*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: etcd has no leader
          runbook: docs/operate/alerts.md#gemingaetcdnoleader

      # Members are counted, because a pod that is gone or unschedulable has no `up` of 0.
      - alert: GemingaEtcdMemberMissing
        # Fires: For 10 min, only two of three etcd members have worked. One more failure stops etcd.
        # Action: Find out why the third does not run. If its volume is gone,
        # [replace the member](docs/operate/kubernetes-etcd.md#replace-a-member).
        expr: sum by (geminga_cluster) (etcd_server_has_leader{geminga_cluster=~".*"}) == 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: only two etcd members work
          runbook: docs/operate/alerts.md#gemingaetcdmembermissing

      - alert: GemingaEtcdDiskSlow
        # Fires: For 10 min, more than 1 % of an etcd member's disk syncs have taken over half a second.
        # Action: Give it a faster volume, or move other load off its disk. Slow syncs cause elections, and brokers can lose their leases.
        expr: |
          histogram_quantile(0.99, sum by (geminga_cluster, instance, le) (
            rate(etcd_disk_wal_fsync_duration_seconds_bucket{geminga_cluster=~".*"}[5m])
          )) > 0.512
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }} syncs slowly
          runbook: docs/operate/alerts.md#gemingaetcddiskslow

      # 0 means that there is no backup: either none is wanted, or the next alert fires.
      - alert: GemingaBackupLate
        # Fires: For 10 min, the newest backup of etcd has been more than an hour old.
        # Action: Check `geminga backup ls` and the brokers' logs. Until it is fixed, run `geminga backup now cluster.backup`.
        expr: time() - max by (geminga_cluster) (geminga_broker_backup_time{geminga_cluster=~".*"} > 0) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the newest backup of etcd is {{ $value | humanizeDuration }} old
          runbook: docs/operate/alerts.md#gemingabackuplate

      - alert: GemingaBackupFailing
        # Fires: Backups have failed for 30 min, even if none ever succeeded.
        # Action: The brokers' logs have the error. Check `backup.url` and its credentials, then run `geminga backup verify`.
        expr: sum by (geminga_cluster) (increase(geminga_broker_backup_failures_total{geminga_cluster=~".*"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: backups keep failing
          runbook: docs/operate/alerts.md#gemingabackupfailing

  # One broker reports a mirror's gauges. The windows cover the time in which another takes over.
  - name: geminga-mirrors
    rules:
      - alert: GemingaMirrorFailing
        # Fires: For 10 min, a mirror has been unable to copy some messages, group offsets or schemas.
        # Action: `geminga mirror status NAME` names the cause, and `geminga mirror check NAME` tests the source. The mirror continues by
        # itself once that is fixed, which must be within the source's retention.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_failing{geminga_cluster=~".*"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} cannot copy everything
          runbook: docs/operate/alerts.md#gemingamirrorfailing

      - alert: GemingaMirrorLagging
        # Fires: For 15 min, a mirror has been more than 5 min behind. A long first copy fires it too.
        # Action: If the offsets to copy fall on the overview dashboard, wait. Otherwise raise the mirror's bandwidth limit or its quota
        # at the source, or add brokers.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_lag_seconds{geminga_cluster=~".*"}[2m])) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source
          runbook: docs/operate/alerts.md#gemingamirrorlagging

      - alert: GemingaMirrorDiverged
        # Fires: A topic's source was replaced or truncated, so its copying has stopped.
        # Action: `geminga mirror status NAME` names the topics. The copy may have messages that the source has lost: to keep it, promote
        # the topic by force. To copy it anew, delete it here. A [standby cluster](docs/operate/standby.md#watch-it) is promoted or
        # removed as a whole.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_diverged_topics{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has stopped copying {{ $value }} topics whose source was replaced or truncated
          runbook: docs/operate/alerts.md#gemingamirrordiverged

      - alert: GemingaMirrorIncomplete
        # Fires: The source deleted offsets of a standby topic before they were copied.
        # Action: `geminga mirror status NAME` names the topics. Groups that already consume here have missed those messages. Raise the
        # source's retention, or the mirror's bandwidth limit or `--hold`. For a standby cluster, any change of the mirror's settings ends
        # the alert; for Kafka, the topic's promotion or deletion does.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_incomplete_topics{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} lacks offsets of {{ $value }} topics, which the source deleted first
          runbook: docs/operate/alerts.md#gemingamirrorincomplete

      - alert: GemingaMirrorSourceWritten
        # Fires: A topic that was promoted in the last day has received messages at the source since. They are not copied.
        # Action: `geminga mirror status NAME` names the topics. Move their remaining producers here. Then read the late messages at the
        # source, and publish them here.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_written_after_promotion{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has {{ $value }} promoted topics that were still written at the source
          runbook: docs/operate/alerts.md#gemingamirrorsourcewritten

      - alert: GemingaMirrorSwitchStuck
        # Fires: A switch between two clusters has lasted for minutes. Its namespaces may be writable in neither.
        # Action: `geminga mirror status NAME` at the standby names what it waits for.
        # [Remove the cause, or cancel it](docs/operate/standby.md#switch).
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_switching{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has not finished its switch, and both clusters may be on standby
          runbook: docs/operate/alerts.md#gemingamirrorswitchstuck

      - alert: GemingaMirrorBothWritable
        # Fires: Minutes after a forced promotion, the old source has not confirmed that it stands by.
        # Action: [Keep clients away from it](docs/operate/standby.md#forced-promotion), and restore the link. If both were forced, fail
        # back at one. If it is gone for good, [remove it](docs/operate/standby.md#remove-a-standby).
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_forced{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} was promoted by force, and the other cluster may still be writable
          runbook: docs/operate/alerts.md#gemingamirrorbothwritable

      - alert: GemingaMirrorNeedsFailBack
        # Fires: For 15 min, the old source of a forced promotion, or a [restored cluster](docs/operate/standby.md#after-a-restore), has
        # copied nothing.
        # Action: [Fail back](docs/operate/standby.md#fail-back) here. `geminga mirror status NAME` shows the step of one that is under
        # way.
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_needs_fail_back{geminga_cluster=~".*"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} copies nothing until its fail-back is complete
          runbook: docs/operate/alerts.md#gemingamirrorneedsfailback
