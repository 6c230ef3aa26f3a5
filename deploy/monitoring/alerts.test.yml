# Tests for alerts.yml: promtool test rules alerts.test.yml
#
# Each test has a cluster or a member for which the alert fires, and another one that stays just below its conditions.

rule_files:
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: a member does not respond for more than a minute
    interval: 1m
    input_series:
      - series: up{job="quorate", instance="down"}
        values: 1 0 0 0
      - series: up{job="quorate", instance="restarted"}
        values: 1 1 1 0
      - series: up{job="other", instance="down"}
        values: 0 0 0 0
      - series: quorate_ready{job="quorate", instance="restarted"}
        values: 1 1 1 1
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateMemberDown", instance="down"}'
            value: 1

  - name: a member is not ready for more than a minute
    interval: 1m
    input_series:
      - series: quorate_ready{job="quorate", instance="not-ready"}
        values: 1 0 0 0
      - series: quorate_ready{job="quorate", instance="restarted"}
        values: 1 1 1 0
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateMemberNotReady", instance="not-ready"}'
            value: 1

  - name: a cluster depends on a zone for more than 15 minutes
    interval: 1m
    input_series:
      - series: quorate_survives_zone_loss{job="quorate", instance="1", lost_zone="a"}
        values: 0x16
      - series: quorate_survives_zone_loss{job="quorate", instance="2", lost_zone="a"}
        values: 1x16
      - series: quorate_survives_zone_loss{job="quorate", instance="1", lost_zone="b"}
        values: 1 1 0x14
    promql_expr_test:
      - expr: count by (alertname, lost_zone) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - labels: '{alertname="QuorateDependsOnZone", lost_zone="a"}'
            value: 1

  - name: a leader cannot commit
    interval: 1m
    input_series:
      - series: quorate_problems{job="quorate-a", instance="1", kind="commit-stalled", member_id="1"}
        values: _ 1 1
      - series: quorate_problems{job="quorate-b", instance="1", kind="commit-stalled"}
        values: 0 0 1
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - labels: '{alertname="QuorateCommitStalled", job="quorate-a"}'
            value: 1

  - name: two members report an isolated one, which reports them too
    interval: 1m
    input_series:
      - series: quorate_ready{job="quorate", instance="1"}
        values: 1 1 1
      - series: quorate_ready{job="quorate", instance="2"}
        values: 1 1 1
      - series: quorate_ready{job="quorate", instance="3"}
        values: 0 0 0
      - series: quorate_problems{job="quorate", instance="1", kind="member-down", member_id="3"}
        values: 1 1 1
      - series: quorate_problems{job="quorate", instance="2", kind="member-down", member_id="3"}
        values: 1 1 1
      - series: quorate_problems{job="quorate", instance="3", kind="member-down", member_id="1"}
        values: 1 1 1
      - series: quorate_problems{job="quorate", instance="1", kind="slow-disk", member_id="1"}
        values: _ 1 1
      - series: quorate_problems{job="quorate", instance="1", kind="certificate-expires", member_id="1"}
        values: 1 1 1
    promql_expr_test:
      - expr: count by (kind, member_id) (ALERTS{alertname="QuorateMemberProblem", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - labels: '{kind="member-down", member_id="3"}'
            value: 1

  - name: no member of a cluster is ready
    interval: 1m
    input_series:
      - series: up{job="quorate-a", instance="1"}
        values: 1 1
      - series: up{job="quorate-a", instance="2"}
        values: 1 1
      - series: quorate_ready{job="quorate-a", instance="1"}
        values: 0 0
      - series: quorate_ready{job="quorate-a", instance="2"}
        values: 0 0
      - series: up{job="quorate-b", instance="1"}
        values: 1 1
      - series: up{job="quorate-b", instance="2"}
        values: 1 1
      - series: quorate_ready{job="quorate-b", instance="1"}
        values: 0 0
      - series: quorate_ready{job="quorate-b", instance="2"}
        values: 1 1
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing", alertname="QuorateNoQuorum"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="QuorateNoQuorum", job="quorate-a"}'
            value: 1

  - name: no member of a cluster responds
    interval: 1m
    input_series:
      - series: up{job="quorate", instance="1"}
        values: 0 0
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing", alertname="QuorateNoQuorum"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="QuorateNoQuorum", job="quorate"}'
            value: 1

  - name: more than five elections within ten minutes
    interval: 1m
    input_series:
      - series: quorate_term{job="quorate-a", instance="1"}
        values: 1x4 2 3 4 5 6 7 7
      - series: quorate_term{job="quorate-b", instance="1"}
        values: 1x4 2 3 4 5 6 6 6
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateFrequentElections", job="quorate-a"}'
            value: 1

  - name: more than ten leader changes within an hour
    interval: 5m
    input_series:
      - series: quorate_leader_changes_total{job="quorate-a", instance="1"}
        values: 1+1x12
      - series: quorate_leader_changes_total{job="quorate-b", instance="1"}
        values: 1+1x9 10 10 10
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - labels: '{alertname="QuorateFrequentLeaderChanges", job="quorate-a"}'
            value: 1

  - name: a member is more than 10,000 entries behind
    interval: 1m
    input_series:
      - series: quorate_log_applied_index{job="quorate", instance="leader"}
        values: 50000+1000x10
      - series: quorate_log_applied_index{job="quorate", instance="behind"}
        values: 39000+1000x10
      - series: quorate_log_applied_index{job="quorate", instance="close"}
        values: 40000+1000x10
      - series: quorate_log_applied_index{job="quorate-b", instance="smaller"}
        values: 1+0x10
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateMemberLags", instance="behind"}'
            value: 1

  - name: more than 1 % of the requests fail because of the cluster
    interval: 1m
    input_series:
      - series: quorate_requests_total{job="quorate-a", instance="1", protocol="grpc", method="Registry.Register", result="ok"}
        values: 0+980x12
      - series: quorate_requests_total{job="quorate-a", instance="1", protocol="grpc", method="Registry.Register", result="NO_QUORUM"}
        values: 0+20x12
      - series: quorate_requests_total{job="quorate-b", instance="1", protocol="grpc", method="Registry.Register", result="ok"}
        values: 0+900x12
      - series: quorate_requests_total{job="quorate-b", instance="1", protocol="grpc", method="Registry.Register", result="NO_QUORUM"}
        values: 0+5x12
      - series: quorate_requests_total{job="quorate-b", instance="1", protocol="http", method="Registry.Register", result="INVALID_ARGUMENT"}
        values: 0+95x12
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateRequestsFail", job="quorate-a"}'
            value: 1

  - name: more than one in 100 requests takes longer than a second
    interval: 1m
    input_series:
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="slow", method="Registry.Resolve", le="1"}
        values: 0+98x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="slow", method="Registry.Resolve", le="2.5"}
        values: 0+100x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="slow", method="Registry.Resolve", le="+Inf"}
        values: 0+100x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="fast", method="Registry.Resolve", le="1"}
        values: 0+100x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="fast", method="Registry.Resolve", le="2.5"}
        values: 0+100x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="fast", method="Registry.Resolve", le="+Inf"}
        values: 0+100x20
      # Waits for propagation.
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="fast", method="Registry.SetAvailability", le="1"}
        values: 0+0x20
      - series: quorate_request_duration_seconds_bucket{job="quorate", instance="fast", method="Registry.SetAvailability", le="+Inf"}
        values: 0+100x20
    promql_expr_test:
      - expr: count by (alertname, instance, method) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="QuorateRequestsSlow", instance="slow", method="Registry.Resolve"}'
            value: 1

  - name: a member refuses requests for minutes
    interval: 1m
    input_series:
      - series: quorate_requests_total{job="quorate", instance="overloaded", protocol="grpc", method="Registry.Resolve", result="OVERLOADED"}
        values: 0+10x12
      - series: quorate_requests_limited_total{job="quorate", instance="overloaded", limit="connections"}
        values: 0+0x12
      - series: quorate_requests_limited_total{job="quorate", instance="limited", limit="connections"}
        values: 0+10x12
      - series: quorate_requests_limited_total{job="quorate", instance="brief", limit="connections"}
        values: 0 10+0x11
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateRequestsRefused", instance="limited"}'
            value: 1
          - labels: '{alertname="QuorateRequestsRefused", instance="overloaded"}'
            value: 1

  - name: a cluster is read-only
    interval: 1m
    input_series:
      - series: quorate_read_only{job="quorate-a", instance="1"}
        values: 0 1
      - series: quorate_read_only{job="quorate-b", instance="1"}
        values: 1 0
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - labels: '{alertname="QuorateReadOnly", job="quorate-a"}'
            value: 1

  - name: less than 512 MiB are free
    interval: 1m
    input_series:
      - series: quorate_disk_free_bytes{job="quorate", instance="full"}
        values: 536870911
      - series: quorate_disk_free_bytes{job="quorate", instance="enough"}
        values: 536870912
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples:
          - labels: '{alertname="QuorateDiskAlmostFull", instance="full"}'
            value: 1

  - name: more than one in 100 log syncs takes longer than 100 ms
    interval: 1m
    input_series:
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="slow", le="0.1"}
        values: 0+98x20
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="slow", le="0.25"}
        values: 0+100x20
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="slow", le="+Inf"}
        values: 0+100x20
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="fast", le="0.1"}
        values: 0+995x20
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="fast", le="0.25"}
        values: 0+1000x20
      - series: quorate_log_sync_seconds_bucket{job="quorate", instance="fast", le="+Inf"}
        values: 0+1000x20
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="QuorateLogSyncsSlow", instance="slow"}'
            value: 1

  - name: a member cannot write its audit file
    interval: 1m
    input_series:
      - series: quorate_audit_failing{job="quorate", instance="failing"}
        values: 1
      - series: quorate_audit_failing{job="quorate", instance="working"}
        values: 0
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 0m
        exp_samples:
          - labels: '{alertname="QuorateAuditFailing", instance="failing"}'
            value: 1

  - name: a guard is raised for more than a minute
    interval: 1m
    input_series:
      - series: quorate_guards_raised{job="quorate-a", instance="1"}
        values: 0 2 2 2
      - series: quorate_guards_raised{job="quorate-b", instance="1"}
        values: 0 2 0 2
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateGuardRaised", job="quorate-a"}'
            value: 1

  - name: more than 1 % of the leases stay lapsed for ten minutes
    interval: 1m
    input_series:
      - series: quorate_leases{job="quorate-a", instance="1"}
        values: 1000x12
      - series: quorate_leases_lapsed{job="quorate-a", instance="1"}
        values: 11x12
      - series: quorate_leases{job="quorate-b", instance="1"}
        values: 1000x12
      - series: quorate_leases_lapsed{job="quorate-b", instance="1"}
        values: 500x5 10x6
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateLeasesLapsed", job="quorate-a"}'
            value: 1

  - name: a new leader resets all leases although no member restarted
    interval: 1m
    input_series:
      - series: quorate_lease_resets_total{job="quorate-a", instance="1"}
        values: 0x5 1x4
      - series: process_cpu_seconds_total{job="quorate-a", instance="1"}
        values: 100+1x10
      - series: quorate_lease_resets_total{job="quorate-b", instance="1"}
        values: 0x5 1x4
      - series: process_cpu_seconds_total{job="quorate-b", instance="1"}
        values: 100+1x3 0+1x6
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateLeasesReset", job="quorate-a"}'
            value: 1

  - name: watchers receive the whole state for more than 15 minutes
    interval: 1m
    input_series:
      - series: quorate_watch_resets_total{job="quorate-a", instance="1"}
        values: 0+20x20
      # One burst.
      - series: quorate_watch_resets_total{job="quorate-b", instance="1"}
        values: 0x10 5000x10
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - labels: '{alertname="QuorateWatchesReset", job="quorate-a"}'
            value: 1

  - name: an xDS client keeps rejecting responses, also from another member
    interval: 1m
    input_series:
      - series: quorate_xds_streams_rejecting{job="quorate-a", instance="1"}
        values: 0x3 1x2 0x3
      - series: quorate_xds_streams_rejecting{job="quorate-a", instance="2"}
        values: 0x6 1x3
      # It accepts the next response, and later rejects another one.
      - series: quorate_xds_streams_rejecting{job="quorate-b", instance="1"}
        values: 1x3 0x3 1x2
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateXdsResponsesRejected", job="quorate-a"}'
            value: 1

  - name: a token in use has one alert for all members, until it is revoked
    interval: 1m
    input_series:
      - series: quorate_token_expiry_seconds{job="quorate", instance="1", token_id="5b1c09e2f7aa"}
        values: 3600-60x6 stale
      - series: quorate_token_expiry_seconds{job="quorate", instance="2", token_id="5b1c09e2f7aa"}
        values: 3600-60x6 stale
      - series: quorate_problems{job="quorate", instance="1", kind="token-expires", member_id=""}
        values: 1x6 stale
      - series: quorate_ready{job="quorate", instance="1"}
        values: 1x8
    promql_expr_test:
      - expr: count by (alertname, token_id) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="QuorateTokenExpires", token_id="5b1c09e2f7aa"}'
            value: 1
      - expr: ALERTS
        eval_time: 8m
        exp_samples: []

  - name: the token of one port expires within a week, and that of another is invalid
    interval: 1m
    input_series:
      - series: quorate_token_file_expiry_seconds{job="quorate", instance="1", setting="dns_token_file"}
        values: 604000-60x12
      - series: quorate_token_file_invalid{job="quorate", instance="1", setting="dns_token_file"}
        values: 0x12
      - series: quorate_token_file_invalid{job="quorate", instance="1", setting="consul_token_file"}
        values: 0x8 1x4
    promql_expr_test:
      - expr: count by (alertname, setting) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateTokenFileExpires", setting="dns_token_file"}'
            value: 1
          - labels: '{alertname="QuorateTokenFileInvalid", setting="consul_token_file"}'
            value: 1

  - name: a certificate expires within a week
    interval: 1m
    input_series:
      - series: quorate_tls_certificate_expiry_seconds{job="quorate", instance="1", listener="client"}
        values: 604000-60x12
      - series: quorate_tls_certificate_expiry_seconds{job="quorate", instance="1", listener="peer"}
        values: 700000-60x12
    promql_expr_test:
      - expr: count by (alertname, listener) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateCertificateExpires", listener="client"}'
            value: 1

  - name: a changed certificate cannot be loaded for ten minutes
    interval: 1m
    input_series:
      - series: quorate_tls_reload_failed{job="quorate", instance="1", listener="client"}
        values: 1x12
      - series: quorate_tls_reload_failed{job="quorate", instance="1", listener="peer"}
        values: 0x5 1x6
    promql_expr_test:
      - expr: count by (alertname, listener) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - labels: '{alertname="QuorateCertificateNotLoaded", listener="client"}'
            value: 1

  - name: no snapshot is sent for seven hours
    interval: 4m
    input_series:
      - series: up{job="quorate-never", instance="1"}
        values: 1x200
      - series: up{job="quorate-stopped", instance="1"}
        values: 1x200
      - series: quorate_requests_total{job="quorate-stopped", instance="1", method="Cluster.SaveSnapshot", result="ok"}
        values: 1x200
      - series: up{job="quorate-refused", instance="1"}
        values: 1x200
      - series: quorate_requests_total{job="quorate-refused", instance="1", method="Cluster.SaveSnapshot", result="UNAUTHENTICATED"}
        values: 1+4x200
      - series: up{job="quorate-regular", instance="1"}
        values: 1x200
      - series: quorate_requests_total{job="quorate-regular", instance="1", method="Cluster.SaveSnapshot", result="ok"}
        values: 1x89 2x89 3x20
      - series: up{job="quorate-restarted", instance="1"}
        values: 1x200
      - series: quorate_requests_total{job="quorate-restarted", instance="1", method="Cluster.SaveSnapshot", result="ok"}
        values: 1x40 stale _x47 1x89 2x20
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="QuorateBackupMissing"})
        eval_time: 8h
        exp_samples:
          - labels: '{job="quorate-never"}'
            value: 1
          - labels: '{job="quorate-stopped"}'
            value: 1
          - labels: '{job="quorate-refused"}'
            value: 1
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="QuorateBackupMissing"})
        eval_time: 12h
        exp_samples:
          - labels: '{job="quorate-never"}'
            value: 1
          - labels: '{job="quorate-stopped"}'
            value: 1
          - labels: '{job="quorate-refused"}'
            value: 1

  - name: a schedule retries every minute
    interval: 1m
    input_series:
      - series: quorate_requests_total{job="quorate-refused", instance="1", method="Cluster.SaveSnapshot", result="UNAUTHENTICATED"}
        values: 1+1x15
      - series: quorate_requests_total{job="quorate-full-disk", instance="1", method="Cluster.SaveSnapshot", result="ok"}
        values: 1+1x15
      - series: quorate_requests_total{job="quorate-recovered", instance="1", method="Cluster.SaveSnapshot", result="NO_LEADER"}
        values: 1+1x5 6x9
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertstate="firing", alertname="QuorateBackupFailing"})
        eval_time: 15m
        exp_samples:
          - labels: '{job="quorate-refused"}'
            value: 1
          - labels: '{job="quorate-full-disk"}'
            value: 1

  - name: a service has fewer available instances than its minimum for two minutes
    interval: 1m
    input_series:
      - series: quorate_service_instances{job="quorate", instance="1", namespace="default", service="below", state="available"}
        values: 3 2 2 2
      - series: quorate_service_instances{job="quorate", instance="2", namespace="default", service="below", state="available"}
        values: 3 2 2 2
      - series: quorate_service_instances{job="quorate", instance="1", namespace="default", service="below", state="draining"}
        values: 5x3
      - series: quorate_service_min_available{job="quorate", instance="1", namespace="default", service="below"}
        values: 3x3
      - series: quorate_service_instances{job="quorate", instance="1", namespace="default", service="empty", state="available"}
        values: 0x3
      - series: quorate_service_min_available{job="quorate", instance="1", namespace="default", service="empty"}
        values: 1x3
      - series: quorate_service_instances{job="quorate", instance="1", namespace="default", service="exact", state="available"}
        values: 3x3
      - series: quorate_service_min_available{job="quorate", instance="1", namespace="default", service="exact"}
        values: 3x3
      - series: quorate_service_instances{job="quorate", instance="1", namespace="default", service="brief", state="available"}
        values: 3 3 2 2
      - series: quorate_service_min_available{job="quorate", instance="1", namespace="default", service="brief"}
        values: 3x3
      # The same name in another namespace, without a minimum.
      - series: quorate_service_instances{job="quorate", instance="1", namespace="test", service="exact", state="available"}
        values: 0x3
    promql_expr_test:
      - expr: count by (alertname, namespace, service) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateServiceBelowMinimum", namespace="default", service="below"}'
            value: 1
          - labels: '{alertname="QuorateServiceBelowMinimum", namespace="default", service="empty"}'
            value: 1

  - name: copies are suspect for two minutes
    interval: 1m
    input_series:
      - series: quorate_mirror_suspect_copies{job="quorate", instance="1", origin="stopped", namespace="default"}
        values: 0 20 20 20
      - series: quorate_mirror_suspect_copies{job="quorate", instance="2", origin="stopped", namespace="default"}
        values: 0 20 20 20
      - series: quorate_mirror_suspect_copies{job="quorate", instance="1", origin="restarted", namespace="default"}
        values: 0 0 20 20
      - series: quorate_mirror_suspect_copies{job="quorate", instance="1", origin="current", namespace="default"}
        values: 0x3
    promql_expr_test:
      - expr: count by (alertname, origin) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateCopiesSuspect", origin="stopped"}'
            value: 1

  - name: a mirror does not respond for two minutes, and counts as no member
    interval: 1m
    input_series:
      - series: up{job="mirror-quorate", instance="down"}
        values: 1 0 0 0
      - series: up{job="mirror-quorate", instance="restarted"}
        values: 1 1 0 0
      - series: up{job="mirror-other", instance="down"}
        values: 0x3
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateMirrorDown", instance="down"}'
            value: 1

  - name: a mirror is not current for three minutes, also across restarts
    interval: 30s
    input_series:
      - series: quorate_mirror_current{job="mirror-quorate", instance="1", origin="cut-off", namespace="default"}
        values: 1 0x7
      - series: quorate_mirror_current{job="mirror-quorate", instance="2", origin="failing", namespace="default"}
        values: 0 0 stale 0 stale 0 stale 0 stale
      - series: quorate_mirror_current{job="mirror-quorate", instance="3", origin="brief", namespace="default"}
        values: 1 1 1 1 0 0 0 0 0
    promql_expr_test:
      - expr: count by (alertname, origin) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - labels: '{alertname="QuorateMirrorNotCurrent", origin="cut-off"}'
            value: 1
          - labels: '{alertname="QuorateMirrorNotCurrent", origin="failing"}'
            value: 1

  - name: a mirror withholds removals for a minute
    interval: 1m
    input_series:
      - series: quorate_mirror_withheld_removals{job="mirror-quorate", instance="1", origin="stopped", namespace="default"}
        values: 0 12 12
      - series: quorate_mirror_withheld_removals{job="mirror-quorate", instance="2", origin="brief", namespace="default"}
        values: 0 0 12
    promql_expr_test:
      - expr: count by (alertname, origin) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - labels: '{alertname="QuorateMirrorWithholdsRemovals", origin="stopped"}'
            value: 1

  - name: quotas, the key store and shares are above 90 percent
    interval: 1m
    input_series:
      - series: quorate_quota_used_ratio{job="quorate-full", instance="1", pattern="a/*", resource="keys"}
        values: 0.95x7
      - series: quorate_token_share_used_ratio{job="quorate-full", instance="1", limit="sessions"}
        values: 0.95x7
      - series: quorate_key_bytes{job="quorate-full", instance="1"}
        values: 95x7
      - series: quorate_key_bytes_limit{job="quorate-full", instance="1"}
        values: 100x7
      - series: quorate_keys{job="quorate-full", instance="1"}
        values: 95x7
      - series: quorate_keys_limit{job="quorate-full", instance="1"}
        values: 100x7
      - series: quorate_quota_used_ratio{job="quorate-roomy", instance="1", pattern="a/*", resource="keys"}
        values: 0.85x7
      - series: quorate_token_share_used_ratio{job="quorate-roomy", instance="1", limit="sessions"}
        values: 0.85x7
      - series: quorate_key_bytes{job="quorate-roomy", instance="1"}
        values: 85x7
      - series: quorate_key_bytes_limit{job="quorate-roomy", instance="1"}
        values: 100x7
      - series: quorate_keys{job="quorate-roomy", instance="1"}
        values: 85x7
      - series: quorate_keys_limit{job="quorate-roomy", instance="1"}
        values: 100x7
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples:
          - labels: '{alertname="QuorateQuotaAlmostFull", job="quorate-full"}'
            value: 1
          - labels: '{alertname="QuorateKeyStoreAlmostFull", job="quorate-full"}'
            value: 1
          - labels: '{alertname="QuorateTooManyKeys", job="quorate-full"}'
            value: 1
          - labels: '{alertname="QuorateTokenShareAlmostFull", job="quorate-full"}'
            value: 1
