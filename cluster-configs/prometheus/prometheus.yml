# Prometheus for the sample cluster in ../three-node. Give each cluster a job of its own, named
# huntlog or huntlog-cluster-SOMETHING.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - huntlog.rules.yml
  - huntlog.alerts.yml

scrape_configs:
  - job_name: huntlog
    static_configs:
      - targets: ["127.0.0.1:7652", "127.0.0.1:7662", "127.0.0.1:7672"]
