# `make test-all` and `make chaos`, divided into jobs, so that a failure in one suite hides nothing in another. ci.yml explains the container.
name: Nightly

on:
  schedule:
    - cron: '23 1 * * *'
  workflow_dispatch:

permissions:
  contents: read

concurrency: nightly

jobs:
  test:
    name: ${{ matrix.suites }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        suites:
          - artifacts
          - slow
          - vm
          - cluster
          - chaos
          # These have more seeds and variants than in `make test`.
          - unit|system|netns|sim|contract
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false

      - name: Prepare the kernel for the labs and the cluster
        run: |
          sudo sysctl net.core.devconf_inherit_init_net=2
          sudo modprobe --all br_netfilter overlay

      # scripts/setup.sh installs Kubernetes and Helm with micromamba, which Debian lacks. The runner's image has conda.
      - name: Install micromamba
        run: |
          "$CONDA/bin/conda" create --yes --quiet --prefix "$RUNNER_TEMP/mamba" --override-channels --channel conda-forge micromamba

      # The cluster's nodes get cgroups below the machine's root cgroup.
      - name: Run .ci/nightly on Debian
        env:
          SUITES: ${{ matrix.suites }}
        run: >-
          docker run --rm --privileged --init --cgroupns host --env SUITES --volume "$PWD:/checkout:ro"
          --volume "$RUNNER_TEMP/mamba/bin/micromamba:/usr/local/bin/micromamba:ro" --volume /lbd --volume /tmp debian:12
          sh -c 'cp -R /checkout/. /lbd && exec /lbd/.ci/nightly'
