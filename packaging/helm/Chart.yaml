apiVersion: v2
name: kvorum
description: A replicated key-value store with etcd's API, whose members look after themselves
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.26.0-0"
keywords: [etcd, key-value, raft]
