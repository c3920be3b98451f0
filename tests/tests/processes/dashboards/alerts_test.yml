# What the alert rules do on made-up series: promtool test rules FILE, beside a copy of config/prometheus/alerts.yml.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: all coordinators answer and have a quorum
    interval: 30s
    input_series:
      - series: quorate_in_contact{job="quorate", instance="a"}
        values: 1x40
      - series: quorate_in_contact{job="quorate", instance="b"}
        values: 1x40
    alert_rule_test:
      - { eval_time: 10m, alertname: QuorateNoLeader, exp_alerts: [] }
      - { eval_time: 10m, alertname: QuorateCoordinatorOut, exp_alerts: [] }

  - name: all coordinators are down, so that there are no series
    interval: 30s
    input_series:
      - series: quorate_in_contact{job="quorate", instance="a"}
        values: 1x10 stale
      - series: quorate_in_contact{job="quorate", instance="b"}
        values: 1x10 stale
    alert_rule_test:
      - { eval_time: 5m, alertname: QuorateScrapeFailing, exp_alerts: [] }
      - eval_time: 7m
        alertname: QuorateScrapeFailing
        exp_alerts:
          - exp_labels: { severity: critical, job: quorate }
            exp_annotations: &outage
              summary: Prometheus can scrape no coordinator
              description: All are down, or the scrape's token or certificate has expired. Prometheus's page of targets has the error.
      - { eval_time: 7m, alertname: QuorateNoLeader, exp_alerts: [] }

  - name: one cluster of two is down
    interval: 30s
    input_series:
      - series: quorate_in_contact{job="east", instance="a"}
        values: 1x10 stale
      - series: quorate_in_contact{job="west", instance="b"}
        values: 1x40
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateScrapeFailing
        exp_alerts: [{ exp_labels: { severity: critical, job: east }, exp_annotations: *outage }]

  - name: nobody was ever heard
    interval: 30s
    input_series: []
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateScrapeFailing
        exp_alerts: [{ exp_labels: { severity: critical }, exp_annotations: *outage }]

  - name: they answer, and none has a quorum
    interval: 30s
    input_series:
      - series: quorate_in_contact{job="quorate", instance="a"}
        values: 0x40
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateNoLeader
        exp_alerts:
          - exp_labels: { severity: critical, job: quorate }
            exp_annotations: {"summary": "No coordinator that responds is in contact with a quorum", "description": "Writes and linearizable reads fail. Start the coordinators that are down: `quorate status` shows which ones answer."}
      - { eval_time: 5m, alertname: QuorateScrapeFailing, exp_alerts: [] }

  - name: two disks are low, one of them critically, and every coordinator tells of both
    interval: 30s
    input_series:
      - series: quorate_alerts{job="quorate", instance="a", check="disk_space", severity="warning"}
        values: 1x40
      - series: quorate_alerts{job="quorate", instance="a", check="disk_space", severity="critical"}
        values: 1x40
      - series: quorate_alerts{job="quorate", instance="b", check="disk_space", severity="critical"}
        values: 1x40
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateDiskLow
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate }
            exp_annotations:
              summary: A data directory is running out of space
              description: "`quorate health` shows which one. When most disks are full, writes that add data fail."
      - eval_time: 5m
        alertname: QuorateAlertCritical
        exp_alerts:
          - exp_labels: { severity: critical, job: quorate, check: disk_space }
            exp_annotations:
              summary: "Critical alert: disk_space"
              description: "`quorate health` shows the details."

  - name: clusters with a network of the same name get separate alerts
    interval: 30s
    input_series:
      - series: quorate_partitions{job="east", instance="a", network="orders", state="unassigned"}
        values: 2x40
      - series: quorate_partitions{job="west", instance="b", network="orders", state="unassigned"}
        values: 1x40
      - series: quorate_partitions{job="north", instance="c", network="orders", state="unassigned"}
        values: 0x40
    alert_rule_test:
      - eval_time: 5m
        alertname: QuoratePartitionsUnowned
        exp_alerts:
          - exp_labels: { severity: critical, job: east }
            exp_annotations: &unowned
              summary: Partitions have no owner
              description: "`quorate health` and `quorate partition explain ID` show why."
          - { exp_labels: { severity: critical, job: west }, exp_annotations: *unowned }

  - name: failures of two clusters are not added up
    interval: 1m
    input_series:
      - series: quorate_health_checks_total{job="east", instance="a", check="disk_space", result="failed"}
        values: 0+0.25x30
      - series: quorate_health_checks_total{job="west", instance="b", check="disk_space", result="failed"}
        values: 0+0.25x30
    alert_rule_test:
      - { eval_time: 25m, alertname: QuorateHealthCheckFails, exp_alerts: [] }

  - name: a certificate for 24 hours is reported only in its last three
    interval: 1m
    input_series:
      - series: quorate_certificate_valid_until_seconds{job="quorate", instance="a"}
        values: 86400x1440
      - series: quorate_certificate_lifetime_seconds{job="quorate", instance="a"}
        values: 86400x1440
    alert_rule_test:
      - eval_time: 20h
        alertname: QuorateCertificateExpires
      - eval_time: 22h
        alertname: QuorateCertificateExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: a }
            exp_annotations:
              summary: The certificate chain of a expires soon
              description: "`quorate health` shows which certificate to renew. Its connections end when it expires."

  - name: only the coordinator that is near its limits is reported
    interval: 1m
    input_series:
      - series: quorate_disk_free_bytes{job="quorate", instance="a"}
        values: 14x10
      - series: quorate_disk_size_bytes{job="quorate", instance="a"}
        values: 100x10
      - series: quorate_disk_free_bytes{job="quorate", instance="b"}
        values: 16x10
      - series: quorate_disk_size_bytes{job="quorate", instance="b"}
        values: 100x10
      - series: quorate_process_resident_memory_bytes{job="quorate", instance="a"}
        values: 86x10
      - series: quorate_process_memory_limit_bytes{job="quorate", instance="a"}
        values: 100x10
      - series: quorate_process_resident_memory_bytes{job="quorate", instance="b"}
        values: 84x10
      - series: quorate_process_memory_limit_bytes{job="quorate", instance="b"}
        values: 100x10
      - series: quorate_process_open_fds{job="quorate", instance="a"}
        values: 81x10
      - series: quorate_process_max_fds{job="quorate", instance="a"}
        values: 100x10
      - series: quorate_process_open_fds{job="quorate", instance="b"}
        values: 79x10
      - series: quorate_process_max_fds{job="quorate", instance="b"}
        values: 100x10
    alert_rule_test:
      - eval_time: 8m
        alertname: QuorateDiskNearlyFull
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: a }
            exp_annotations:
              summary: The disk of a has less than 15% of free space
              description: "Free or add disk space, or delete data."
      - eval_time: 8m
        alertname: QuorateMemoryHigh
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: a }
            exp_annotations:
              summary: a uses more than 85% of its memory limit
              description: "At the limit it is killed. Add memory, or lower the store quota and delete data."
      - eval_time: 8m
        alertname: QuorateDescriptorsHigh
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: a }
            exp_annotations:
              summary: a uses more than 80% of its file descriptors
              description: "Raise the limit of open files, or find the client that opens so many connections."

  - name: disks that can hold nothing are reported
    interval: 1m
    input_series:
      - series: quorate_store_used_bytes{job="east", instance="a"}
        values: 79x10
      - series: quorate_store_disk_limit_bytes{job="east", instance="a"}
        values: 0x10
      - series: quorate_store_used_bytes{job="west", instance="a"}
        values: 79x10
      - series: quorate_store_disk_limit_bytes{job="west", instance="a"}
        values: 100x10
    alert_rule_test:
      - eval_time: 5m
        alertname: QuorateStoreNearDiskLimit
        exp_alerts:
          - exp_labels: { severity: warning, job: east }
            exp_annotations:
              summary: The store uses more than 80% of what the disks can hold
              description: "At the limit, writes that add data fail. Delete data, or free or add disk space."

  - name: the newest backup that any member knows counts
    interval: 5m
    input_series:
      - series: quorate_last_backup_timestamp_seconds{job="east", instance="a"}
        values: 0x360
      - series: quorate_last_backup_timestamp_seconds{job="west", instance="a"}
        values: 0x360
      - series: quorate_last_backup_timestamp_seconds{job="west", instance="b"}
        values: 0x100 30000x260
    alert_rule_test:
      - { eval_time: 26h, alertname: QuorateBackupOld, exp_alerts: [] }
      - eval_time: 28h
        alertname: QuorateBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, job: east }
            exp_annotations:
              summary: The cluster has no backup from the last 26 hours
              description: "Check the job that runs `quorate snapshot save FILE`."

  - name: one scrape fails, and one token of two expires soon
    interval: 30s
    input_series:
      - { series: 'quorate_in_contact{job="quorate", instance="a"}', values: 1x40 }
      - { series: 'up{job="quorate", instance="b"}', values: 0x40 }
      - { series: 'up{job="other", instance="c"}', values: 0x40 }
      - { series: 'quorate_token_valid_until_seconds{job="quorate", account="web", token="old"}', values: 1000000x40 }
      - { series: 'quorate_token_valid_until_seconds{job="quorate", account="web", token="new"}', values: 7000000x40 }
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateTargetDown
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, instance: b }
            exp_annotations: {"summary": "Prometheus cannot scrape a coordinator", "description": "Its disk and memory are not monitored. Prometheus's page of targets has the error. This alert fires only while another coordinator of the same job can be scraped."}
      - eval_time: 15m
        alertname: QuorateTokenExpires
        exp_alerts:
          - exp_labels: { severity: warning, job: quorate, account: web, token: old }
            exp_annotations:
              summary: Token old of account web expires soon, or just has
              description: Create another one, give it to the clients, and revoke this one. `quorate account list` shows its last use.
