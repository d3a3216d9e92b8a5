apiVersion: v2
name: metallb
description: A stand-in with the objects that docs/migrating.md names
version: 0.0.0
