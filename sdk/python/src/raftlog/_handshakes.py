"""Explains the failures of TLS that a retry does not change. gRPC reports them only as text."""

from __future__ import annotations

from ._credentials import Files


def refusal(text: str, address: str, files: Files) -> str | None:
    """The reason and the way in, if the text of gRPC says that the client does not accept the server."""
    why = _why(text.lower().replace("_", " "), files.server_name or address.rpartition(":")[0])
    if why is None or files.volume is None:
        return why
    # Nothing in the program shows where its settings for TLS come from.
    advice = "mount that of this cluster, or give a CA or an http:// address"
    return f"{why} (the client uses the volume {files.volume}: {advice})"


def _why(text: str, host: str) -> str | None:
    """The words are those of OpenSSL and BoringSSL."""
    if "is not in peer certificate" in text or "hostname verification" in text:
        return f"the server's certificate is not for {host}: connect by a name in it, or give server_name"
    if "wrong version number" in text or "packet length too long" in text:
        return "the server answers without TLS: connect with http://, or enable TLS there"
    if "certificate verify failed" not in text:
        return None
    if "has expired" in text or "not yet valid" in text:
        return "the server's certificate is not valid now: renew it, and check the clocks of both hosts"
    return "the server's certificate is signed by a CA that is not trusted here: give its CA (ca_file)"
