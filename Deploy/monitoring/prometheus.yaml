# prometheus --config.file prometheus.yaml. Each host runs `mesh metrics --listen ADDRESS:9464`; list them all as targets.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [rules.yaml]
scrape_configs:
  - job_name: mesh
    static_configs:
      - targets: ["127.0.0.1:9464"]
