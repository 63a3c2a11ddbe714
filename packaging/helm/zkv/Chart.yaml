apiVersion: v2
name: zkv
description: A sharded, replicated, durable store with gateways for HTTP, Redis and MongoDB clients
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.27.0-0"
