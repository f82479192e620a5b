global:
  scrape_interval: 5s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: geminga
    static_configs:
      - targets: ["broker-1:8651", "broker-2:8651"]
        labels: {geminga_cluster: compose, geminga_role: broker}
      - targets: ["bookie-1:8651", "bookie-2:8651", "bookie-3:8651"]
        labels: {geminga_cluster: compose, geminga_role: bookie}
