# For `promtool test rules`: each alert where it is right, and silence where all is well.
rule_files: [../../../../etc/prometheus/skein-alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="skein",instance="one"}', values: "1x60" }
      - { series: 'swarm_manager_nodes{instance="one",state="down"}', values: "0x60" }
      - { series: 'swarm_manager_leader{instance="one"}', values: "1x60" }
      - { series: 'swarm_manager_leader{instance="two"}', values: "0x60" }
      - { series: 'skein_node_active{instance="one"}', values: "0 0 0 1x57" }
      - { series: 'skein_node_certificate_used_ratio{instance="one"}', values: "0.8x60" }
      # Tasks that come and go, as in an update.
      - { series: 'skein_tasks_missing{instance="one"}', values: "0 3 1 0 0 2 0x54" }
      - { series: 'skein_containers_restarting{instance="one"}', values: "0x60" }
      - { series: 'skein_containers_unhealthy{instance="one"}', values: "0x60" }
      - { series: 'skein_conntrack_entries{instance="one",table="host"}', values: "700x60" }
      - { series: 'skein_conntrack_entries_limit{instance="one"}', values: "1000x60" }
      - { series: 'skein_path_mtu_bytes{instance="one",host="192.0.2.12"}', values: "1500x60" }
      - { series: 'skein_path_mtu_expected_bytes{instance="one",host="192.0.2.12"}', values: "1500x60" }
      - { series: 'swarm_manager_nodes{instance="one",state="ready"}', values: "3 3 3 2x57" }
      # A node that dies: gossip notices before the managers do.
      - { series: 'skein_gossip_members{instance="one",state="alive"}', values: "3 3 2 2x57" }
      - { series: 'skein_repairs_total{instance="one",kind="route"}', values: "0x10 5x50" }
      - { series: 'skein_dns_forwarded_total{instance="one"}', values: "0+100x60" }
      - { series: 'skein_dns_failed_total{instance="one"}', values: "0+1x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="0.5"}', values: "0+60x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="1"}', values: "0+60x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="+Inf"}', values: "0+60x60" }
    alert_rule_test:
      - { eval_time: 50m, alertname: SkeinEngineAway }
      - { eval_time: 50m, alertname: SkeinNodeDown }
      - { eval_time: 50m, alertname: SkeinNoLeader }
      - { eval_time: 6m, alertname: SkeinNodeNotActive }
      - { eval_time: 50m, alertname: SkeinCertificateOld }
      - { eval_time: 6m, alertname: SkeinTasksMissing }
      - { eval_time: 50m, alertname: SkeinContainersFail }
      - { eval_time: 50m, alertname: SkeinConnectionTableFills }
      - { eval_time: 50m, alertname: SkeinPathTooSmall }
      - { eval_time: 3m, alertname: SkeinDataPathBlocked }
      - { eval_time: 3m, alertname: SkeinGossipIncomplete }
      - { eval_time: 26m, alertname: SkeinRepairsGoOn }
      - { eval_time: 50m, alertname: SkeinDnsFails }
      - { eval_time: 50m, alertname: SkeinEngineBusy }
  - interval: 1m
    input_series:
      - { series: 'up{job="skein",instance="one"}', values: "1x5 0x55" }
      - { series: 'swarm_manager_nodes{instance="one",state="down"}', values: "2x60" }
      # The former leader is not responding; the others have no quorum.
      - { series: 'swarm_manager_leader{instance="two"}', values: "0x60" }
      - { series: 'skein_node_active{instance="one"}', values: "0x60" }
      - { series: 'skein_node_certificate_used_ratio{instance="one"}', values: "0.95x60" }
      - { series: 'skein_tasks_missing{instance="one"}', values: "3x60" }
      - { series: 'skein_containers_restarting{instance="one"}', values: "0x60" }
      - { series: 'skein_containers_unhealthy{instance="one"}', values: "1x60" }
      - { series: 'skein_conntrack_entries{instance="one",table="host"}', values: "900x60" }
      - { series: 'skein_conntrack_entries_limit{instance="one"}', values: "1000x60" }
      - { series: 'skein_path_mtu_bytes{instance="one",host="192.0.2.12"}', values: "1400x60" }
      - { series: 'skein_data_path_blocked{instance="one",host="192.0.2.12"}', values: "1x60" }
      - { series: 'skein_path_mtu_expected_bytes{instance="one",host="192.0.2.12"}', values: "1500x60" }
      - { series: 'swarm_manager_nodes{instance="one",state="ready"}', values: "3x60" }
      - { series: 'skein_gossip_members{instance="one",state="alive"}', values: "3x60" }
      - { series: 'skein_gossip_members{instance="two",state="alive"}', values: "1x60" }
      - { series: 'skein_repairs_total{instance="one",kind="route"}', values: "0+2x60" }
      - { series: 'skein_dns_forwarded_total{instance="one"}', values: "0+100x60" }
      - { series: 'skein_dns_failed_total{instance="one"}', values: "0+25x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="0.5"}', values: "0+10x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="1"}', values: "0+60x60" }
      - { series: 'skein_event_loop_delay_seconds_bucket{instance="one",le="+Inf"}', values: "0+60x60" }
    alert_rule_test:
      - eval_time: 10m
        alertname: SkeinEngineAway
        exp_alerts:
          - exp_labels: { severity: critical, job: skein, instance: one }
            exp_annotations: { summary: "skeind on one is not responding" }
      - eval_time: 2m
        alertname: SkeinNodeDown
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "2 nodes of the swarm are down" }
      - eval_time: 2m
        alertname: SkeinNoLeader
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "the swarm has no leader; services are not being reconciled" }
      - eval_time: 6m
        alertname: SkeinNodeNotActive
        exp_alerts:
          - exp_labels: { severity: critical, instance: one }
            exp_annotations: { summary: "one is not active in its swarm" }
      - eval_time: 6m
        alertname: SkeinCertificateOld
        exp_alerts:
          - exp_labels: { severity: critical, instance: one }
            exp_annotations: { summary: "one cannot renew its certificate: 95% of its lifetime has elapsed" }
      - eval_time: 6m
        alertname: SkeinTasksMissing
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: "3 tasks should be running but are not" }
      - eval_time: 11m
        alertname: SkeinContainersFail
        exp_alerts:
          - exp_labels: { severity: warning, instance: one }
            exp_annotations: { summary: "containers on one keep failing" }
      - eval_time: 6m
        alertname: SkeinConnectionTableFills
        exp_alerts:
          - exp_labels: { severity: warning, instance: one, table: host }
            exp_annotations: { summary: "the conntrack table of host on one is 90% full" }
      - eval_time: 11m
        alertname: SkeinPathTooSmall
        exp_alerts:
          - exp_labels: { severity: warning, instance: one, host: 192.0.2.12 }
            exp_annotations: { summary: "only packets of up to 1400 bytes get from one to 192.0.2.12" }
      - eval_time: 3m
        alertname: SkeinDataPathBlocked
        exp_alerts:
          - exp_labels: { severity: critical, instance: one, host: 192.0.2.12 }
            exp_annotations: { summary: "overlay traffic between one and 192.0.2.12 is blocked" }
      - eval_time: 3m
        alertname: SkeinGossipIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, instance: two, state: alive }
            exp_annotations: { summary: "two sees only 1 nodes of its swarm, itself included" }
      - eval_time: 35m
        alertname: SkeinRepairsGoOn
        exp_alerts:
          - exp_labels: { severity: warning, instance: one }
            exp_annotations: { summary: "another program keeps changing Skein's networks on one" }
      - eval_time: 12m
        alertname: SkeinDnsFails
        exp_alerts:
          - exp_labels: { severity: warning, instance: one }
            exp_annotations: { summary: "the DNS servers of one leave 25% of queries unanswered" }
      - eval_time: 16m
        alertname: SkeinEngineBusy
        exp_alerts:
          - exp_labels: { severity: warning, instance: one }
            exp_annotations: { summary: "skeind on one has a high event-loop delay" }
  - interval: 1m
    input_series:
      - { series: 'skein_job_failed{instance="one",service="backup"}', values: "0x20 1x40" }
      - { series: 'skein_job_overdue_timestamp_seconds{instance="one",service="backup"}', values: "1800x60" }
    alert_rule_test:
      - { eval_time: 20m, alertname: SkeinJobFailed }
      - { eval_time: 40m, alertname: SkeinJobOverdue }
      - eval_time: 25m
        alertname: SkeinJobFailed
        exp_alerts:
          - exp_labels: { severity: critical, service: backup }
            exp_annotations: { summary: "the latest run of job backup has failed or cannot be scheduled" }
      - eval_time: 50m
        alertname: SkeinJobOverdue
        exp_alerts:
          - exp_labels: { severity: critical, service: backup }
            exp_annotations: { summary: "job backup has not succeeded for two ticks of its schedule" }
  - interval: 1m
    input_series:
      # A good release, and then an outage with a drained node.
      - { series: 'skein_problems{instance="one",code="service-tasks",level="bad"}', values: "1 1 stale _x17 1x20" }
      - { series: 'skein_problems{instance="one",code="node-inactive",level="warn"}', values: "1 1 stale _x17 1x20" }
    alert_rule_test:
      - { eval_time: 5m, alertname: SkeinError }
      - { eval_time: 5m, alertname: SkeinProblem }
      - eval_time: 30m
        alertname: SkeinError
        exp_alerts:
          - exp_labels: { severity: critical, instance: one, code: service-tasks }
            exp_annotations: { summary: "one reports service-tasks; skein doctor shows the cause and the remedy" }
      - eval_time: 30m
        alertname: SkeinProblem
        exp_alerts:
          - exp_labels: { severity: warning, instance: one, code: node-inactive }
            exp_annotations: { summary: "one reports node-inactive; skein doctor shows the cause and the remedy" }
