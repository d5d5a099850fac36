"""The settings of a new table: their defaults, and their text and form representations.

The app and the command line both take their defaults from here.
"""
