apiVersion: v2
name: rusd
description: An etcd-compatible cluster whose members replace themselves
type: application
version: 0.1.0
appVersion: 0.1.0
keywords: [etcd]
