# Publishes the page for phones (docs/how-to/publish-the-site.md). It runs only on request, because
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
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.12"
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
      - uses: actions/upload-pages-artifact@v3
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
        uses: actions/deploy-pages@v4
