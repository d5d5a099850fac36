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
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@6d4fd22b20465ccc0f7354476588e8df7c9ca0e0 # v7.1.0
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
      - uses: actions/upload-pages-artifact@fc324d3547104276b827a68afc52ff2a11cc49c9 # v5.0.0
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
        uses: actions/deploy-pages@368f82528645a54fb793d4d04e342629a3f51346 # v5.0.1
