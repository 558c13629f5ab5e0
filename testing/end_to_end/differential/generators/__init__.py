"""Seeded generators of documents and requests. They use no source of randomness but their argument."""
