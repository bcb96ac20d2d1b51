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
    directories: ["/deploy", "/deploy/seats"]
    schedule:
      interval: monthly

  - package-ecosystem: gomod
    directories: ["/bench/libraries", "/examples/other-languages/go", "/test/programs/go-client"]
    schedule:
      interval: monthly
    groups:
      go:
        patterns: ["*"]

  - package-ecosystem: pip
    directory: /examples/placement-center
    schedule:
      interval: monthly
    groups:
      # grpcio-tools requires matching versions of grpcio and protobuf.
      python:
        patterns: ["*"]

  - package-ecosystem: cargo
    directory: /test/programs/raft-rs
    schedule:
      interval: monthly
    ignore:
      # raft-rs requires version 2.
      - dependency-name: protobuf
        update-types: ["version-update:semver-major"]
