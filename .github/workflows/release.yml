# Builds the files of a release for a tag, and attaches them to a draft. A maintainer publishes the draft.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    # The binary needs the C library of this system or a later one.
    container: rust:1.95-bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 22
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 21
      - uses: azure/setup-helm@v4
        with:
          version: v4.2.0
      - name: Install the other tools
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          .ci/lib/need dpkg-shlibdeps:dpkg-dev mvn:maven python3-venv
          rustup component add llvm-tools
      - name: Build the release
        run: deploy/release/build --tag "$GITHUB_REF_NAME" --out target/files
      - uses: actions/upload-artifact@v6
        with:
          name: release
          path: target/files
          if-no-files-found: error

  # A job of its own, so that no dependency's build script runs with the right to write.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: release
      - name: Create a draft
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum --check SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes ./*
