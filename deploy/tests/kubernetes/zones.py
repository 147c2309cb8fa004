"""Five nodes in three zones."""

import json

from cluster import Cluster
from kubelet import MACHINES, ZONES
from shell import Json, expect, until

FIVE: Json = {"nodes": 5, "shards": 8, "zones": {"spread": "required"}}


def install_five(k: Cluster, values: Json = FIVE) -> None:
    """Installs five nodes and starts the load, unless an earlier step has done so."""
    if not k.load or len(k.nodes()) != 5:
        k.reset()
        k.upgrade(values)
        k.settle()
        k.start_load({})


def lose_a_zone(k: Cluster) -> None:
    """The cluster bootstraps without domains, so replicas have to move once the nodes learn their zones."""
    install_five(k, FIVE | {"zones": {"spread": "required", "source": "none"}})
    zones = {node: MACHINES[k.nodes()[f"wardlock-{node}"]["spec"]["nodeName"]] for node in range(1, 6)}

    def is_spread() -> bool:
        return all({zones[node] for node in nodes} == set(ZONES) for nodes in replicas(k).values())

    expect(not is_spread(), "without domains, two replicas of a shard share a zone")
    k.upgrade(FIVE)
    k.settle()
    until("each shard has a replica in each zone", is_spread)
    k.settle()
    for zone in ZONES:
        with k.kubelet.zone_down(zone):
            expect(k.load and k.load.check(), f"the load goes on without {zone}")
        k.settle()

    k.kubectl("delete", "clusterrolebinding", "wardlock-zone.wardlock")
    k.kubectl("delete", "pod", "wardlock-5")
    until("a failed lookup keeps the zone", lambda: f'keeping the zone "{zones[5]}"' in k.logs("wardlock-5"))
    k.upgrade(FIVE)
    k.settle()


def replicas(k: Cluster) -> dict[int, list[int]]:
    """The nodes of each shard."""
    shards = json.loads(k.wardlock("cluster", "shards", "--output=json"))["shards"]
    return {shard["id"]: [replica["node"] for replica in shard["replicas"]] for shard in shards}
