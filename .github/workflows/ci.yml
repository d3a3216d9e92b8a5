name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # Tests build earlier releases from their commits, and are skipped without them.
          fetch-depth: 0
          persist-credentials: false

      # By default, new network namespaces inherit the machine's IPv4 settings, such as Docker's forwarding.
      # A container cannot change that, which is why this job has no `container:`.
      - name: Give the labs the kernel's defaults
        run: sudo sysctl net.core.devconf_inherit_init_net=2

      # The labs need --privileged for their namespaces, and --init to reap orphaned processes.
      # The copy belongs to root: git refuses to work in another user's clone.
      - name: Run .ci/run on Debian
        run: >-
          docker run --rm --privileged --init --volume "$PWD:/checkout:ro" debian:12
          sh -c 'cp -R /checkout /lbd && exec /lbd/.ci/run'
