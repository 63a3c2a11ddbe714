apiVersion: v2
name: zkv
description: zkv is a sharded, replicated key-value store over ZeroMQ, with documents, tasks and a cache for Python applications.
type: application
version: 0.10.0
appVersion: "0.10.0"
kubeVersion: ">=1.27.0-0"
