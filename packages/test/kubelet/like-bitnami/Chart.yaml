apiVersion: v2
name: etcd
description: Runs etcd with the names, labels, URLs and volume layout of a release `store` of Bitnami's chart
version: 1.0.0
