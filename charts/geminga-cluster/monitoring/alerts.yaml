# Alerts of Geminga; docs/operate/alerts.md says what to do on each. The targets need two labels: geminga_cluster, geminga_role.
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
        expr: sum by (geminga_cluster) (geminga_broker_unavailable_segments{geminga_cluster=~".*"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} segments cannot be loaded, so clients cannot use them;
            `geminga cluster status` names the cause and the next step
          runbook: docs/operate/alerts.md#gemingasegmentsunavailable

      - alert: GemingaSegmentsNotServed
        expr: sum by (geminga_cluster, instance) (increase(geminga_broker_segment_load_failures_total{geminga_cluster=~".*"}[3m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} keeps failing to load segments
          runbook: docs/operate/alerts.md#gemingasegmentsnotserved

      - alert: GemingaClaimsProvisional
        expr: geminga_broker_provisional{geminga_cluster=~".*"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: etcd does not confirm what {{ $labels.instance }} owns
          runbook: docs/operate/alerts.md#gemingaclaimsprovisional

      - alert: GemingaBrokerCutOff
        expr: geminga_broker_stepped_aside{geminga_cluster=~".*"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} is cut off, and has stepped aside
          runbook: docs/operate/alerts.md#gemingabrokercutoff

      # Only the broker that balances reports them: the window covers a change of that broker.
      - alert: GemingaSegmentTooHot
        expr: max by (geminga_cluster) (max_over_time(geminga_broker_balance_hot_segments{geminga_cluster=~".*"}[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} segments are too hot for any broker;
            `geminga cluster balance --dry-run` lists them, and `geminga topic split` or `geminga topic update --segments` spreads them
          runbook: docs/operate/alerts.md#gemingasegmenttoohot

      - alert: GemingaMemoryNearLimit
        expr: process_resident_memory_bytes{geminga_cluster=~".*"} / geminga_broker_memory_limit_bytes{geminga_cluster=~".*"} > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit
          runbook: docs/operate/alerts.md#gemingamemorynearlimit

      - alert: GemingaMemoryAlarm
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
        expr: increase(geminga_broker_memory_refusals_total{geminga_cluster=~".*"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} refuses new connections, channels or streams
            of a tenant that has its share of the memory
          runbook: docs/operate/alerts.md#gemingaclientsrefusedformemory

      - alert: GemingaOneWaySendsRefused
        expr: increase(geminga_broker_rocketmq_one_way_refused_total{geminga_cluster=~".*"}[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} has refused one-way sends of RocketMQ clients
          runbook: docs/operate/alerts.md#gemingaonewaysendsrefused

      - alert: GemingaMemberDown
        expr: up{geminga_cluster=~".*", geminga_role!=""} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the {{ $labels.geminga_role }} {{ $labels.instance }} does not answer
          runbook: docs/operate/alerts.md#gemingamemberdown

      - alert: GemingaMemberWaiting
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
        expr: absent(up{geminga_cluster=~".*", geminga_role!=""})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ or $labels.geminga_cluster "Geminga" }}: Prometheus has no target with the label geminga_role
          runbook: docs/operate/alerts.md#geminganotscraped

      # 0 means that there is no certificate.
      - alert: GemingaCertificateExpiring
        expr: (geminga_tls_expiry_timestamp_seconds{geminga_cluster=~".*"} > 0) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          runbook: docs/operate/alerts.md#gemingacertificateexpiring

      - alert: GemingaCertificateAlmostExpired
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
        expr: max by (geminga_cluster) (max_over_time(geminga_bookie_repair_listed{geminga_cluster=~".*"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} ledgers are under-replicated
          runbook: docs/operate/alerts.md#gemingaunderreplicated

      - alert: GemingaNotEnoughBookies
        expr: sum by (geminga_cluster) (increase(geminga_broker_refused_total{geminga_cluster=~".*", reason="NOT_ENOUGH_BOOKIES"}[3m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: requests are refused because too few bookies are writable
          runbook: docs/operate/alerts.md#geminganotenoughbookies

      - alert: GemingaDiskFilling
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
        expr: geminga_bookie_disk_stalled{geminga_cluster=~".*"} > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            completes no sync, and accepts no new messages
          runbook: docs/operate/alerts.md#gemingadiskstalled

      - alert: GemingaDiskLost
        expr: geminga_bookie_disk_lost{geminga_cluster=~".*"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} has lost disk {{ $labels.disk }}, and stores its ledgers on another
          runbook: docs/operate/alerts.md#gemingadisklost

      # A disk that is often slow recovers in between.
      - alert: GemingaDiskSlow
        expr: avg_over_time(geminga_bookie_disk_slow{geminga_cluster=~".*"}[10m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the disk of {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            needs seconds for a sync
          runbook: docs/operate/alerts.md#gemingadiskslow

      - alert: GemingaDataUnreadable
        expr: max by (geminga_cluster) (geminga_bookie_repair_unreadable{geminga_cluster=~".*"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $value | humanize }} ledgers have entries that no bookie can read
          runbook: docs/operate/alerts.md#gemingadataunreadable

      - alert: GemingaDataDamaged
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
        expr: increase(geminga_bookie_digest_conflicts_total{geminga_cluster=~".*"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            received conflicting contents for one entry
          runbook: docs/operate/alerts.md#gemingawritersconflict

      - alert: GemingaGarbageCollectionStopped
        expr: increase(geminga_bookie_gc_refused_total{geminga_cluster=~".*"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }}{{ with $labels.bookie }} (bookie {{ . }}){{ end }}{{ with $labels.disk }} (disk {{ . }}){{ end }}
            refuses to drop much of what it stores
          runbook: docs/operate/alerts.md#gemingagarbagecollectionstopped

      - alert: GemingaWrongObjectStore
        expr: max by (geminga_cluster, instance) (geminga_broker_object_stores_wrong{geminga_cluster=~".*"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: {{ $labels.instance }} does not see the cluster's object store
          runbook: docs/operate/alerts.md#gemingawrongobjectstore

      - alert: GemingaUploadsFailing
        expr: sum by (geminga_cluster) (increase(geminga_managed_ledger_upload_failures_total{geminga_cluster=~".*"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: uploads to object storage keep failing
          runbook: docs/operate/alerts.md#gemingauploadsfailing

      - alert: GemingaDisklessFallback
        expr: sum by (geminga_cluster) (increase(geminga_diskless_fallback_bytes_total{geminga_cluster=~".*"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: payloads of diskless topics go to the bookies
          runbook: docs/operate/alerts.md#gemingadisklessfallback

      - alert: GemingaStagedPayloadsUnreadable
        expr: sum by (geminga_cluster) (increase(geminga_diskless_failed_reads_total{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: payloads of diskless topics cannot be read
          runbook: docs/operate/alerts.md#gemingastagedpayloadsunreadable

      - alert: GemingaStagingObjectsHeld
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
        expr: max by (geminga_cluster) (etcd_server_has_leader{geminga_cluster=~".*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: etcd has no leader
          runbook: docs/operate/alerts.md#gemingaetcdnoleader

      # Members are counted, because a pod that is gone or unschedulable has no `up` of 0.
      - alert: GemingaEtcdMemberMissing
        expr: sum by (geminga_cluster) (etcd_server_has_leader{geminga_cluster=~".*"}) == 2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: only two etcd members work
          runbook: docs/operate/alerts.md#gemingaetcdmembermissing

      - alert: GemingaEtcdDiskSlow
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
        expr: time() - max by (geminga_cluster) (geminga_broker_backup_time{geminga_cluster=~".*"} > 0) > 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: the newest backup of etcd is {{ $value | humanizeDuration }} old
          runbook: docs/operate/alerts.md#gemingabackuplate

      - alert: GemingaBackupFailing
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
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_failing{geminga_cluster=~".*"}[2m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} cannot copy everything
          runbook: docs/operate/alerts.md#gemingamirrorfailing

      - alert: GemingaMirrorLagging
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_lag_seconds{geminga_cluster=~".*"}[2m])) > 300
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source
          runbook: docs/operate/alerts.md#gemingamirrorlagging

      - alert: GemingaMirrorDiverged
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_diverged_topics{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has stopped copying {{ $value }} topics whose source was replaced or truncated
          runbook: docs/operate/alerts.md#gemingamirrordiverged

      - alert: GemingaMirrorIncomplete
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_incomplete_topics{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} lacks offsets of {{ $value }} topics, which the source deleted first
          runbook: docs/operate/alerts.md#gemingamirrorincomplete

      - alert: GemingaMirrorSourceWritten
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_written_after_promotion{geminga_cluster=~".*"}[2m])) > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has {{ $value }} promoted topics that were still written at the source
          runbook: docs/operate/alerts.md#gemingamirrorsourcewritten

      - alert: GemingaMirrorSwitchStuck
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_switching{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} has not finished its switch, and both clusters may be on standby
          runbook: docs/operate/alerts.md#gemingamirrorswitchstuck

      - alert: GemingaMirrorBothWritable
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_forced{geminga_cluster=~".*"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} was promoted by force, and the other cluster may still be writable
          runbook: docs/operate/alerts.md#gemingamirrorbothwritable

      - alert: GemingaMirrorNeedsFailBack
        expr: max by (geminga_cluster, mirror) (max_over_time(geminga_broker_mirror_needs_fail_back{geminga_cluster=~".*"}[2m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.geminga_cluster }}: mirror {{ $labels.mirror }} copies nothing until its fail-back is complete
          runbook: docs/operate/alerts.md#gemingamirrorneedsfailback
