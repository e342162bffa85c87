apiVersion: v2
name: sunwise
description: A Dynamo-style key-value store in which every node takes reads and writes
type: application
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.27.0-0"
