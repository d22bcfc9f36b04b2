apiVersion: v2
name: apisix
version: 0.0.0
