"""Links through an MQTT broker, which players call a relay (PROTOCOL 14.6)."""
