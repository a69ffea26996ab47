"""`with_tokens.py ADDRESS`: a watch of a new cluster continues exactly after each operation."""

import sys
import unittest

import raftlog

ADDRESS = sys.argv.pop(1)


class TokenTests(unittest.IsolatedAsyncioTestCase):
    async def test_each_token_continues_after_its_operation(self) -> None:
        with raftlog.Client(ADDRESS, timeout=60) as client:
            client.append_all(raftlog.NewOperation("x", subject) for subject in ["odd", "even"] * 4)
            for subject in (None, "odd"):
                expected = client.read(subject).operations
                watch = client.watch(subject, follow=False)
                tokens = [(operation.resume_token, watch.resume_token) for operation in watch]
                self.assertEqual(len(tokens), len(expected))
                for taken, pair in enumerate(tokens, 1):
                    for token in pair:
                        self.assertEqual(
                            list(client.watch(subject, resume_token=token, follow=False)), expected[taken:]
                        )

                async with raftlog.AsyncClient(ADDRESS, timeout=60) as other:
                    token = None
                    for operation in expected:
                        async with other.watch(subject, resume_token=token) as operations:
                            self.assertEqual(await anext(operations), operation)
                            token = operations.resume_token


if __name__ == "__main__":
    unittest.main()
