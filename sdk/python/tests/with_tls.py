"""`with_tls.py ADDRESS DIRECTORY`: a client with the certificates and tokens in a directory, against a cluster.

The certificates `shop` and `ops` and the tokens `checkout` and `billing` may submit and read. `expired` is a token.
"""

import shutil
import sys
import tempfile
import unittest
from pathlib import Path

import raftlog

ADDRESS = sys.argv.pop(1)
FILES = Path(sys.argv.pop(1))
CA = FILES / "peer-ca.crt"


def submitter(client: raftlog.Client) -> str:
    index = client.append("paid").first_index
    return client.read(from_index=index).operations[0].submitter


class TlsTests(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.directory)

    def client(self, credentials: raftlog.Credentials) -> raftlog.Client:
        client = raftlog.Client(ADDRESS, credentials=credentials, timeout=60)
        self.addCleanup(client.close)
        return client

    def install(self, name: str, content: bytes) -> Path:
        """Replaces a file as Kubernetes does."""
        new = self.directory / "new"
        new.write_bytes(content)
        return new.replace(self.directory / name)

    def test_token_file_that_changes(self) -> None:
        token = self.install("token", (FILES / "expired").read_bytes())
        client = self.client(raftlog.Credentials(ca_file=CA, token_file=token))
        with self.assertRaisesRegex(raftlog.NotAppendedError, "expired") as raised:
            client.append("paid")
        self.assertEqual(raised.exception.reason, "UNAUTHENTICATED")
        self.assertNotIn(token.read_text(), str(raised.exception))
        for name in ["checkout", "billing"]:
            self.install("token", b"\xef\xbb\xbf" + (FILES / name).read_bytes() + b"\r\n")
            self.assertEqual(submitter(client), f"serviceaccount:shop/{name}")
        self.install("token", b"")
        with self.assertLogs("raftlog", "WARNING"):
            self.assertEqual(submitter(client), "serviceaccount:shop/billing")

    def test_files_of_windows_powershell(self) -> None:
        ca, token = (
            self.install(file.name, (file.read_text() + "\n").replace("\n", "\r\n").encode("utf-16"))
            for file in (CA, FILES / "checkout")
        )
        client = self.client(raftlog.Credentials(ca_file=ca, token_file=token))
        self.assertEqual(submitter(client), "serviceaccount:shop/checkout")

    def test_certificate_that_changes(self) -> None:
        cert, key = (self.install(kind, (FILES / f"client-shop.{kind}").read_bytes()) for kind in ("crt", "key"))
        client = self.client(raftlog.Credentials(ca_file=CA, cert_file=cert, key_file=key))
        self.assertEqual(submitter(client), "cn:shop")
        self.install("crt", (FILES / "client-ops.crt").read_bytes())
        with self.assertLogs("raftlog", "WARNING"):
            self.assertEqual(submitter(client), "cn:shop")
        self.install("key", (FILES / "client-ops.key").read_bytes())
        self.assertEqual(submitter(client), "cn:ops")

    def test_refusals(self) -> None:
        with self.assertRaises(raftlog.Error) as raised:
            self.client(raftlog.Credentials(ca_file=CA)).read()
        self.assertEqual(raised.exception.reason, "UNAUTHENTICATED")
        token = FILES / "checkout"
        for words, untrusting in {
            "not trusted here": raftlog.Credentials(ca_file=FILES / "client-ca.crt", token_file=token),
            "is not for other.example": raftlog.Credentials(ca_file=CA, token_file=token, server_name="other.example"),
        }.items():
            with self.assertRaisesRegex(raftlog.NotAppendedError, f"cannot append: .*{words}"):
                self.client(untrusting).append("paid")
        with self.assertRaisesRegex(ValueError, "has no certificate"):
            self.client(raftlog.Credentials(ca_file=token))


if __name__ == "__main__":
    unittest.main()
