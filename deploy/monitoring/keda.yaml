# An example for KEDA: scales the Deployment `payments` by the loads that its instances report to Quorate.
# KEDA itself was not run with this file. Prometheus needs the scrape job in docs/operate/monitoring.md#metrics.

apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: payments
spec:
  scaleTargetRef:
    name: payments
  # Above `--min-available`, so that a drain is possible. Never 0: only running instances report a load.
  minReplicaCount: 4
  maxReplicaCount: 20
  triggers:
    - type: prometheus
      metadata:
        serverAddress: http://prometheus.monitoring.svc:9090
        # All members report the same sum.
        query: max(quorate_service_load{job="quorate", namespace="default", service="payments"})
        # The target load of one instance.
        threshold: "50"
        # A missing load is an error, and not a load of 0 that would remove replicas.
        ignoreNullValues: "false"
