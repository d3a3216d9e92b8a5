# Builds and publishes the version that a tag such as v1.2.3 names. docs/design/releasing.md lists the settings that this needs.
# Only `test` and `build` run code from npm, and their tokens cannot write.
name: Release

on:
  push:
    tags: ['v[0-9]*']

permissions: {}

# Each run replaces the whole Pages site.
concurrency: release

defaults:
  run:
    shell: bash

env:
  REGISTRY: ${{ vars.REGISTRY }}
  REGISTRY_USER: ${{ vars.REGISTRY_USER }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    environment: release
    permissions:
      contents: read
      pages: read
    outputs:
      releases: ${{ steps.check.outputs.releases }}
      prefix: ${{ steps.check.outputs.prefix }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - name: Check the tag and the settings
        id: check
        env:
          GH_TOKEN: ${{ github.token }}
          HAS_SIGNING_KEY: ${{ secrets.SIGNING_KEY != '' }}
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: scripts/publish.sh check >>"$GITHUB_OUTPUT"

  test:
    needs: check
    permissions:
      contents: read
    uses: ./.github/workflows/ci.yml

  build:
    needs: check
    runs-on: ubuntu-24.04
    container: debian:12
    timeout-minutes: 90
    environment: release
    permissions:
      contents: read
    steps:
      # lbd's image gets this system's glibc and GCC libraries. Without git, the checkout would not be a clone.
      - name: Update Debian
        env:
          DEBIAN_FRONTEND: noninteractive
        run: |
          apt-get update -q
          apt-get upgrade -qy
          apt-get install -qy --no-install-recommends ca-certificates git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # A step of its own, so that install scripts run while the key is absent. git refuses to work in another user's clone.
      - name: Install the build tools
        run: |
          chown -R root: .
          scripts/setup.sh release
      - name: Build and sign
        env:
          RELEASES: ${{ needs.check.outputs.releases }}
          REGISTRY_PREFIX: ${{ needs.check.outputs.prefix }}
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          key=$(mktemp)
          trap 'rm -f "$key"' EXIT
          printenv SIGNING_KEY >"$key"
          unset SIGNING_KEY
          make release KEY="$key" RELEASES="$RELEASES" REGISTRY_PREFIX="$REGISTRY_PREFIX"
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
        with:
          path: build/release
          # For as long, a failed job below can be run again without a new build.
          retention-days: 7

  # The manual's commands need directories and follow no redirects, so they cannot fetch the assets of a GitHub release.
  pages:
    needs: [test, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    permissions:
      pages: write
      id-token: write
    steps:
      - uses: actions/deploy-pages@cd2ce8fcbc39b97be8ca5fce6e763baed58fa128 # v5.0.0
        id: deploy

  publish:
    needs: [check, pages]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: github-pages
          path: build
      - name: Unpack the release
        run: |
          mkdir build/release
          tar -xf build/artifact.tar -C build/release
      - name: Push the image and the chart
        env:
          REGISTRY_PASSWORD: ${{ secrets.REGISTRY_PASSWORD }}
        run: scripts/publish.sh push build/release
      # Last, because `check` refuses a version that has a GitHub release.
      - name: Create the GitHub release
        env:
          GH_TOKEN: ${{ github.token }}
          RELEASES: ${{ needs.check.outputs.releases }}
        run: scripts/publish.sh announce build/release
