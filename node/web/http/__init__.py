"""HTTP and WebSocket serving within one budget of time and memory. It knows no game."""
