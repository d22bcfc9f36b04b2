apiVersion: v2
name: to-json
description: Parses the YAML documents in the value `text`, so that the tests need no package for that
version: 0.0.0
