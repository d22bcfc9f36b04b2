apiVersion: v2
name: mayastor
version: 0.0.0
