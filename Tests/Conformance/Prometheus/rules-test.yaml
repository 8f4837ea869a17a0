# promtool test rules Tests/Conformance/Prometheus/rules-test.yaml: each rule fires for a bad series, and none for a good one.
rule_files: [../../../Deploy/monitoring/rules.yaml]
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="mesh",instance="b"}', values: 0+0x30}
      - {series: 'mesh_host_up{host="b",instance="a"}', values: 0+0x30}
      - {series: 'mesh_workload_waiting{workload="shop/db"}', values: 1+0x30}
      - {series: 'mesh_workload_up{workload="shop/web"}', values: 0+0x30}
      - {series: 'mesh_workload_restarts_total{workload="shop/web"}', values: 0+1x30}
      - {series: 'mesh_workload_healthy{workload="shop/web"}', values: 0+0x30}
      - {series: 'mesh_program_memory_bytes{workload="shop/web"}', values: 95+0x30}
      - {series: 'mesh_program_memory_limit_bytes{workload="shop/web"}', values: 100+0x30}
      - {series: 'mesh_program_cpu_seconds_total{workload="shop/web"}', values: 0+30x30}
      - {series: 'mesh_program_cpu_limit_ratio{workload="shop/web"}', values: 0.5+0x30}
      - {series: 'mesh_host_disk_free_bytes{instance="a"}', values: 5+0x30}
      - {series: 'mesh_host_disk_bytes{instance="a"}', values: 100+0x30}
      - {series: 'mesh_trouble{kind="backup",name="shop/db",instance="a"}', values: 1+0x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"})', eval_time: 25m, exp_samples: [{labels: "{}", value: 10}]}
  - interval: 1m
    input_series:
      - {series: 'up{job="mesh",instance="b"}', values: 1+0x30}
      - {series: 'mesh_host_up{host="b",instance="a"}', values: 1+0x30}
      - {series: 'mesh_workload_up{workload="shop/web",number="1"}', values: 1+0x30}
      - {series: 'mesh_workload_up{workload="shop/web",number="2"}', values: 0+0x30}
      - {series: 'mesh_workload_restarts_total{workload="shop/web"}', values: 7+0x20 8+0x10}
      - {series: 'mesh_workload_healthy{workload="shop/web"}', values: 1+0x30}
      - {series: 'mesh_program_memory_bytes{workload="shop/web"}', values: 95+0x30}
      - {series: 'mesh_program_cpu_seconds_total{workload="shop/web"}', values: 0+10x30}
      - {series: 'mesh_program_cpu_limit_ratio{workload="shop/web"}', values: 0.5+0x30}
      - {series: 'mesh_host_disk_free_bytes{instance="a"}', values: 50+0x30}
      - {series: 'mesh_host_disk_bytes{instance="a"}', values: 100+0x30}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 25m, exp_samples: []}
