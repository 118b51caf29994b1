name: long tests
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  audit:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - run: make audit

  test-long:
    runs-on: ubuntu-latest
    timeout-minutes: 240
    steps:
      # The upgrade test builds an older commit.
      - uses: actions/checkout@v7
        with: { fetch-depth: 0 }
      # The partition test and the image test need root to create namespaces.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" prlimit --nofile=65536 make test-long
      - uses: actions/upload-artifact@v7
        if: always()
        with:
          name: test-times
          path: target/**/*.xml
