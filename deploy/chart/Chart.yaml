apiVersion: v2
name: revd
description: An etcd-compatible store whose members manage their own membership
type: application
version: 0.1.6
appVersion: 0.1.6
kubeVersion: ">=1.25.0-0"
keywords: [etcd, key-value, raft]
