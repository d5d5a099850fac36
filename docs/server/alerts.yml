# The one Prometheus alert for a BitCraps node. Scrape its --metrics address as the job "bitcraps".
groups:
  - name: bitcraps
    rules:
      - alert: BitCrapsUnhealthy
        expr: bitcraps_healthy == 0 or up{job="bitcraps"} == 0 or absent(up{job="bitcraps"})
        for: 2m
        annotations:
          summary: BitCraps at {{ $labels.instance }} is down or cannot serve its table.
          description: Its /health and its log give the reason and the remedy.
