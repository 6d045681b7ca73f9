"""Makes the calls of kind_grpcio.go with grpcio and round_robin. Both directions are lines of JSON.

Arguments: the target, the longest delay between two connection attempts in milliseconds, and a CA file or "".
"""

import base64
import json
import sys
import threading
from pathlib import Path
from typing import Any

import grpc

output_lock = threading.Lock()
running: dict[int, grpc.Call] = {}


def reply(**fields: object) -> None:
    with output_lock:
        print(json.dumps(fields), flush=True)


def relay(number: int) -> None:
    error = "the stream has ended"
    try:
        for response in running[number]:
            reply(ID=number, Body=base64.b64encode(response).decode())
    except grpc.RpcError as failure:
        error = failure.details() or failure.code().name
    del running[number]
    reply(ID=number, Error=error)


def start(channel: grpc.Channel, call: dict[str, Any]) -> None:
    # On the wire, a unary call is a stream with one response.
    running[call["ID"]] = channel.unary_stream(call["Method"])(
        base64.b64decode(call["Body"]),
        timeout=call["Timeout"] or None,
        metadata=[(name, values[0]) for name, values in (call["Metadata"] or {}).items()],
    )
    threading.Thread(target=relay, args=[call["ID"]], daemon=True).start()


def main() -> None:
    target, reconnect_ms, ca_file = sys.argv[1:]
    options = [("grpc.lb_policy_name", "round_robin"), ("grpc.max_reconnect_backoff_ms", int(reconnect_ms))]
    if ca_file:
        options.append(("grpc.ssl_target_name_override", "127.0.0.1"))
        channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(Path(ca_file).read_bytes()), options)
    else:
        channel = grpc.insecure_channel(target, options)
    for call in map(json.loads, sys.stdin):
        if call["Method"]:
            start(channel, call)
        elif cancelled := running.get(call["ID"]):
            cancelled.cancel()
    channel.close()


if __name__ == "__main__":
    main()
