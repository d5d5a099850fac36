# Both services use the host's network. Caddy then sees each phone's own address, also over IPv6,
# and the owner's page and the metrics are on the host's loopback address.
name: bitcraps

services:
  bitcraps:
    build:
      context: ../..
      dockerfile: docs/server/Dockerfile
    command: ["--nickname", "Dealer", "--preset", "match", "--public-url", "https://${DOMAIN:?set DOMAIN in .env}"]
    network_mode: host
    volumes:
      - data:/var/lib/bitcraps
    read_only: true
    tmpfs: [/tmp] # Problem reports are put together there.
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    logging:
      driver: local # It rotates its files.

  caddy:
    image: caddy:2
    environment:
      DOMAIN: ${DOMAIN}
    network_mode: host
    volumes:
      - ./Caddyfile:/etc/caddy/Caddyfile:ro
      - certificates:/data
    restart: unless-stopped
    logging:
      driver: local

volumes:
  data:
  certificates:
