"""Reliable, congestion-controlled byte streams over UDP (PROTOCOL 14.1)."""
