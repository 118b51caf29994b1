# Pushing a vX.Y.Z tag builds and tests every artifact, then publishes them all. A manual run publishes nothing.
# See docs/internals/releasing.md for the release steps and the required secrets.
name: release
on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  CARGO_TARGET_DIR: ${{ github.workspace }}/target
  # A pre-release version, such as 1.0.0-rc.1, is never marked as the latest.
  CHANNEL: ${{ contains(github.ref_name, '-') && 'next' || 'latest' }}

jobs:
  version:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - if: github.event_name == 'push'
        run: packaging/release-notes.sh "$GITHUB_REF_NAME"

  tests:
    needs: version
    uses: ./.github/workflows/ci.yml

  linux:
    needs: version
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, processor: x86_64 }
          - { runner: ubuntu-24.04-arm, processor: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    env:
      PROCESSOR: ${{ matrix.processor }}
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - name: Build in Debian 12
        run: |
          docker build --target programs --output dist/programs .
          docker build --provenance=false --tag "kalamdb:$PROCESSOR" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" \
            --label "org.opencontainers.image.revision=$GITHUB_SHA" .
      - name: Pack
        run: |
          packaging/archive.sh dist/programs "linux-$PROCESSOR" dist/files
          packaging/deb.sh dist/programs dist/files
          packaging/npm/pack.mjs platform dist/files dist/programs
          docker save --output "dist/image-$PROCESSOR.tar" "kalamdb:$PROCESSOR"
      - name: Test the packages
        run: |
          packaging/test-packed.sh archive dist/files
          packaging/test-packed.sh npm dist/files
          packaging/test-packed.sh image "kalamdb:$PROCESSOR"
          sudo packaging/test-packed.sh deb dist/files/*.deb
          docker compose -f - config --quiet <docker/run/single/docker-compose.yml
          docker compose -f - config --quiet <docker/run/cluster/docker-compose.yml
      - uses: actions/upload-artifact@v7
        with:
          name: files-linux-${{ matrix.processor }}
          path: dist/files
          overwrite: true
      - uses: actions/upload-artifact@v7
        with:
          name: image-${{ matrix.processor }}
          path: dist/image-*.tar
          overwrite: true

  ui:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - run: make ui
      - uses: actions/upload-artifact@v7
        with:
          name: ui
          path: |
            ui/dist
            cli/dist
          overwrite: true

  macos:
    needs: ui
    strategy:
      matrix:
        include:
          - { runner: macos-15-intel, processor: x86_64 }
          - { runner: macos-15, processor: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - run: rustup toolchain install
      - uses: actions/download-artifact@v8
        with: { name: ui }
      - run: packaging/build.sh dist/programs
      - run: packaging/archive.sh dist/programs macos-${{ matrix.processor }} dist/files
      - run: packaging/npm/pack.mjs platform dist/files dist/programs
      - run: packaging/test-packed.sh archive dist/files
      - run: packaging/test-packed.sh npm dist/files
      - uses: actions/upload-artifact@v7
        with:
          name: files-macos-${{ matrix.processor }}
          path: dist/files
          overwrite: true

  clients:
    needs: version
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - run: make check-js
      - run: mkdir -p dist/files && npm pack --workspace link-ts --pack-destination dist/files
      - run: packaging/npm/pack.mjs main dist/files
      - run: cargo publish --workspace --locked --allow-dirty --dry-run
      - uses: anchore/sbom-action@v0.24.4
        with:
          file: Cargo.lock
          format: cyclonedx-json
          output-file: dist/files/kalamdb.cdx.json
          upload-artifact: false
          upload-release-assets: false
      - uses: actions/upload-artifact@v7
        with:
          name: files-clients
          path: dist/files
          overwrite: true

  # With Python's stable ABI, one wheel per platform serves every version of Python.
  wheels:
    needs: version
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15-intel, macos-15]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - uses: actions/setup-python@v7
        with: { python-version: "3.10" }
      - uses: PyO3/maturin-action@v1
        with:
          args: --release --manifest-path link-core/python/Cargo.toml --out dist/wheels
          manylinux: "2_28"
      - run: python -m pip install --no-index dist/wheels/*.whl && python -c "import kalam_link"
      - uses: actions/upload-artifact@v7
        with:
          name: files-wheel-${{ matrix.runner }}
          path: dist/wheels
          overwrite: true

  # Each registry has its own job, so that a failed job can be rerun alone. Jobs skip what is already published.
  publish-image:
    if: github.event_name == 'push'
    needs: [tests, linux, macos, clients, wheels]
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      packages: write
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - uses: actions/download-artifact@v8
        with: { pattern: image-*, merge-multiple: true }
      - env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          packaging/publish.sh image "ghcr.io/${GITHUB_REPOSITORY,,}" "$CHANNEL"

  publish-files:
    needs: publish-image
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - uses: actions/download-artifact@v8
        with: { pattern: files-*, merge-multiple: true, path: dist/files }
      - env:
          GH_TOKEN: ${{ github.token }}
        run: |
          cp install.sh docker/run/single/docker-compose.yml dist/files
          cp docker/run/cluster/docker-compose.yml dist/files/docker-compose.cluster.yml
          (cd dist/files && sha256sum -- *) >dist/SHA256SUMS
          packaging/release-notes.sh "$GITHUB_REF_NAME" >dist/notes.md
          packaging/publish.sh files dist/notes.md dist/SHA256SUMS dist/files/*

  publish-npm:
    needs: publish-files
    runs-on: ubuntu-24.04
    permissions:
      contents: read
      # Trusted publishing: npm exchanges the job's OIDC token for a short-lived one.
      id-token: write
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      # Trusted publishing needs npm 11.5.1, which Node 26 includes.
      - uses: actions/setup-node@v7
        with: { node-version: 26 }
      - uses: actions/download-artifact@v8
        with: { pattern: files-*, merge-multiple: true, path: dist/files }
      # `kalamdb` comes last, because npm would silently skip a platform's package that is not published yet.
      - run: |
          for tarball in ./dist/files/kalam-link-*.tgz ./dist/files/kalamdb-{linux,darwin}-*.tgz ./dist/files/kalamdb-[0-9]*.tgz; do
            packaging/publish.sh npm "$tarball" "$CHANNEL"
          done

  publish-pypi:
    needs: publish-files
    runs-on: ubuntu-24.04
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v8
        with: { pattern: files-wheel-*, merge-multiple: true, path: dist }
      - uses: pypa/gh-action-pypi-publish@release/v1
        with: { skip-existing: true }

  publish-crates:
    needs: publish-files
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v7
      - run: packaging/set-repository.sh "$GITHUB_REPOSITORY"
      - run: rustup toolchain install
      - env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
        run: packaging/publish.sh crates
