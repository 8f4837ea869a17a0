# Alert rules for Prometheus, over `mesh metrics --listen` of each host. prometheus.yaml beside this file loads them.
groups:
  - name: mesh
    rules:
      - alert: MeshMetricsMissing
        expr: up{job="mesh"} == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "mesh metrics on {{ $labels.instance }} doesn't answer", runbook: docs/runbook/host-lost.md}
      - alert: MeshHostLost
        expr: min by (host) (mesh_host_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations: {summary: "host {{ $labels.host }} doesn't answer", runbook: docs/runbook/host-lost.md}
      - alert: MeshWorkloadWaiting
        expr: max by (workload) (mesh_workload_waiting) == 1
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "no host runs {{ $labels.workload }}; see mesh why", runbook: docs/runbook/service-down.md}
      - alert: MeshWorkloadDown
        expr: max by (workload) (mesh_workload_up) == 0
        for: 2m
        labels: {severity: critical}
        annotations: {summary: "no instance of {{ $labels.workload }} runs", runbook: docs/runbook/service-down.md}
      - alert: MeshWorkloadRestarting
        expr: sum by (workload) (increase(mesh_workload_restarts_total[10m])) > 3
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.workload }} is restarting; see mesh history", runbook: docs/runbook/service-down.md}
      - alert: MeshWorkloadUnhealthy
        expr: min by (workload) (mesh_workload_healthy) == 0
        for: 1m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.workload }} fails its health check", runbook: docs/runbook/service-down.md}
      - alert: MeshMemoryNearLimit
        expr: max by (workload) (mesh_program_memory_bytes / mesh_program_memory_limit_bytes) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.workload }} uses over 90% of its memory limit", runbook: docs/runbook/out-of-memory.md}
      - alert: MeshProcessorAtLimit
        expr: max by (workload) (rate(mesh_program_cpu_seconds_total[5m]) / mesh_program_cpu_limit_ratio) > 0.9
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.workload }} is held back by its processor limit", runbook: docs/runbook/service-down.md}
      - alert: MeshDiskFilling
        expr: mesh_host_disk_free_bytes / mesh_host_disk_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "under 10% of the disk of {{ $labels.instance }} is free", runbook: docs/runbook/disk-full.md}
      - alert: MeshTrouble
        expr: max by (kind, name, instance) (mesh_trouble{kind=~"failed|memory|backup|certificate|copy|set-aside|several-homes|takeover|update|site|guest-token"}) == 1
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.kind }} {{ $labels.name }}; mesh alerts names its page of the runbook"}
