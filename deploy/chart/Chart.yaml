apiVersion: v2
name: rafter
description: A replicated key-value server that speaks the Redis protocol
version: 0.9.0
appVersion: 0.9.0
