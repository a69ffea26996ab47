"""The messages and services of the gRPC API, generated from its .proto files."""
