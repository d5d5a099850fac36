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
          # is the oldest image that GitHub will keep.
          - { os: ubuntu-24.04, file: bitcraps-linux-x86_64 }
          - { os: windows-latest, file: bitcraps-windows-x86_64.exe }
          - { os: macos-latest, file: bitcraps-macos-arm64 }
    defaults:
      run:
        shell: bash
    env:
      FILE: ${{ matrix.file }}
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      # No cache, because other workflows could write to it.
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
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
      - uses: actions/upload-artifact@cf430e030ddbb5b0abf93d22962f4752f3646cd9 # v7.0.2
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
      - uses: actions/download-artifact@9000827ccba6bdab643e8b6fd33ac0654aef8333 # v8.0.2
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
