apiVersion: v2
name: cstore
description: Collection Store, a MongoDB-compatible document database replicated with Raft
version: 0.1.0
appVersion: 0.1.0
