# Scrapes a secure cluster. docs/metrics.md explains how to create moot.token and prometheus.toml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: moot # the alert MootNotScraped looks for this name
    scheme: https
    metrics_path: /-/metrics
    authorization: {credentials_file: moot.token}
    tls_config: {ca_file: prometheus.toml, server_name: localhost} # every node has a certificate of the cluster for this name
    static_configs:
      - targets: ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"]
