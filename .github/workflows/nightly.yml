# These jobs are too slow for every change, or can fail without one: they use fresh seeds and the latest dependencies.
name: Nightly

on:
  schedule:
    - cron: "23 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  search:
    name: Search with fresh seeds
    runs-on: ubuntu-latest
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          cache: npm
      - run: npm ci
      - run: npm run search -- --minutes 120
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: search
          path: reports/search

  planted-bugs:
    name: Planted bugs
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          cache: npm
      - run: npm ci
      - run: npm run explore -- --mutants
      - run: npm run simulate -- --mutants

  unpinned:
    name: Latest dependencies
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          check-latest: true
          cache: npm
      - run: rm package-lock.json && npm install
      - run: npm run check -- test cluster e2e browser
        env:
          CHROMIUM: /usr/bin/google-chrome
