"""Whether a cluster is new enough for this client. No clock and no network.

An older node would drop the fields that it does not know, such as a hold's time-out or a reader's class, without a word.
"""

from __future__ import annotations

import tercet.internal.status_pb2 as wire
from tercet._attempts import Failure, Kind
from tercet._errors import Refused
from tercet._reason import Reason

LOWEST_LEVEL = 5


def judge(endpoint: str, topology: wire.TopologyInfo) -> Failure | None:
    """The refusal that follows from a node's answer to GetTopology. An empty answer comes from no node, and states no level."""
    if topology.level >= LOWEST_LEVEL or not (topology.level or topology.nodes):
        return None
    why = f"this client needs a cluster at level {LOWEST_LEVEL} or higher, and {endpoint} is at level {topology.level}"
    # A node of 0.5.0 states level 1 while it joins, and until its new cluster has raised itself.
    if topology.level == 1 and not any(0 < node.speaks < LOWEST_LEVEL for node in topology.nodes):
        reason, advice = Reason.RECOVERING, "it is still joining, or its cluster has not been raised yet"
    else:
        reason, advice = Reason.LEVEL_REFUSED, "upgrade all nodes, and raise the cluster's level"
    refusal = Refused(reason, "", {"level": str(topology.level), "needed_level": str(LOWEST_LEVEL)}, f"{why}: {advice}")
    return Failure(Kind.REFUSED, str(refusal), refusal)
