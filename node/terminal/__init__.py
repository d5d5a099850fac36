"""The terminal interface: commands, the prompt, and the table as text."""
