"""submit.py HOST:PORT TOKEN_FILE OPERATION: submits by TLS with a token, as an application in Python does, and prints the answer.

The CA is on stdin. TOKEN_FILE may be "-": then no token is sent.
"""

import sys

import grpc

address, token_file, operation = sys.argv[1:]
metadata = []
if token_file != "-":
    with open(token_file, encoding="ascii") as file:
        metadata.append(("authorization", "Bearer " + file.read().strip()))
data = operation.encode()
request = bytes([1 << 3 | 2, len(data)]) + data
credentials = grpc.ssl_channel_credentials(sys.stdin.buffer.read())
with grpc.secure_channel(address, credentials) as channel:
    call = channel.unary_unary("/raftlog.v1.Operations/SubmitClientRequest")
    try:
        call(request, timeout=10, metadata=metadata, wait_for_ready=True)
        print("accepted")
    except grpc.RpcError as error:
        print(error.code().name, error.details())
