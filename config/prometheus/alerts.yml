{
  "groups": [
    {
      "name": "quorate",
      "rules": [
        {
          "alert": "QuorateNoLeader",
          "expr": "max by (job) (quorate_in_contact) < 1",
          "for": "30s",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "No coordinator that responds is in contact with a quorum",
            "description": "Writes and linearizable reads fail. Start the coordinators that are down: `quorate status` shows which ones answer."
          }
        },
        {
          "alert": "QuorateScrapeFailing",
          "expr": "(max by (job) (last_over_time(quorate_in_contact[1d])) unless max by (job) (quorate_in_contact)) or on () absent(quorate_in_contact)",
          "for": "30s",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Prometheus can scrape no coordinator",
            "description": "All are down, or the scrape's token or certificate has expired. Prometheus's page of targets has the error."
          }
        },
        {
          "alert": "QuorateTargetDown",
          "expr": "up == 0 and on (job) max by (job) (quorate_in_contact)",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Prometheus cannot scrape a coordinator",
            "description": "Its disk and memory are not monitored. Prometheus's page of targets has the error. This alert fires only while another coordinator of the same job can be scraped."
          }
        },
        {
          "alert": "QuorateReplicationStalled",
          "expr": "quorate_replication_stalled > 0",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Heartbeats pass between coordinators, but log entries do not",
            "description": "If this alert is about the leader, no write succeeds. If it is about a follower, no linearizable read succeeds on that follower. The leader's log has the cause. Check the network's MTU."
          }
        },
        {
          "alert": "QuorateCoordinatorOut",
          "expr": "quorate_in_contact < 1",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.instance }} has lost contact with the quorum",
            "description": "Clients use the other coordinators. Check the log of this coordinator, and its network connection to the others."
          }
        },
        {
          "alert": "QuorateMemberDown",
          "expr": "max by (job) (quorate_alerts{check=\"member_unheard\"}) > 0",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "A coordinator is unreachable from the leader",
            "description": "`quorate health` shows which coordinator it is. If another coordinator fails, the quorum may be lost."
          }
        },
        {
          "alert": "QuorateMemberStandsStill",
          "expr": "max by (job) (quorate_alerts{check=\"member_stands_still\"}) > 0",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "A coordinator responds to the leader, but stores no new writes",
            "description": "`quorate health` shows which coordinator it is. New writes are on fewer disks than they should be. Check that coordinator's log."
          }
        },
        {
          "alert": "QuorateOverloaded",
          "expr": "rate(quorate_requests_shed_total[2m]) > 0",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.instance }} sheds requests: {{ $labels.resource }} is exhausted",
            "description": "Callers get OVERLOADED. The log of this coordinator names one of the refused callers every 10 seconds."
          }
        },
        {
          "alert": "QuorateDiskLow",
          "expr": "max by (job) (quorate_alerts{check=\"disk_space\"}) > 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "A data directory is running out of space",
            "description": "`quorate health` shows which one. When most disks are full, writes that add data fail."
          }
        },
        {
          "alert": "QuorateDiskNearlyFull",
          "expr": "quorate_disk_free_bytes / quorate_disk_size_bytes < 0.15",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The disk of {{ $labels.instance }} has less than 15% of free space",
            "description": "Free or add disk space, or delete data."
          }
        },
        {
          "alert": "QuorateStoreNearDiskLimit",
          "expr": "max by (job) (quorate_store_used_bytes / quorate_store_disk_limit_bytes) > 0.8",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The store uses more than 80% of what the disks can hold",
            "description": "At the limit, writes that add data fail. Delete data, or free or add disk space."
          }
        },
        {
          "alert": "QuorateMemoryHigh",
          "expr": "quorate_process_resident_memory_bytes / quorate_process_memory_limit_bytes > 0.85",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.instance }} uses more than 85% of its memory limit",
            "description": "At the limit it is killed. Add memory, or lower the store quota and delete data."
          }
        },
        {
          "alert": "QuorateDescriptorsHigh",
          "expr": "quorate_process_open_fds / quorate_process_max_fds > 0.8",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.instance }} uses more than 80% of its file descriptors",
            "description": "Raise the limit of open files, or find the client that opens so many connections."
          }
        },
        {
          "alert": "QuorateBackupOld",
          "expr": "time() - max by (job) (quorate_last_backup_timestamp_seconds) > 26 * 3600",
          "for": "60m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The cluster has no backup from the last 26 hours",
            "description": "Check the job that runs `quorate snapshot save FILE`."
          }
        },
        {
          "alert": "QuorateStoreNearlyFull",
          "expr": "max by (job) (quorate_alerts{check=\"store_quota\"}) > 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The store uses more than 80% of its quota",
            "description": "`quorate quota list` shows the usage. When the quota is used up, writes that add data fail."
          }
        },
        {
          "alert": "QuoratePartitionsUnowned",
          "expr": "sum by (job) (max by (job, network) (quorate_partitions{state=\"unassigned\"})) > 0",
          "for": "2m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Partitions have no owner",
            "description": "`quorate health` and `quorate partition explain ID` show why."
          }
        },
        {
          "alert": "QuorateWorkersDown",
          "expr": "max by (job) (quorate_workers{state=\"down\"}) > 0",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Workers are down",
            "description": "Start them again, or remove them with `quorate worker leave NAME`."
          }
        },
        {
          "alert": "QuorateAlertCritical",
          "expr": "max by (job, check) (quorate_alerts{severity=\"critical\"}) > 0",
          "for": "1m",
          "labels": {
            "severity": "critical"
          },
          "annotations": {
            "summary": "Critical alert: {{ $labels.check }}",
            "description": "`quorate health` shows the details."
          }
        },
        {
          "alert": "QuorateAlertWarning",
          "expr": "max by (job, check) (quorate_alerts{severity=\"warning\"}) > 0",
          "for": "10m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Alert: {{ $labels.check }}",
            "description": "`quorate health` shows the details."
          }
        },
        {
          "alert": "QuorateBarrierSlow",
          "expr": "histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_storage_barrier_seconds_bucket[5m]))) > 0.1",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The disk of {{ $labels.instance }} is slow",
            "description": "Making log entries durable takes more than 100 ms. Every write has to wait until a majority of the coordinators have made it durable."
          }
        },
        {
          "alert": "QuorateLeaderChanges",
          "expr": "max by (job) (increase(quorate_leader_changes_total[10m])) > 5",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The leader changes often",
            "description": "Either the disks or the network are too slow for the election timeout raft.election_ms_min, or coordinators keep restarting."
          }
        },
        {
          "alert": "QuorateHealthCheckFails",
          "expr": "sum by (job, check) (increase(quorate_health_checks_total{result=\"failed\"}[10m])) > 3",
          "for": "5m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The health check {{ $labels.check }} fails",
            "description": "Until it works again, it neither raises nor clears alerts. The log of the leader has the error."
          }
        },
        {
          "alert": "QuorateCertificateExpires",
          "expr": "quorate_certificate_valid_until_seconds - time() < clamp_max(quorate_certificate_lifetime_seconds / 8, 14 * 86400)",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "The certificate chain of {{ $labels.instance }} expires soon",
            "description": "`quorate health` shows which certificate to renew. Its connections end when it expires."
          }
        },
        {
          "alert": "QuorateTokenExpires",
          "expr": "min by (job, account, token) (quorate_token_valid_until_seconds) - time() < 14 * 86400 > -86400",
          "for": "10m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "Token {{ $labels.token }} of account {{ $labels.account }} expires soon, or just has",
            "description": "Create another one, give it to the clients, and revoke this one. `quorate account list` shows its last use."
          }
        },
        {
          "alert": "QuoratePanics",
          "expr": "sum by (job, instance, ended) (increase(quorate_panics_total[1h])) > 0",
          "for": "1m",
          "labels": {
            "severity": "warning"
          },
          "annotations": {
            "summary": "{{ $labels.instance }} panicked, which ended one {{ $labels.ended }}",
            "description": "The coordinator keeps running. A panic is a bug, so report it with the coordinator's log, which says where the panic happened."
          }
        }
      ]
    }
  ]
}
