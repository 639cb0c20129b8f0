# Rules for Prometheus: alerts for Skein. docs/metrics.md explains what to do about each.
groups:
  - name: skein
    rules:
      # These two cover every code of skein_problems. The range bridges the gaps of a problem that comes and goes.
      - alert: SkeinError
        expr: max by (instance, code) (max_over_time(skein_problems{level="bad"}[2m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}; skein doctor shows the cause and the remedy"
      - alert: SkeinProblem
        expr: >-
          max by (instance, code) (max_over_time(skein_problems[2m])) > 0
          unless on (instance, code) ALERTS{alertname="SkeinError", alertstate="firing"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.code }}; skein doctor shows the cause and the remedy"
      - alert: SkeinEngineAway
        expr: up{job="skein"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "skeind on {{ $labels.instance }} is not responding"
      - alert: SkeinNodeDown
        expr: max(swarm_manager_nodes{state="down"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes of the swarm are down"
      - alert: SkeinNoLeader
        expr: max(swarm_manager_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the swarm has no leader; services are not being reconciled"
      - alert: SkeinNodeNotActive
        expr: skein_node_active == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not active in its swarm"
      - alert: SkeinCertificateOld
        expr: skein_node_certificate_used_ratio > 0.9
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot renew its certificate: {{ $value | humanizePercentage }} of its lifetime has elapsed"
      - alert: SkeinTasksMissing
        expr: max(skein_tasks_missing) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} tasks should be running but are not"
      - alert: SkeinJobFailed
        expr: max by (service) (skein_job_failed) > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "the latest run of job {{ $labels.service }} has failed or cannot be scheduled"
      - alert: SkeinJobOverdue
        expr: time() > max by (service) (skein_job_overdue_timestamp_seconds)
        for: 15m
        labels: { severity: critical }
        annotations:
          summary: "job {{ $labels.service }} has not succeeded for two ticks of its schedule"
      - alert: SkeinContainersFail
        expr: skein_containers_restarting > 0 or skein_containers_unhealthy > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "containers on {{ $labels.instance }} keep failing"
      - alert: SkeinConnectionTableFills
        expr: skein_conntrack_entries / on (instance) group_left skein_conntrack_entries_limit > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the conntrack table of {{ $labels.table }} on {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
      - alert: SkeinPathTooSmall
        expr: skein_path_mtu_bytes < skein_path_mtu_expected_bytes
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "only packets of up to {{ $value }} bytes get from {{ $labels.instance }} to {{ $labels.host }}"
      - alert: SkeinDataPathBlocked
        expr: skein_data_path_blocked == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "overlay traffic between {{ $labels.instance }} and {{ $labels.host }} is blocked"
      - alert: SkeinGossipIncomplete
        expr: skein_gossip_members{state="alive"} < on () group_left () max(swarm_manager_nodes{state="ready"})
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees only {{ $value }} nodes of its swarm, itself included"
      - alert: SkeinRepairsGoOn
        expr: sum by (instance) (increase(skein_repairs_total[15m])) > 20
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "another program keeps changing Skein's networks on {{ $labels.instance }}"
      - alert: SkeinDnsFails
        expr: rate(skein_dns_failed_total[5m]) / rate(skein_dns_forwarded_total[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the DNS servers of {{ $labels.instance }} leave {{ $value | humanizePercentage }} of queries unanswered"
      - alert: SkeinEngineBusy
        expr: histogram_quantile(0.9, sum by (instance, le) (rate(skein_event_loop_delay_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "skeind on {{ $labels.instance }} has a high event-loop delay"
