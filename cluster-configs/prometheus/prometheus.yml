# Prometheus for the sample cluster in ../three-node. Give each cluster a job of its own, named
# huntlog or huntlog-cluster-SOMETHING.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - huntlog.rules.yml
  - huntlog.alerts.yml
  - huntlog-notifier.alerts.yml

scrape_configs:
  - job_name: huntlog
    static_configs:
      - targets: ["127.0.0.1:7652", "127.0.0.1:7662", "127.0.0.1:7672"]
    # For nodes with TLS: run `huntctl cert issue client/prometheus`, and add an identity with
    # name = "prometheus" and roles = [] to their access files. A target that is a DNS name has
    # to be in the node's certificate and in its admin.hosts.
    # scheme: https
    # tls_config:
    #   ca_file: certs/ca.pem
    #   cert_file: certs/prometheus.pem
    #   key_file: certs/prometheus.key
  # - job_name: huntlog-notifier
  #   static_configs:
  #     - targets: ["127.0.0.1:7654"]
