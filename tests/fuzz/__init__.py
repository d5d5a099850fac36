"""Coverage-guided fuzzing of the code that parses untrusted bytes. See docs/testing.md."""
