version: 2
updates:
  - package-ecosystem: npm
    directories: ["/", "/site"]
    schedule:
      interval: weekly
    cooldown:
      default-days: 7
    # The ranges of the peer dependencies are a promise to users.
    versioning-strategy: increase-if-necessary
    groups:
      # A dependency of the package gets a pull request of its own. An update of lmdb needs `npm run test:faults`.
      development:
        dependency-type: development
        update-types: [minor, patch]
    ignore:
      # The types must stay those of the oldest supported Node.js.
      - dependency-name: "@types/node"
        update-types: ["version-update:semver-major"]
      # Later versions of these need a newer Node.js than 20. See docs/internals/dependencies.md.
      - dependency-name: p-queue
        update-types: ["version-update:semver-major"]
      - dependency-name: commander
        update-types: ["version-update:semver-major"]
      - dependency-name: vitest
        update-types: ["version-update:semver-major"]
      - dependency-name: "@vitest/*"
        update-types: ["version-update:semver-major"]
      - dependency-name: "@stryker-mutator/*"
        update-types: ["version-update:semver-major"]
      - dependency-name: "@bufbuild/protoc-gen-es"
        versions: [">=2.14.0"]
      - dependency-name: "@connectrpc/*"
        versions: [">=2.2.0"]
      - dependency-name: light-my-request
        versions: [">6.6.0"]

  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    groups:
      actions:
        patterns: ["*"]

  - package-ecosystem: docker
    directory: /deploy
    schedule:
      interval: monthly
