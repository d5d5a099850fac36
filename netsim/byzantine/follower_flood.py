"""Sybil attack in which several non-validators flood the nodes with block requests at once.

The attack targets the work budget, which limits the CPU time that a node spends on its peers. The
flooders are admitted members that run no node. They do not count as faulty validators, because a
table must tolerate any number of them (PROTOCOL 8).
"""

from consensus.protocol.messages import HEADERS_PER_REQUEST_MAX, FrameType, GetBlocks, frame
from netsim.cluster.replica_cluster import ReplicaCluster

INTERVAL_MS = 10
"""Time between two block requests that one flooder sends to one host.

At this rate, a single flooder exceeds its work budget, the CPU time that the host allows it.
"""


def start_follower_flood(cluster: ReplicaCluster, end_ms: int) -> None:
    """Start an attack in which non-validators flood every node with block requests until `end_ms`.

    The attackers are the cluster's newcomers. The validators first admit them as members.
    """
    network = cluster.network
    flooders = range(len(cluster.replicas), len(network.hosts))

    def send_requests() -> None:
        cluster.approve_newcomers(flooders)
        for host, replica in enumerate(cluster.replicas):
            request = GetBlocks(replica.coordinator.final.hash, HEADERS_PER_REQUEST_MAX, 0)
            # A node accepts a link only from a member whose admission it has executed.
            for flooder in range(flooders.start, len(replica.final.membership.members)):
                network.transmit(flooder, host, frame(FrameType.GET_BLOCKS, request))
        if network.now_ms < end_ms:
            network.at(network.now_ms + INTERVAL_MS, send_requests)

    send_requests()
