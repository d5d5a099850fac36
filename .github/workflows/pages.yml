# Publishes the page for phones (docs/how-to/run-a-server.md). It runs only on request, because
# guests trust this code with their keys.
name: Publish the site
on: workflow_dispatch

permissions: {}
concurrency: pages

jobs:
  build:
    runs-on: ubuntu-latest
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@08c6903cd8c0fde910a37f88322edcfb5dd907a8 # v5.0.0
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@e797f83bcb11b83ae66e0230d6156d7c80228e7c # v6.0.0
        with:
          python-version-file: .python-version
      # A deployment replaces the whole site. Before the API version changes, tag its last commit
      # as `site-vN`, so that the links of older nodes keep working.
      - name: Write one folder for each API version
        run: |
          for revision in $(git tag --list 'site-v*') "$GITHUB_SHA"; do
            git checkout --quiet "$revision"
            python -m venv --clear "$RUNNER_TEMP/venv"
            "$RUNNER_TEMP/venv/bin/pip" install --quiet --require-hashes -r requirements.lock
            "$RUNNER_TEMP/venv/bin/python" -m node site "$RUNNER_TEMP/site"
          done
      - uses: actions/upload-pages-artifact@7b1f4a764d45c48632c6b24a0339c27f5614fb0b # v4.0.0
        with:
          path: ${{ runner.temp }}/site

  deploy:
    needs: build
    runs-on: ubuntu-latest
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@d6db90164ac5ed86f2b6aed7e0febac5b3c0c03e # v4.0.5
