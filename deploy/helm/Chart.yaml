apiVersion: v2
name: quorate
description: A service registry that is replicated with Raft
type: application
version: 0.5.0
appVersion: 0.5.0
# For the `sleep` action before a member stops.
kubeVersion: ">=1.30.0-0"
