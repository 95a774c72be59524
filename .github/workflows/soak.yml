name: soak

on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:

permissions:
  contents: read

jobs:
  soak:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16]
    # The tests need Debian's packages, and root with mounts, loop devices and network namespaces.
    container:
      image: debian:12
      options: --privileged --init --volume /dev:/dev --volume /root/.cache --volume /tmp
    steps:
      - run: apt-get update && apt-get install -y ca-certificates curl git
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      # it/rigs/s3 installs MinIO and SeaweedFS with it.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --system --add safe.directory '*'
      - run: ./verify --soak --shard ${{ matrix.shard }}/${{ strategy.job-total }} --no-transfer-progress
        env:
          # The job's own home directory is the runner's, and belongs to another user.
          HOME: /root
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: test-reports-${{ matrix.shard }}
          path: |
            target/*.txt
            target/logs
