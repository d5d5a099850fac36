"""The requests that a page may make, over HTTP or its live socket."""
