"""The settings of a new table: its rules as text and as a form, and their only defaults."""
