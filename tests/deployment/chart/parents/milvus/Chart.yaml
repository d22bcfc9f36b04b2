apiVersion: v2
name: milvus
version: 0.0.0
