"""Checks of what a screen states or forecasts. They use no code of the views or of the feed."""
