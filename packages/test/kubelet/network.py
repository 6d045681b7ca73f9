"""The test's private network: a tap device to the guest, and no route out."""

from .processes import RUN, run

TAP = "guest0"
HOST = "10.0.0.254"
# The manual's first node.
NODE_NAME = "m1"
NODE = "10.0.0.1"
PODS = "10.244.0.0/16"
SERVICES = "10.96.0.0/16"


def create() -> None:
    """Lets this process reach pods and Services by their names. It must be in namespaces of its own."""
    commands = f"""link set lo up
tuntap add {TAP} mode tap
address add {HOST}/24 dev {TAP}
link set {TAP} up
route add {PODS} via {NODE}
route add {SERVICES} via {NODE}
"""
    run("ip", "-batch", "-", stdin=commands)
    (RUN / "resolv.conf").write_text(f"nameserver {HOST}\n")
    run("mount", "--bind", RUN / "resolv.conf", "/etc/resolv.conf")
