"""Calls the authority with Connect's client for Python, which compresses requests. Prints what it gets as JSON."""

import json
import sys

from connectrpc.client import ConnectClientSync
from connectrpc.errors import ConnectError
from connectrpc.method import IdempotencyLevel, MethodInfo, StreamType

url, token = sys.argv[1:]


class Json:
    """Messages as dictionaries, without generated code."""

    def name(self):
        return "json"

    def encode(self, message):
        return json.dumps(message).encode()

    def decode(self, data, message_class):
        return json.loads(bytes(data))


require = MethodInfo(
    name="RequireApproval",
    service_name="approvals.v1.ApprovalService",
    input=dict,
    output=dict,
    idempotency_level=IdempotencyLevel.UNKNOWN,
    stream_type=StreamType.UNARY,
)
client = ConnectClientSync(url, codec=Json(), timeout_ms=5_000)
headers = {"authorization": f"Bearer {token}"}
operation = {"workspaceId": "w1", "action": "delete_workspace", "context": {"force": True}}
results = [client.execute_unary(request=operation, method=require, headers=headers)["outcome"]]
try:
    client.execute_unary(request=operation, method=require)
except ConnectError as error:
    results.append(error.code.value)
print(json.dumps(results))
