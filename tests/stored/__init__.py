"""Tests that later releases can read what earlier ones have stored."""
