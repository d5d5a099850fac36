# Builds the standalone files and plays with each. For a tag, it also drafts a release.
name: Release
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions: {}

jobs:
  build:
    name: ${{ matrix.file }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    permissions:
      contents: read
      pages: read
    strategy:
      fail-fast: false
      matrix:
        include:
          # The file needs a C library that is at least as new as the one on this system, so this
          # is the oldest image. GitHub retires it in April 2027.
          - { os: ubuntu-22.04, file: bitcraps-linux-x86_64 }
          - { os: windows-latest, file: bitcraps-windows-x86_64.exe }
          - { os: macos-latest, file: bitcraps-macos-arm64 }
    defaults:
      run:
        shell: bash
    env:
      FILE: ${{ matrix.file }}
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          persist-credentials: false
      # No cache, because other workflows could write to it.
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      # The commands of `make dist`. Windows has no `make`.
      - name: Install
        run: |
          for lock in requirements requirements-test requirements-dist; do
            python -m pip install --require-hashes -r "$lock.lock"
          done
          python -m pip install --no-deps --no-build-isolation -e .
      - name: Build in the published site, if it answers
        env:
          GH_TOKEN: ${{ github.token }}
        run: python .ci/standalone/find_site.py node/storage/release_site.py
      - name: Build
        run: |
          python -m PyInstaller --clean --log-level WARN --workpath "$RUNNER_TEMP/build" .ci/standalone/bitcraps.spec
      # The command fails unless both nodes settle the roll and agree.
      - name: Play a practice roll
        working-directory: dist
        run: '"./$FILE" demo --nodes 2 --rolls 1 --json'
      # A download loses its permission to run, and macOS has no checkbox that restores it.
      - name: Put the file for macOS into a ZIP archive
        if: runner.os == 'macOS'
        working-directory: dist
        run: zip --move "$FILE.zip" "$FILE"
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: ${{ matrix.file }}
          path: dist
          if-no-files-found: error

  publish:
    needs: build
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@634f93cb2916e3fdff6788551b99b062d0335ce0 # v5.0.0
        with:
          merge-multiple: true
      - name: Draft a release with the files, their licenses and their checksums
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum bitcraps-* | tee SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "BitCraps $GITHUB_REF_NAME" \
            --notes "See CHANGELOG.md for the changes, and docs/how-to/install.md for the first start." \
            bitcraps-* SHA256SUMS
