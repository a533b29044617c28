"""Synthetic embeddings. Uniformly random vectors would have no neighbors that stand out."""

import numpy as np
from numpy.typing import NDArray


def clustered(count: int, dimensions: int, seed: int = 1) -> NDArray[np.float32]:
    """Return unit vectors in nested clusters, in random order.

    Two have a cosine of about 0.2. In a cluster of about 200 it is 0.45, and in one of 20, 0.7.
    """
    rng = np.random.default_rng(seed)
    vectors = np.zeros((1, dimensions), np.float32)
    for size, share in ((1, 0.2), (1 + count // 200, 0.25), (1 + count // 20, 0.25), (count, 0.3)):
        vectors = vectors[rng.integers(len(vectors), size=size)]
        for page in _pages_of(vectors):
            page[:] += share**0.5 * rng.standard_normal(page.shape, np.float32)
    for page in _pages_of(vectors):
        page[:] /= np.linalg.norm(page, axis=1, keepdims=True)
    return vectors


def _pages_of(vectors: NDArray[np.float32]) -> list[NDArray[np.float32]]:
    """Return views, so that a million vectors need no temporary copy."""
    return np.array_split(vectors, 1 + len(vectors) // 4096)
