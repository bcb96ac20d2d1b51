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
