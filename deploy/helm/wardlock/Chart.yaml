apiVersion: v2
name: wardlock
description: A sharded, strongly consistent lock service
type: application
version: 0.7.0
appVersion: 0.7.0
# The suffix admits the versions of managed clusters, such as v1.31.2-eks-7f9249a.
kubeVersion: ">=1.31.0-0"
keywords: [locks, leader-election, coordination, raft]
