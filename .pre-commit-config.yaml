# The hooks run the tools that `make check` installs, so the lock files are the only place that
# names a version. See docs/reference/make-targets.md.
default_install_hook_types: [pre-commit, commit-msg, pre-push]
default_stages: [pre-commit]
repos:
  - repo: local
    hooks:
      - id: ruff-check
        name: Lint Python
        entry: .venv/bin/ruff check --fix
        language: system
        types: [python]
        require_serial: true
      - id: ruff-format
        name: Format Python
        entry: .venv/bin/ruff format
        language: system
        types: [python]
        require_serial: true
      - id: biome
        name: Lint and format JavaScript, CSS and JSON (needs Node.js)
        entry: node_modules/.bin/biome check --write --error-on-warnings --no-errors-on-unmatched
        language: system
        types_or: [javascript, css, json]
        require_serial: true
      - id: conflict-markers
        name: No merge conflict markers
        entry: '^(<{7}|>{7}) '
        language: pygrep
        types: [text]
      - id: commit-subject
        name: 'The subject is "area: what changed", in at most 72 characters'
        entry: '\A(?:(?=[^\n]{1,72}$)[^:\n]+: \S|(?:fixup!|squash!|amend!|Merge|Revert) )'
        language: pygrep
        args: [--multiline, --negate]
        stages: [commit-msg]
      - id: make-check
        name: All linters and type checkers
        entry: make check
        language: system
        pass_filenames: false
        always_run: true
        stages: [pre-push]
