"""Reads a topology file as an inventory, with the groups tercet_nodes, zone_NAME and site_NAME.

Invariant: the nodes are in the order of a rolling restart. The zone that leads comes last, so that leadership moves least, and the next
preferred one first, so that a new version is not tried on the remote site's only node.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

from ansible.errors import AnsibleParserError
from ansible.plugins.inventory import BaseInventoryPlugin

if sys.version_info >= (3, 11):  # noqa: UP036 (Ansible also runs on older versions)
    import tomllib
else:
    import tomli as tomllib

DOCUMENTATION = """
name: tercet_topology
short_description: The nodes of a Tercet topology
description: Takes a file whose name ends in .toml.
"""


def host_of(address: str) -> str:
    return address.rpartition(":")[0].strip("[]")


def described(topology: dict[str, Any]) -> list[dict[str, Any]]:
    """The nodes, each with its site, its addresses, and the hosts that its certificate names."""
    zones = {zone["name"]: zone for zone in topology["zones"]}
    leading = min(zone["leader_preference"] for zone in zones.values())
    nodes = []
    for node in topology["nodes"]:
        addresses = [node[kind] for kind in ("peer", "client", "metrics") if kind in node]
        zone = zones[node["zone"]]
        more = {"site": zone["site"], "rank": zone["leader_preference"], "addresses": addresses, "hosts": sorted({*map(host_of, addresses)})}
        nodes.append({"role": "voter", **node, **more})
    return sorted(nodes, key=lambda node: (node["rank"] == leading, node["rank"]))


class InventoryModule(BaseInventoryPlugin):  # type: ignore[misc]
    NAME = "tercet_topology"

    def verify_file(self, path: str) -> bool:
        return path.endswith(".toml") and bool(super().verify_file(path))

    def parse(self, inventory: Any, loader: Any, path: str, cache: bool = True) -> None:
        super().parse(inventory, loader, path, cache)
        file = Path(path).absolute()
        try:
            topology = tomllib.loads(file.read_text(encoding="utf-8"))
            nodes = described(topology)
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise AnsibleParserError(f"it is no topology ({error!r}); `tercet topology check {path}` says why") from error
        inventory.set_variable("all", "tercet_topology_file", str(file))
        inventory.set_variable("all", "tercet_topology", topology)
        for node in nodes:
            for group in ("tercet_nodes", f"zone_{node['zone']}", f"site_{node['site']}"):
                inventory.add_host(node["name"], inventory.add_group(group.replace("-", "_")))
            inventory.set_variable(node["name"], "ansible_host", host_of(node["peer"]))
            inventory.set_variable(node["name"], "tercet_node", node)
        for group in ("tercet_backup", "tercet_monitoring"):
            inventory.add_group(group)
