"""The fixtures of the web tests that the app's tests use too."""

from tests.node.web.conftest import start_app, visit

__all__ = ["start_app", "visit"]
