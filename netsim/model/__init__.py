"""The simulated environment: network, hosts, disks, clocks and sockets."""
