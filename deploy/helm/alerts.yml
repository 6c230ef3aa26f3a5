# Prometheus alerts for Quorate.
#
# Each cluster needs a scrape job of its own, with a name that begins with `quorate`.
# The name of a job for mirrors begins with `mirror-quorate`.
# `critical` means that clients are affected. `warning` means that a cluster needs attention within a day.
# `runbook` is the section that explains the causes and what to do.
#
# The tests are in alerts.test.yml: promtool test rules alerts.test.yml

groups:
  - name: quorate-members
    rules:
      - alert: QuorateMemberDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Prometheus cannot read the metrics of this member. The cluster tolerates fewer further failures.
          runbook: docs/operate/troubleshooting.md#a-member-does-not-respond

      - alert: QuorateMemberNotReady
        expr: quorate_ready == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: This member runs, but cannot serve linearizable reads and writes.
          runbook: docs/operate/troubleshooting.md#a-member-is-not-ready

      # Also fires if no member responds at all.
      - alert: QuorateNoQuorum
        expr: count by (job) (up{job=~"quorate.*"}) unless on (job) count by (job) (quorate_ready == 1)
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no quorum"
          description: No member is ready. Writes and linearizable reads fail.
          runbook: docs/operate/troubleshooting.md#no-quorum

      - alert: QuorateCommitStalled
        expr: max by (job) (quorate_problems{kind="commit-stalled"}) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} commits no writes"
          description: The leader cannot commit its log entries, even if all members are ready. Run `quorate status` for the cause.
          runbook: docs/operate/troubleshooting.md#problems-in-the-status

      # Without the kinds that have alerts of their own. Only ready members count: an isolated one misses all others.
      - alert: QuorateMemberProblem
        expr: |
          max by (job, kind, member_id) (
            quorate_problems{kind!~"no-quorum|no-leader|commit-stalled|read-only|not-ready|audit-failing|certificate-expires|certificate-not-loaded|token-expires|service-down"}
              and on (job, instance) quorate_ready == 1
          ) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has the problem {{ $labels.kind }}{{ with $labels.member_id }} at member {{ . }}{{ end }}"
          description: The cluster may tolerate fewer further failures. Run `quorate status` for the cause and what to do.
          runbook: docs/operate/troubleshooting.md#problems-in-the-status

      # Longer than a rolling restart, and than the replacement of a voter by a spare.
      - alert: QuorateDependsOnZone
        expr: min by (job, lost_zone) (quorate_survives_zone_loss) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} does not survive the loss of zone {{ $labels.lost_zone }}"
          description: The healthy voters of the other zones are no quorum. Repair the voters, or spread them over more zones.
          runbook: docs/guides/zones.md#survive-a-zone

      - alert: QuorateFrequentElections
        expr: max by (job) (delta(quorate_term[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} elects a leader again and again"
          description: There were {{ $value | printf "%.0f" }} elections within 10 minutes. Writes wait during each of them.
          runbook: docs/operate/troubleshooting.md#elections-happen-again-and-again

      - alert: QuorateFrequentLeaderChanges
        expr: max by (job) (increase(quorate_leader_changes_total[1h])) > 10
        labels:
          severity: warning
        annotations:
          summary: The leader of {{ $labels.job }} changes often
          description: The leader changed {{ $value | printf "%.0f" }} times within an hour. Writes wait during each change.
          runbook: docs/operate/troubleshooting.md#elections-happen-again-and-again

      - alert: QuorateMemberLags
        expr: max by (job) (quorate_log_applied_index) - on (job) group_right () quorate_log_applied_index > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lags behind"
          description: This member is {{ $value | printf "%.0f" }} log entries behind the others. Its stale reads are outdated.
          runbook: docs/operate/troubleshooting.md#a-member-is-not-ready

  - name: quorate-requests
    rules:
      # Only reasons that a client does not cause.
      - alert: QuorateRequestsFail
        expr: |
          sum by (job) (
            rate(quorate_requests_total{result=~"NO_LEADER|NO_QUORUM|NOT_READY|DEADLINE_EXCEEDED|OUTCOME_UNKNOWN|INTERNAL"}[5m])
          ) / sum by (job) (rate(quorate_requests_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Requests to {{ $labels.job }} fail
          description: "{{ $value | humanizePercentage }} of all requests fail for reasons that clients do not cause."
          runbook: docs/operate/troubleshooting.md#requests-fail

      # Without methods that wait for propagation or for members.
      - alert: QuorateRequestsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, method, le) (
            rate(quorate_request_duration_seconds_bucket{method=~"Registry[.](Register|Update|Resolve|Pick)|Dns[.]Query|Consul[.](AgentServiceRegister|HealthService)|Eureka[.](Register|Heartbeat|Delta)"}[5m])
          )) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.method }} is slow on {{ $labels.instance }}"
          description: One in 100 of these requests takes longer than {{ $value | humanizeDuration }}.
          runbook: docs/operate/troubleshooting.md#requests-are-slow

      - alert: QuorateRequestsRefused
        expr: |
          sum by (job, instance) (rate(quorate_requests_total{result="OVERLOADED"}[5m])) > 0.1
            or sum by (job, instance) (rate(quorate_requests_limited_total[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses requests"
          description: This member, or a caller of it, has reached a limit. It refuses {{ $value | printf "%.1f" }} requests per second.
          runbook: docs/operate/troubleshooting.md#requests-fail

  - name: quorate-disks
    rules:
      - alert: QuorateReadOnly
        expr: max by (job) (quorate_read_only) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} is read-only"
          description: No majority of the voters has disk space. The cluster refuses registrations and other writes that add data.
          runbook: docs/operate/troubleshooting.md#a-disk-is-full

      # Twice the default of `min_free_disk_bytes`.
      - alert: QuorateDiskAlmostFull
        expr: quorate_disk_free_bytes < 2 * 268435456
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is almost full
          description: "{{ $value | humanize1024 }}B are free. The member counts as failed below `min_free_disk_bytes`."
          runbook: docs/operate/troubleshooting.md#a-disk-is-full

      - alert: QuorateLogSyncsSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_log_sync_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: One in 100 syncs of the log takes longer than {{ $value | humanizeDuration }}. Each write waits for a sync.
          runbook: docs/operate/troubleshooting.md#requests-are-slow

      - alert: QuorateAuditFailing
        expr: quorate_audit_failing == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit file"
          description: This member refuses writes until the file can be written.
          runbook: docs/operate/troubleshooting.md#the-audit-file-cannot-be-written

  # For the schedule of quorate-backup.service: every 6 hours, and every minute after a failure.
  - name: quorate-backups
    rules:
      # Without `increase`, which misses the first snapshot after a restart: its series begins at 1.
      - alert: QuorateBackupMissing
        expr: |
          count by (job) (up{job=~"quorate.*"}) unless on (job) (
            quorate_requests_total{method="Cluster.SaveSnapshot", result="ok"}
              unless quorate_requests_total{method="Cluster.SaveSnapshot", result="ok"}
                == quorate_requests_total{method="Cluster.SaveSnapshot", result="ok"} offset 10m
          )
        for: 7h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: No member has sent a snapshot for 7 hours. The schedule is stopped, cannot connect, or is refused.
          runbook: docs/operate/backups.md#on-a-schedule

      # With all results, because a request is `ok` also if the schedule cannot write the file.
      - alert: QuorateBackupFailing
        expr: sum by (job) (increase(quorate_requests_total{method="Cluster.SaveSnapshot"}[30m])) > 10
        labels:
          severity: warning
        annotations:
          summary: Backups of {{ $labels.job }} fail
          description: The schedule retries again and again. Its token is refused, or it cannot write the snapshot.
          runbook: docs/operate/backups.md#on-a-schedule

  - name: quorate-catalog
    rules:
      - alert: QuorateGuardRaised
        expr: max by (job) (quorate_guards_raised) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A guard is raised in {{ $labels.job }}
          description: Responses contain instances whose leases have lapsed, because many leases lapsed at once or an operator raised the guard.
          runbook: docs/guides/health.md#guards

      # Needs the scrape job in docs/operate/monitoring.md#metrics.
      - alert: QuorateServiceBelowMinimum
        expr: |
          max by (job, namespace, service) (quorate_service_instances{state="available"})
            < max by (job, namespace, service) (quorate_service_min_available)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.namespace }}/{{ $labels.service }} in {{ $labels.job }} is below its minimum"
          description: It has {{ $value }} available instances. `quorate events` shows which instances left, and why.
          runbook: docs/operate/troubleshooting.md#a-service-lacks-instances

      - alert: QuorateLeasesLapsed
        expr: max by (job) (quorate_leases_lapsed) > 0.01 * max by (job) (quorate_leases)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Many leases of {{ $labels.job }} have lapsed
          description: "{{ $value | printf \"%.0f\" }} leases have lapsed, which is more than 1 %, and the number does not fall."
          runbook: docs/operate/troubleshooting.md#many-leases-have-lapsed

      # Resets are normal after restarts, which also reset the processor time.
      - alert: QuorateLeasesReset
        expr: |
          sum by (job) (increase(quorate_lease_resets_total[10m])) > 0
            unless on (job) sum by (job) (resets(process_cpu_seconds_total[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: All leases of {{ $labels.job }} got their full TTL again
          description: A new leader found no majority with all renewals, although no member restarted. Failed instances stay in responses for up to one more TTL.
          runbook: docs/operate/troubleshooting.md#many-leases-have-lapsed

      # Longer than the range of the rate, so that the restart of a member does not suffice.
      - alert: QuorateWatchesReset
        expr: sum by (job) (rate(quorate_watch_resets_total[10m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Watchers of {{ $labels.job }} receive the whole state again and again
          description: This costs processor time and bandwidth. {{ $value | printf "%.1f" }} subscriptions start over per second.
          runbook: docs/operate/troubleshooting.md#watchers-receive-the-whole-state-again

      # Not the counter of rejections: a response is rejected once, and the client stays out of date.
      - alert: QuorateXdsResponsesRejected
        expr: sum by (job) (quorate_xds_streams_rejecting) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: xDS clients of {{ $labels.job }} reject responses
          description: The clients of {{ $value }} streams may call instances that are gone. `quorate xds clients` shows their messages.
          runbook: docs/operate/troubleshooting.md#an-xds-client-rejects-responses

  - name: quorate-usage
    rules:
      - alert: QuorateQuotaAlmostFull
        expr: max by (job, pattern, resource) (quorate_quota_used_ratio) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The quota {{ $labels.pattern }} in {{ $labels.job }} is almost out of {{ $labels.resource }}
          description: It is at {{ $value | humanizePercentage }}. A full quota refuses new instances or keys of its team.
          runbook: docs/guides/teams.md#a-quota-is-full

      - alert: QuorateKeyStoreAlmostFull
        expr: max by (job) (quorate_key_bytes / quorate_key_bytes_limit) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The key store of {{ $labels.job }} is almost full
          description: It is at {{ $value | humanizePercentage }}. A full store refuses the writes of all teams. `quorate usage` lists the largest prefixes.
          runbook: docs/operate/troubleshooting.md#a-limit-is-almost-reached

      - alert: QuorateTooManyKeys
        expr: max by (job) (quorate_keys / quorate_keys_limit) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The number of keys in {{ $labels.job }} is near its limit
          description: It is at {{ $value | humanizePercentage }}. At the limit, no team can add a key. `quorate usage` lists the largest prefixes.
          runbook: docs/operate/troubleshooting.md#a-limit-is-almost-reached

      - alert: QuorateTokenShareAlmostFull
        expr: max by (job, limit) (quorate_token_share_used_ratio) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A token in {{ $labels.job }} is near its share of {{ $labels.limit }}
          description: It is at {{ $value | humanizePercentage }}. `quorate usage` names the token.
          runbook: docs/operate/troubleshooting.md#a-limit-is-almost-reached

  - name: quorate-copies
    rules:
      - alert: QuorateCopiesSuspect
        expr: max by (job, origin, namespace) (quorate_mirror_suspect_copies) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The copies from {{ $labels.origin }} in {{ $labels.job }} are not renewed
          description: "{{ $value }} copies in {{ $labels.namespace }} may be outdated, and are removed after 24 hours. The mirror is stopped, or its source is not current."
          runbook: docs/guides/several-clusters.md#partitions-and-stopped-mirrors

  # The metrics of the mirrors themselves. No member reports on copies in Consul.
  - name: quorate-mirrors
    rules:
      - alert: QuorateMirrorDown
        expr: up{job=~"mirror-quorate.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The mirror at {{ $labels.instance }} does not respond
          description: It is stopped, or fails at each start. Its target keeps the copies, which become outdated.
          runbook: docs/guides/several-clusters.md#errors

      # Not by the value alone: a mirror that fails at each start has no series between its attempts.
      - alert: QuorateMirrorNotCurrent
        expr: max_over_time(quorate_mirror_current[1m]) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The mirror {{ $labels.origin }} is not current in {{ $labels.namespace }}
          description: It cannot read its source or write to its target, which keeps outdated copies. Its log names the cause.
          runbook: docs/guides/several-clusters.md#errors

      - alert: QuorateMirrorWithholdsRemovals
        expr: quorate_mirror_withheld_removals > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The mirror {{ $labels.origin }} does not remove copies in {{ $labels.namespace }}
          description: "{{ $value }} copies have no instance at the source, and stay in the target until an operator decides."
          runbook: docs/guides/several-clusters.md#a-stopped-comparison

  - name: quorate-tokens
    rules:
      # A token counts as in use for 15 minutes, so `for` has to be shorter.
      - alert: QuorateTokenExpires
        expr: min by (job, token_id) (quorate_token_expiry_seconds) < 7 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The token {{ $labels.token_id }} of {{ $labels.job }} is in use, and expires soon
          description: It expires in {{ $value | humanizeDuration }}. Its programs are refused after that, and their instances lapse.
          runbook: docs/operate/troubleshooting.md#a-token-expires

      - alert: QuorateTokenFileExpires
        expr: quorate_token_file_expiry_seconds < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The token in {{ $labels.setting }} of {{ $labels.instance }} expires soon
          description: It expires in {{ $value | humanizeDuration }}. Clients without a token are refused after that.
          runbook: docs/operate/troubleshooting.md#a-token-expires

      - alert: QuorateTokenFileInvalid
        expr: quorate_token_file_invalid == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no valid token in {{ $labels.setting }}"
          description: While access is enforced, clients without a token are refused, now or after the next restart.
          runbook: docs/operate/troubleshooting.md#a-token-expires

  - name: quorate-certificates
    rules:
      - alert: QuorateCertificateExpires
        expr: quorate_tls_certificate_expiry_seconds < 7 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The {{ $labels.listener }} certificate of {{ $labels.instance }} expires soon
          description: It expires in {{ $value | humanizeDuration }}. New connections fail after that.
          runbook: docs/operate/troubleshooting.md#a-certificate-expires-or-cannot-be-loaded

      - alert: QuorateCertificateNotLoaded
        expr: quorate_tls_reload_failed == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot load its new {{ $labels.listener }} certificate"
          description: The changed files are not usable. The member keeps its previous certificate until it expires.
          runbook: docs/operate/troubleshooting.md#a-certificate-expires-or-cannot-be-loaded
