version: 2
updates:
  - package-ecosystem: npm
    directory: /
    schedule:
      interval: weekly
    # Malicious versions are usually withdrawn within days. Security updates do not wait.
    cooldown:
      default-days: 7
    # package.json pins exact versions.
    versioning-strategy: increase
    commit-message:
      prefix: deps
    # The package `node` is the runtime in lbd's executable. It gets a pull request of its own, with its types.
    # A new major version can need a newer glibc on every host, so a maintainer decides on that.
    ignore:
      - dependency-name: node
        update-types: ['version-update:semver-major']
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']
    # A package belongs to the first group that matches. The libraries that lbd ships are updated one by one.
    groups:
      node:
        patterns: [node, '@types/node']
      tools:
        dependency-type: development
        exclude-patterns: [node, '@types/node']
        update-types: [minor, patch]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    commit-message:
      prefix: ci
    groups:
      actions:
        patterns: ['*']
